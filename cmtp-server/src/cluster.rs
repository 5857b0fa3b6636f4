//! Several machines as one node, with one DID and one log. See `cmtp-spec/spec/31-cluster.md`.
//!
//! Raft replicates the journal. The leader serves all requests, and the other members relay their
//! clients to it. A cluster survives the loss of any minority of its voters. It does not protect
//! against a member that lies, because every member has all online keys.
//!
//! A [`Joiner`], [`init`] or [`join`] prepares a data directory, [`Member`] runs it, and [`Admin`]
//! sends an operator's commands to the running cluster.

pub use cmtp_server_ops::cluster::{
    AccessSettings, Admin, CheckedMember, ClientPort, ClusterError, ClusterStatus, Enrolled,
    JoinSecret, Joiner, Member, MemberAddress, MemberConfig, MemberProblem, MemberRole,
    MemberStatus, Plan, ProblemKind, Recovered, Survivor, init, is_joining, is_member, join,
};

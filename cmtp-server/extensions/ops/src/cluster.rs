//! Several machines as one node, with one DID and one log. See `cmtp-spec/spec/31-cluster.md`.

mod access;
mod address_change;
mod admin;
mod admission;
mod archive_check;
pub mod backup;
mod baseline;
mod certificate;
mod control;
mod cosign;
mod error;
mod health;
mod identity;
mod invitation;
mod join_secret;
mod joining;
mod leadership;
mod member;
mod member_config;
mod peer_logs;
mod progress;
mod pruning;
mod recover;
pub mod restore;
mod setup;
mod stamps;
mod upstreams;

pub use cmtp_server_store::cluster::{
    ClusterStatus, MemberProblem, MemberRole, MemberStatus, ProblemKind,
};

pub use crate::cluster::access::AccessSettings;
pub use crate::cluster::admin::{Admin, CheckedMember, Plan};
pub use crate::cluster::error::ClusterError;
pub(crate) use crate::cluster::identity::has_started;
pub use crate::cluster::identity::{MemberAddress, is_member};
pub use crate::cluster::join_secret::JoinSecret;
pub use crate::cluster::joining::{Joiner, forbid_founding, is_joining};
pub use crate::cluster::member::{Member, check_certificate_with, leading_node, shared_config};
pub use crate::cluster::member_config::MemberConfig;
pub(crate) use crate::cluster::progress::{
    replaced_data_of_others, unconfirmed_members, wait_for_catch_up,
};
pub use crate::cluster::recover::{Recovered, Survivor};
pub use crate::cluster::setup::{Enrolled, init, join};
pub use crate::quic::client_port::ClientPort;

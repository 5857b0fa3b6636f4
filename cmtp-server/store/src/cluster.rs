//! Replication of the journal with Raft. See `cmtp-spec/spec/31-cluster.md`.
//!
//! Raft orders *proposals*, which are journal commits without a signature. Each member signs and
//! appends a proposal once Raft has committed it, so a journal never has to be truncated. Only the
//! leader proposes, and only within an [`Epoch`].
//!
//! This module knows nothing about the content of a commit, and does no I/O of its own. It uses a
//! `Disk`, a [`Transport`] and a [`Replicated`] journal, which the simulation replaces. Start with
//! [`Consensus`].

mod catch_up;
mod clocks;
mod consensus;
mod contacts;
mod disk;
mod election;
mod entry;
mod epoch;
mod history;
mod log;
mod mark;
mod membership;
pub mod message;
mod platform;
mod problem;
mod raft;
mod roster;
mod salvage;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod simulation;
mod slots;
mod status;
mod succession;

pub(crate) use crate::cluster::clocks::CLOCK_SKEW_MAX;
pub use crate::cluster::consensus::Consensus;
pub use crate::cluster::consensus::Origin;
pub use crate::cluster::consensus::Settings;
pub use crate::cluster::consensus::lost_files;
pub use crate::cluster::contacts::NOT_A_MEMBER;
pub use crate::cluster::contacts::REMOVED;
pub use crate::cluster::disk::Directory;
pub use crate::cluster::election::Role;
pub use crate::cluster::entry::Proposal;
pub use crate::cluster::epoch::Epoch;
pub(crate) use crate::cluster::epoch::ProposeError;
pub use crate::cluster::history::Differs;
pub use crate::cluster::history::REPLACE;
pub use crate::cluster::membership::MEMBERS_MAX;
pub use crate::cluster::membership::MembershipError;
pub use crate::cluster::platform::BootClock;
pub use crate::cluster::platform::Export;
pub use crate::cluster::platform::Health;
pub use crate::cluster::platform::KeyPrint;
pub use crate::cluster::platform::Lane;
pub use crate::cluster::platform::Platform;
pub use crate::cluster::platform::Replicated;
pub use crate::cluster::platform::Transport;
pub use crate::cluster::problem::{MemberProblem, ProblemKind};
pub use crate::cluster::raft::MARK;
pub use crate::cluster::raft::saved_mark;
pub use crate::cluster::roster::MemberId;
pub use crate::cluster::roster::Peer;
pub use crate::cluster::salvage::Salvage;
pub use crate::cluster::status::{CONFIRM_TIMEOUT, member_warning};
pub use crate::cluster::status::{ClusterStatus, MemberRole, MemberStatus};
pub use crate::cluster::succession::BetterLeader;

/// The highest format level of Raft entries and member messages that this release can apply.
pub const LEVEL: u32 = 6;
/// [CLU-31] The level from which the team and the settings may change.
const CHANGES_LEVEL: u32 = 5;
/// [WHD-13] The level from which records may have MASKED frames.
const MASKED_LEVEL: u32 = 6;

//! Replication of the journal with Raft. See `cmtp-spec/spec/31-cluster.md`.
//!
//! Raft orders *proposals*, which are journal commits without a signature. Each member signs and
//! appends a proposal once Raft has committed it, so a journal never has to be truncated. Only the
//! leader proposes, and only within an [`Epoch`].
//!
//! This module knows nothing about the content of a commit, and does no I/O of its own. It uses a
//! [`Disk`], a [`Transport`] and a [`Replicated`] journal, which the simulation replaces. Start with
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
pub(crate) mod message;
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

pub(crate) use crate::storage::cluster::clocks::CLOCK_SKEW_MAX;
pub(crate) use crate::storage::cluster::consensus::{Consensus, Origin, Settings, lost_files};
pub(crate) use crate::storage::cluster::contacts::{NOT_A_MEMBER, REMOVED};
pub(crate) use crate::storage::cluster::disk::Directory;
pub(crate) use crate::storage::cluster::election::Role;
pub(crate) use crate::storage::cluster::entry::Proposal;
pub(crate) use crate::storage::cluster::epoch::{Epoch, ProposeError};
pub(crate) use crate::storage::cluster::history::{Differs, REPLACE};
pub(crate) use crate::storage::cluster::membership::{MEMBERS_MAX, MembershipError};
pub(crate) use crate::storage::cluster::platform::{
    BootClock, Export, Health, KeyPrint, Lane, Platform, Replicated, Transport,
};
pub use crate::storage::cluster::problem::{MemberProblem, ProblemKind};
pub(crate) use crate::storage::cluster::raft::{MARK, saved_mark};
pub(crate) use crate::storage::cluster::roster::{MemberId, Peer};
pub(crate) use crate::storage::cluster::salvage::Salvage;
pub(crate) use crate::storage::cluster::status::CONFIRM_TIMEOUT;
pub use crate::storage::cluster::status::{ClusterStatus, MemberRole, MemberStatus};
pub(crate) use crate::storage::cluster::succession::BetterLeader;

/// The highest format level of Raft entries and member messages that this release can apply.
pub(crate) const LEVEL: u32 = 6;
/// [CLU-31] The level from which the team and the settings may change.
const CHANGES_LEVEL: u32 = 5;
/// [WHD-13] The level from which records may have MASKED frames.
const MASKED_LEVEL: u32 = 6;

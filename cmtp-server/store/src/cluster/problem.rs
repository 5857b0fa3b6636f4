//! The problems that a member can have, and those that it finds in itself.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::cluster::consensus::Consensus;
use crate::cluster::election::Role;

/// A problem of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberProblem {
    /// The kind of problem.
    pub kind: ProblemKind,
    /// The rest of a sentence that starts with the member, such as `is not reachable: no response`.
    pub detail: String,
}

/// The kind of a [`MemberProblem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProblemKind {
    /// The member does not respond to the reporter.
    Unreachable,
    /// It lacks entries that it has acknowledged, and is getting them again.
    RolledBack,
    /// A write to its disk has not finished for seconds.
    Stalled,
    /// Its journal differs from another member's, and no majority has decided between them.
    Conflict,
    /// A part of its journal is unreadable, or its online keys differ from the majority's.
    Damaged,
    /// Its clock is wrong.
    WrongClock,
    /// Its disk is nearly full.
    DiskFull,
    /// It cannot connect to the leader, so its clients get no response.
    NoRelay,
    /// It responds, but the leader cannot send it entries.
    CopyFailed,
    /// It is a learner that would vote if every voter were reachable.
    NotPromoted,
    /// A problem that only a later release knows.
    #[serde(other)]
    Other,
}

impl MemberProblem {
    pub(super) fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }
}

impl ProblemKind {
    /// Whether a member with this problem does not help to commit entries.
    pub(super) const fn blocks_commits(self) -> bool {
        matches!(self, Self::Unreachable | Self::RolledBack | Self::Stalled | Self::CopyFailed)
    }

    /// Whether a member with this problem must not be asked to lead.
    pub(super) const fn blocks_leading(self) -> bool {
        self.blocks_commits() || matches!(self, Self::Conflict | Self::Damaged | Self::WrongClock)
    }
}

impl Consensus {
    /// [CLU-38] Returns this member's worst problem.
    pub fn problem(&self) -> Option<MemberProblem> {
        let stall = self.raft.storage().timing.stall();
        let is_full = self.platform().journal.health().room < self.settings.reserve;
        if stall >= STALL_REPORTED {
            let cause = if is_full { "is full" } else { "hangs" };
            let detail =
                format!("has a disk that {cause}: a write has taken {} s", stall.as_secs());
            return Some(MemberProblem::new(ProblemKind::Stalled, detail));
        }
        if let Some(entries) = self.disputed() {
            let detail = format!(
                "differs from another member in its first {entries} entries; keep all data \
                 directories, and start the other voters"
            );
            return Some(MemberProblem::new(ProblemKind::Conflict, detail));
        }
        let full = || MemberProblem::new(ProblemKind::DiskFull, "has almost no free disk space");
        self.unfitness().or_else(|| self.relay_problem()).or_else(|| is_full.then(full))
    }

    /// Returns the problem, if any, that would make this member give wrong responses as the leader.
    pub(super) fn unfitness(&self) -> Option<MemberProblem> {
        if let Some(cause) = self.platform().journal.damage() {
            let detail = format!("has a damaged journal, and must be replaced: {cause}");
            return Some(MemberProblem::new(ProblemKind::Damaged, detail));
        }
        if self.has_other_keys() {
            let detail = "has a damaged file online.keys, which differs from the majority's; copy it from another member";
            return Some(MemberProblem::new(ProblemKind::Damaged, detail));
        }
        let clocks = self.clocks();
        let seconds = clocks.error(clocks.own)?.as_secs();
        let detail = match clocks.is_decided() {
            true => format!("has a clock that differs from the majority's by {seconds} s"),
            false => {
                format!("has a clock that differs from another member's by {seconds} s; check both")
            }
        };
        Some(MemberProblem::new(ProblemKind::WrongClock, detail))
    }

    /// [CLU-39] Whether a majority has this member's key list with another secret.
    fn has_other_keys(&self) -> bool {
        let (own, contacts) = (self.platform().journal.key_print(), self.contacts.all());
        let print = |id| contacts.get(&id).and_then(|it| it.report.keys);
        let mut others = contacts
            .keys()
            .filter_map(|id| print(*id))
            .filter(|it| it.list == own.list && *it != own);
        others.any(|other| self.raft.view().roster.has_majority(|id| print(id) == Some(other)))
    }

    /// Returns the reason why this follower cannot relay its clients, if any.
    pub fn relay_problem(&self) -> Option<MemberProblem> {
        let Role::Follower(leader) = self.role().borrow().clone() else { return None };
        let (address, error) = (leader.address, self.contacts.error(leader.id)?);
        let detail = format!("cannot relay its clients to the leader at {address}: {error}");
        Some(MemberProblem::new(ProblemKind::NoRelay, detail))
    }
}

/// Longer than even a busy disk takes.
const STALL_REPORTED: Duration = Duration::from_secs(5);

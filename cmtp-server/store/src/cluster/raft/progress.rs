//! The leader's record of how replication to each member is going.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::problem::{MemberProblem, ProblemKind};
use crate::cluster::roster::MemberId;

/// The state of replication to each member.
#[derive(Default)]
pub(crate) struct Progress(Mutex<BTreeMap<MemberId, MemberProgress>>);

#[derive(Clone, Default)]
struct MemberProgress {
    /// The vote of the leader that the other fields apply to.
    vote: Vote,
    acknowledged: Option<LogPosition>,
    /// The last entry that it acknowledged before it lost some.
    lost: Option<LogPosition>,
    /// The last error of each kind of transfer, and the time of the first one since it made progress.
    /// Heartbeats succeed while a copy fails, so they must not clear its error.
    errors: BTreeMap<TransferKind, (String, Instant)>,
}

/// A way in which the leader sends entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TransferKind {
    /// Commits of the journal, and a snapshot.
    Copy,
    Append,
}

impl Progress {
    /// Returns the last entry that `member` acknowledged to the leader with `vote`.
    pub(crate) fn acknowledged(&self, member: MemberId, vote: Vote) -> Option<LogPosition> {
        self.of(member, vote)?.acknowledged
    }

    /// Returns the reason why `member` lacks entries of the leader with `vote`, unless it is just slow.
    /// It has been `reachable` since that time.
    pub(crate) fn problem(
        &self,
        member: MemberId,
        vote: Vote,
        reachable: Instant,
    ) -> Option<MemberProblem> {
        let MemberProgress { acknowledged, lost, errors, .. } = self.of(member, vote)?;
        let is_lasting = |since: Instant| since.max(reachable).elapsed() >= ERROR_REPORTED;
        if let Some((error, _)) = errors.into_values().find(|(_, since)| is_lasting(*since)) {
            let detail = format!("cannot copy the leader's entries: {error}");
            return Some(MemberProblem::new(ProblemKind::CopyFailed, detail));
        }
        let detail = "has lost entries that it acknowledged, and is copying them again";
        (acknowledged < lost).then(|| MemberProblem::new(ProblemKind::RolledBack, detail))
    }

    pub(super) fn acknowledge(&self, member: MemberId, vote: Vote, last: Option<LogPosition>) {
        self.update(member, vote, |it| {
            if last > it.acknowledged {
                it.acknowledged = last;
                it.errors.clear();
            }
        });
    }

    /// [CLU-16] Records that `member` lacks the entry `missing`.
    pub(super) fn miss(&self, member: MemberId, vote: Vote, missing: Option<LogPosition>) {
        self.update(member, vote, |it| {
            if it.acknowledged >= missing {
                tracing::warn!(
                    member,
                    "the member has lost entries that it acknowledged, so its disk is damaged or an \
                     older copy; sending them again"
                );
                it.lost = it.lost.max(it.acknowledged.take());
            }
        });
    }

    /// Records the error of a request, or with `None`, that one made progress.
    pub(crate) fn set_error(
        &self,
        member: MemberId,
        vote: Vote,
        kind: TransferKind,
        error: Option<&io::Error>,
    ) {
        self.update(member, vote, |it| {
            let since = it.errors.remove(&kind).map_or_else(Instant::now, |(_, since)| since);
            it.errors.extend(error.map(|error| (kind, (error.to_string(), since))));
        });
    }

    fn of(&self, member: MemberId, vote: Vote) -> Option<MemberProgress> {
        self.0.lock().get(&member).filter(|it| it.vote == vote).cloned()
    }

    fn update(&self, member: MemberId, vote: Vote, change: impl FnOnce(&mut MemberProgress)) {
        let mut all = self.0.lock();
        let known = all.entry(member).or_default();
        if known.vote < vote {
            *known = MemberProgress { vote, ..MemberProgress::default() };
        }
        if known.vote == vote {
            change(known);
        }
    }
}

/// Longer than a member that starts, or has a new leader, rejects requests.
const ERROR_REPORTED: Duration = Duration::from_secs(2);

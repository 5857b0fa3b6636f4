//! Conflicts between the histories of members.
//!
//! Raft rules them out only while every disk keeps what it was given. A member stops for good once a
//! majority is known to have another history. Until then, it does not know which side is wrong, and
//! only reports the conflict.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use crate::cluster::consensus::Consensus;
use crate::cluster::disk::Disk;
use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::mark::Mark;
use crate::cluster::message::{Report, Request};
use crate::cluster::raft::RaftStorage;
use crate::cluster::roster::Peer;
use crate::cluster::slots::Slots;

/// The error of a journal whose first `entries` entries are not the same as another member's.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the member's first {entries} entries differ from the leader's")]
pub struct Differs {
    pub entries: u64,
}

/// The state of a comparison of journals.
#[derive(Default)]
pub(super) struct Dispute {
    /// The length at which this journal differs from another, until a majority has decided.
    entries: watch::Sender<Option<u64>>,
    /// The last root that was computed, with its length. Computing one reads all entries.
    root: Mutex<Option<(u64, String)>>,
}

impl Differs {
    pub(super) fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }

    /// Returns the reason to stop, once the other side is known to be a majority.
    pub(super) fn with_majority(self) -> String {
        format!("this member's first {} entries differ from the majority's", self.entries)
    }
}

impl Mark {
    /// Whether a log that has an entry at `position` cannot have the entries up to this mark.
    pub(super) fn excludes(&self, position: LogPosition) -> bool {
        self.applied.is_some_and(|applied| {
            position.index <= applied.index && position > applied
                || position.index == applied.index && position != applied
        })
    }

    /// Whether this mark and `other` cannot be from one history.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        other.applied.is_some_and(|position| self.excludes(position))
            || other.applied > self.applied && other.next < self.next
    }
}

impl RaftStorage {
    /// [CLU-35] Stops the member, and keeps it from starting again. Blocks on the disk.
    pub(super) fn diverge(&self, cause: &str) -> io::Error {
        let reason = format!(
            "{cause}. Keep this data directory, because it may have the only copy of acknowledged \
             writes. To continue with the majority's history, replace this member"
        );
        let saved = Slots::open(&*self.platform.disk, DIVERGED).and_then(|it| it.0.save(&reason));
        if let Err(error) = saved {
            tracing::error!(%error, "cannot record that this member must not start again");
        }
        self.fail(reason.clone());
        io::Error::other(reason)
    }
}

/// [CLU-35] Fails if the member has stopped because of its history. Blocks on the disk.
pub(super) fn check_not_diverged(disk: &dyn Disk) -> io::Result<()> {
    if !disk.list()?.iter().any(|name| name == DIVERGED) {
        return Ok(());
    }
    let (_, reason) = Slots::<String>::open(disk, DIVERGED)?;
    match reason {
        Some(reason) => Err(io::Error::other(reason)),
        None => Ok(()),
    }
}

impl Consensus {
    /// [CLU-35] Returns the error for a leader whose log conflicts with the applied entries, and which
    /// has committed up to `committed`. Stops the member if a majority follows that leader.
    pub(super) async fn reject_history(
        &self,
        leader: Vote,
        committed: Option<LogPosition>,
    ) -> io::Error {
        let storage = self.raft.storage();
        let (Mark { applied, roster, .. }, contacts) =
            (storage.applied(Mark::clone), self.contacts.reachable());
        let follows = |id| {
            id == leader.member || contacts.get(&id).is_some_and(|it| it.report.vote == leader)
        };
        // The leader's own majority may be that of an old roster. So is this member's, if it has none
        // but itself and yet another one leads.
        let is_outvoted = roster.has_majority(follows) || roster.has_majority(|id| id == self.id());
        if !is_outvoted || committed <= applied || !committed.is_some_and(|it| leader.made(it)) {
            return io::Error::other(UNDECIDED);
        }
        let stopped = storage.blocking(|storage| Ok(storage.diverge(LOST_BY_MAJORITY))).await;
        stopped.unwrap_or_else(|error| error)
    }

    /// [CLU-35] Whether a member has committed later entries than this one without its last change of
    /// the roster. It then runs on an older copy of its disk, with the voters of that time.
    pub(super) fn is_outdated(&self, report: &Report) -> bool {
        self.raft.storage().applied(|mark| {
            report.committed > mark.applied
                && report.roster_index < mark.roster_at.map(|it| it.index)
        })
    }

    pub(super) fn is_outdated_leader(&self, leader: Vote) -> bool {
        let contact = self.contacts.of(leader.member);
        contact.is_some_and(|it| it.report.vote == leader && self.is_outdated(&it.report))
    }

    /// [CLU-36] Asks the voters which side is right, because another member's first `entries` entries
    /// differ from this one's.
    pub fn dispute(&self, entries: u64) {
        self.dispute
            .entries
            .send_if_modified(|open| open.is_none() && open.replace(entries).is_none());
    }

    /// Returns the length at which the journal differs from another, until a majority has decided.
    pub fn disputed(&self) -> Option<u64> {
        *self.dispute.entries.borrow()
    }

    /// Returns the Merkle root of the first `entries` entries, in hexadecimal.
    pub async fn root(&self, entries: u64) -> io::Result<String> {
        let mut known = self.dispute.root.lock().await;
        if let Some((_, root)) = known.as_ref().filter(|(length, _)| *length == entries) {
            return Ok(root.clone());
        }
        let root = self.platform().with_journal(move |journal| journal.root(entries)).await?;
        *known = Some((entries, root.clone()));
        Ok(root)
    }

    pub(super) async fn on_compare(
        &self,
        entries: u64,
        theirs: &str,
    ) -> io::Result<Option<String>> {
        if self.platform().journal.health().entries < entries {
            return Ok(None);
        }
        let own = self.root(entries).await?;
        if own != theirs {
            self.dispute(entries);
        }
        Ok(Some(own))
    }

    /// Settles each dispute as soon as a majority responds. Never returns.
    pub(super) async fn keep_settling(&self) {
        let mut disputes = self.dispute.entries.subscribe();
        loop {
            // `self` owns the sender, so the channel cannot close.
            let open = disputes.wait_for(Option::is_some).await.ok().and_then(|it| *it);
            let entries = open.unwrap_or_default();
            match self.agrees_with_majority(entries).await {
                Some(true) => drop(self.dispute.entries.send_replace(None)),
                Some(false) => {
                    let cause = Differs { entries }.with_majority();
                    let stop = move |storage: &RaftStorage| Ok(storage.diverge(&cause));
                    let _reported = self.raft.storage().blocking(stop).await;
                    return std::future::pending().await;
                }
                None => sleep(DISPUTE_RETRY).await,
            }
        }
    }

    /// Compares the first `entries` entries with each voter's. Returns `None` if no majority has the
    /// same ones.
    async fn agrees_with_majority(&self, entries: u64) -> Option<bool> {
        let (own, roster) = (self.root(entries).await.ok()?, self.raft.view().roster);
        let request = Request::Compare { entries, root: own.clone() };
        let ask = async |peer: &Peer| {
            let root = request.send::<Option<String>>(&*self.platform().transport, peer, &[]).await;
            Some((peer.id, root.ok()??))
        };
        let responses = join_all(roster.voting().filter(|it| it.id != self.id()).map(ask)).await;
        let mut roots: BTreeMap<_, _> = responses.into_iter().flatten().collect();
        roots.insert(self.id(), own.clone());
        let is_common = |root: &&String| roster.has_majority(|id| roots.get(&id) == Some(*root));
        roots.values().find(is_common).map(|root| *root == own)
    }
}

/// The advice for a member whose own files are unusable. They may still have the only copy of a write.
pub const REPLACE: &str = "if `cmtpd cluster status` on another member shows a leader, replace \
                                  this member; until then, keep its data directory";
const UNDECIDED: &str = "the member has committed entries that the leader lacks; keep all data \
                         directories, and start the other voters";
const LOST_BY_MAJORITY: &str = "this member has committed entries that the majority lacks, probably \
                                because another member was started from an older copy of its disk";
/// Name of the file with the reason why the member must not start.
const DIVERGED: &str = "diverged";
const DISPUTE_RETRY: Duration = Duration::from_secs(2);

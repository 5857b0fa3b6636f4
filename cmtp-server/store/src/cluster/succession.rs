//! The choice of the next leader, and the reasons for a leader to hand over.

use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::clock::micros;
use crate::cluster::contacts::Contact;
use crate::cluster::election::HAND_OVER_MAX;
use crate::cluster::epoch::Epoch;
use crate::cluster::problem::ProblemKind;
use crate::cluster::roster::{MemberId, Peer};

/// A voter that should lead instead of this member.
#[derive(Clone, Debug)]
pub struct BetterLeader {
    pub peer: Peer,
    /// The rest of a sentence that starts with this member.
    pub reason: String,
}

impl Epoch {
    /// Returns the voter that is best suited to lead next, among those with `room` bytes of free
    /// disk space.
    pub fn successor(&self, room: u64) -> Option<Peer> {
        self.best(self.successors().into_iter().filter(|(_, it)| it.report.health.room >= room))
    }

    /// Returns the other voter `id`, if it could lead.
    pub fn possible_successor(&self, id: MemberId) -> Option<Peer> {
        self.successors().into_iter().map(|(peer, _)| peer).find(|peer| peer.id == id)
    }

    /// Returns the voters that could lead, and would not hand over again because of their disks.
    pub fn lasting_successors(&self) -> Vec<Peer> {
        let is_lasting = |(_, it): &(Peer, Contact)| {
            it.report.health.room >= 2 * self.consensus.settings.reserve
                && it.report.write_time < Some(micros(SLOW_WRITE))
        };
        self.successors().into_iter().filter(is_lasting).map(|(peer, _)| peer).collect()
    }

    /// [CLU-23] [CLU-37] Returns a successor if this member must not serve, because its clock is wrong
    /// or its journal is damaged.
    pub fn required_successor(&self) -> Option<BetterLeader> {
        let reason = self.consensus.unfitness()?.detail;
        let peer = self.successor(self.consensus.settings.reserve).or_else(|| self.successor(0))?;
        Some(BetterLeader { peer, reason })
    }

    /// [CLU-37] Returns a successor if this member must not serve, or if another has a much better disk.
    pub fn better_leader(&self) -> Option<BetterLeader> {
        self.required_successor()
            .or_else(|| self.with_more_room())
            .or_else(|| self.with_faster_disk())
    }

    fn with_more_room(&self) -> Option<BetterLeader> {
        let reserve = self.consensus.settings.reserve;
        if self.consensus.platform().journal.health().room >= reserve {
            return None;
        }
        // Twice the limit, so that two members with similar disks do not take turns.
        let peer = self.successor(2 * reserve)?;
        Some(BetterLeader { peer, reason: "has almost no free disk space".to_owned() })
    }

    fn with_faster_disk(&self) -> Option<BetterLeader> {
        let own =
            self.consensus.raft.storage().timing.fastest_write().filter(|it| *it >= SLOW_WRITE)?;
        let mut fast = self.successors();
        fast.retain(|(_, it)| it.report.write_time.is_some_and(|it| it <= micros(own / SLOWER_BY)));
        // Otherwise, commits would still wait for a slow disk.
        let roster = self.consensus.raft.view().roster;
        if !roster.has_majority(|id| fast.iter().any(|(peer, _)| peer.id == id)) {
            return None;
        }
        let reserve = self.consensus.settings.reserve;
        let peer =
            self.best(fast.into_iter().filter(|(_, it)| it.report.health.room >= 2 * reserve))?;
        let reason = format!("has a slow disk: each write takes {} ms or more", own.as_millis());
        Some(BetterLeader { peer, reason })
    }

    /// Returns the member that has the most of this leader's entries. One that has none may have just
    /// failed, or need a long time to catch up.
    fn best(&self, members: impl Iterator<Item = (Peer, Contact)>) -> Option<Peer> {
        let (progress, vote) =
            (&self.consensus.raft.storage().progress, self.consensus.raft.view().vote);
        let ranked = members.filter_map(|(peer, contact)| {
            let acknowledged = progress.acknowledged(peer.id, vote).filter(|it| vote.made(*it))?;
            Some(((acknowledged, contact.sent), peer))
        });
        ranked.max_by_key(|(rank, _)| *rank).map(|(_, peer)| peer)
    }

    /// Returns the other voters that help to commit entries.
    pub(super) fn reachable_voters(&self) -> Vec<(Peer, Contact)> {
        self.voters_without(ProblemKind::blocks_commits)
    }

    fn successors(&self) -> Vec<(Peer, Contact)> {
        // The others' reports may not reflect a jump of their clocks yet.
        let (mut voters, clocks) =
            (self.voters_without(ProblemKind::blocks_leading), self.consensus.clocks());
        voters.retain(|(peer, _)| clocks.of(peer.id).is_some_and(|it| clocks.error(it).is_none()));
        voters
    }

    /// Returns the other voters that respond, except those with a problem that `is_excluded`.
    fn voters_without(&self, is_excluded: fn(ProblemKind) -> bool) -> Vec<(Peer, Contact)> {
        let (roster, mut contacts) =
            (self.consensus.raft.view().roster, self.consensus.contacts.reachable());
        let usable = |peer: &Peer| {
            let contact = contacts.remove(&peer.id)?;
            let problem = self.consensus.problem_of(peer.id, &contact);
            (!problem.is_some_and(|it| is_excluded(it.kind))).then(|| (peer.clone(), contact))
        };
        roster.voting().filter_map(usable).collect()
    }

    /// Ends the epoch, and lets `successor` lead once it has all entries.
    pub async fn hand_over(&self, successor: &Peer) -> io::Result<()> {
        self.end();
        let (storage, vote) = (self.consensus.raft.storage(), self.consensus.raft.view().vote);
        let caught_up = async {
            while storage.progress.acknowledged(successor.id, vote) < storage.log.last() {
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(HAND_OVER_MAX, caught_up).await?;
        self.consensus.yield_to(successor).await
    }
}

/// Time for a write below which a slower disk is not worth the interruption of a hand-over.
const SLOW_WRITE: Duration = Duration::from_millis(200);
const SLOWER_BY: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

//! Pre-votes, votes and hand-overs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use crate::cluster::consensus::Consensus;
use crate::cluster::contacts::{Contact, FIRST_PROBE_WAIT};
use crate::cluster::election::{
    ELECTION_JITTER, ELECTION_TIMEOUT, HAND_OVER_MAX, LEASE, PING_INTERVAL,
};
use crate::cluster::entry::{LogPosition, Vote};
use crate::cluster::message::{Ballot, Candidate, Report, Request};
use crate::cluster::raft::RaftView;
use crate::cluster::roster::{MemberId, Peer, Roster};

/// The responses to one round of pre-votes, including the candidate's own.
struct Poll<'a> {
    roster: &'a Roster,
    /// The end of the candidate's log.
    last: Option<LogPosition>,
    granted: BTreeSet<MemberId>,
    reports: BTreeMap<MemberId, Arc<Report>>,
}

impl Poll<'_> {
    fn has_majority(&self) -> bool {
        self.roster.has_majority(|id| self.granted.contains(&id))
    }

    /// [CLU-33] Whether the candidate has every committed entry even if one member that is still
    /// catching up was started from an older copy of its disk.
    fn is_conclusive(&self) -> bool {
        let may_be_ahead = |id| self.reports.get(&id).is_none_or(|report| report.last > self.last);
        let mut suspects = self.reports.iter().filter(|(_, report)| report.is_catching_up);
        !self.roster.has_majority(may_be_ahead)
            && !suspects.any(|(it, _)| self.roster.has_majority(|id| id == *it || may_be_ahead(id)))
    }

    fn has_better_candidate(&self) -> bool {
        self.reports.values().any(|report| report.last > self.last)
    }
}

impl Consensus {
    /// [CLU-10] Starts an election if one is due and a majority would vote for this member.
    pub(super) async fn campaign(&self, view: &RaftView) -> io::Result<()> {
        let is_alone = view.roster.has_majority(|id| id == self.id());
        // [CLU-33] A sole voter's learners may have become voters since its disk was copied.
        let has_asked_all =
            self.has_asked_all(if is_alone { VOTER_WAIT } else { FIRST_PROBE_WAIT });
        if !view.roster.is_voter(self.id()) || !has_asked_all || !self.may_lead() {
            return Ok(());
        }
        let is_successor = {
            let mut state = self.election.state.lock();
            // A sole voter need not wait for anybody, but must let its own election finish.
            if Instant::now() < state.campaign_at && !(is_alone && state.leader.is_none()) {
                return Ok(());
            }
            state.leader = is_alone.then_some(self.id());
            state.postpone(PING_INTERVAL);
            std::mem::take(&mut state.is_successor)
        };
        if is_successor || is_alone || self.wins_pre_vote(view).await {
            {
                let mut state = self.election.state.lock();
                // A leader may have appeared in the meantime.
                if !is_successor && state.leader.is_some_and(|leader| leader != self.id()) {
                    return Ok(());
                }
                let vote = Vote { term: view.vote.term + 1, member: self.id(), is_granted: false };
                state.casting = Some((vote, Instant::now()));
                state.postpone(ELECTION_TIMEOUT);
            }
            self.raft.elect().await?;
        }
        Ok(())
    }

    /// [CLU-33] Whether nothing is known that rules this member out, such as a committed entry that it
    /// lacks.
    fn may_lead(&self) -> bool {
        let storage = self.raft.storage();
        let last = storage.log.last();
        let is_ahead = |it: &Contact| it.report.committed > last && !self.is_outdated(&it.report);
        !self.contacts.is_removed()
            && !storage.has_failed()
            && self.contacts.reachable().values().all(|it| !is_ahead(it))
    }

    async fn wins_pre_vote(&self, view: &RaftView) -> bool {
        let own = Arc::new(self.report());
        let candidate = Candidate { last: own.last, time: own.health.time, instance: own.instance };
        let ask = async |peer: &Peer| {
            let request = Request::PreVote(candidate);
            let pre_vote = request.send::<bool>(&*self.platform().transport, peer, &[]);
            let both = async { tokio::join!(pre_vote, self.ping(peer, view.vote, true)) };
            let (is_granted, report) = timeout(PRE_VOTE_TIMEOUT, both).await.ok()?;
            Some((peer.id, is_granted.ok()?, report.filter(|it| !self.is_outdated(it))?))
        };
        let others = view.roster.voting().filter(|peer| peer.id != self.id());
        let mut responses: FuturesUnordered<_> = others.map(&ask).collect();
        let mut poll = Poll {
            roster: &view.roster,
            last: own.last,
            granted: BTreeSet::from([self.id()]),
            reports: BTreeMap::from([(self.id(), own)]),
        };
        while let Some(response) = responses.next().await {
            let Some((id, is_granted, report)) = response else { continue };
            poll.granted.extend(is_granted.then_some(id));
            poll.reports.insert(id, report);
            if poll.has_majority() && poll.is_conclusive() {
                return true;
            }
        }
        // [CLU-33] A voter that is down for good must not block the others forever.
        let patience = if poll.has_better_candidate() { BETTER_CANDIDATE_WAIT } else { VOTER_WAIT };
        let (contacts, heard) = (self.contacts.all(), self.election.state.lock().heard);
        let met = poll.granted.iter().filter_map(|id| contacts.get(id)).map(|it| it.since);
        poll.has_majority() && met.fold(heard, Instant::max).elapsed() >= patience
    }

    pub(in crate::cluster) fn on_pre_vote(&self, from: MemberId, candidate: Candidate) -> bool {
        let Candidate { last, time, instance } = candidate;
        let own_last = self.raft.storage().log.last();
        // [CLU-34] A clone on another machine has the member's key, but not its address.
        let contact = self.contacts.reachable().remove(&from);
        if contact.as_ref().is_some_and(|it| it.report.instance != instance) {
            return false;
        }
        // [CLU-23] A candidate with a longer log may be the only one that can win. If its clock is
        // wrong, it hands over before it serves.
        let is_on_time = last > own_last || self.clocks().error(time).is_none();
        let state = self.election.state.lock();
        let quiet = state.heard.elapsed();
        let is_acceptable = contact.is_some() && is_on_time || quiet >= ANY_CANDIDATE_AFTER;
        state.tenure.is_none() && quiet > LEASE && is_acceptable && last >= own_last
    }

    pub(in crate::cluster) async fn on_vote(
        &self,
        vote: Vote,
        last: Option<LogPosition>,
    ) -> io::Result<Ballot> {
        let (view, own_last) = (self.raft.view(), self.raft.storage().log.last());
        let before = {
            let mut state = self.election.state.lock();
            let before = state.casting;
            // [CLU-34] A candidate requests each vote once, so a repetition is from a copy of it.
            let is_repeated = view.vote == vote || before.is_some_and(|(it, _)| it == vote);
            // [CLU-11] The leader's lease counts on this member. Raft's own lease ignores pings.
            if is_repeated || !view.is_leader && state.heard.elapsed() < LEASE {
                return Ok(Ballot { vote: view.vote, is_granted: false, last: own_last });
            }
            state.casting = before.max(Some((vote, Instant::now())));
            before
        };
        let ballot = self.raft.vote(vote, last).await?;
        let mut state = self.election.state.lock();
        if ballot.is_granted {
            state.postpone(ELECTION_TIMEOUT);
        } else if state.casting.is_some_and(|(casting, _)| casting == vote) {
            state.casting = before;
        }
        Ok(ballot)
    }

    /// Stops leading, and asks `successor` to start an election.
    pub(in crate::cluster) async fn yield_to(&self, successor: &Peer) -> io::Result<()> {
        // Raft rejects votes for the length of a lease after an election, even on the winner.
        let elected = self.election.state.lock().elected;
        sleep_until(elected.map_or_else(Instant::now, |(_, since)| since + LEASE)).await;
        self.election.state.lock().silent_until = Instant::now() + HAND_OVER_MAX;
        let RaftView { vote, roster, .. } = self.update_role();
        let request = Request::TakeOver { vote, successor: successor.id };
        let send = |peer| {
            timeout(HAND_OVER_MAX, request.send::<bool>(&*self.platform().transport, peer, &[]))
        };
        for other in roster.voting().filter(|peer| ![self.id(), successor.id].contains(&peer.id)) {
            tokio::spawn(send(other));
        }
        send(successor).await?.map(drop)
    }

    pub(in crate::cluster) fn on_take_over(&self, vote: Vote, successor: MemberId) -> bool {
        let view = self.raft.view();
        let is_current = vote == view.vote;
        if is_current && successor != self.id() {
            self.election.state.lock().postpone(ELECTION_TIMEOUT + ELECTION_JITTER);
        } else if is_current && !self.raft.storage().is_catching_up() {
            // The other followers reject a vote until their lease has run out.
            let needs_them = !view.roster.has_majority(|id| id == self.id() || id == vote.member);
            let delay = if needs_them { ELECTION_TIMEOUT } else { Duration::ZERO };
            let mut state = self.election.state.lock();
            (state.campaign_at, state.is_successor) = (Instant::now() + delay, true);
            self.election.wake.notify_one();
        }
        is_current
    }
}

const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which a majority with a newly started member waits for the other voters to start.
const VOTER_WAIT: Duration = Duration::from_secs(5);
/// The same if a voter with a longer log responds. That one needs only seconds, unless it is cut off.
const BETTER_CANDIDATE_WAIT: Duration = Duration::from_secs(30);
/// Time without a leader after which a candidate's clock and address no longer matter.
const ANY_CANDIDATE_AFTER: Duration = Duration::from_secs(10);

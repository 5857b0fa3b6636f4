//! Failure detection: decides when a follower starts an election, and when a leader stops leading.
//!
//! The leader pings all members. A voter that misses the pings asks the others first whether they
//! would vote for it, so that a member which was merely cut off deposes nobody. A leader that cannot
//! do its job goes *silent*: it sends no entries, and its pings only probe. It speaks again when a
//! majority responds, because it may have the only log that can win.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::storage::cluster::consensus::Consensus;
use crate::storage::cluster::entry::{LogPosition, Vote};
use crate::storage::cluster::message::{Ballot, Report, Request};
use crate::storage::cluster::raft::{LEASE_MS, RaftView};
use crate::storage::cluster::roster::{MemberId, Peer};
use crate::storage::lock;

/// A member's current role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Leader,
    /// It hears from this leader.
    Follower(Peer),
    /// It has known no leader since this time.
    Leaderless(Instant),
}

/// The state of failure detection.
pub(super) struct Election {
    state: Mutex<ElectionState>,
    role: watch::Sender<Role>,
    wake: Notify,
}

struct ElectionState {
    /// The time of the last ping from a leader, or else of the member's start.
    heard: Instant,
    leader: Option<MemberId>,
    campaign_at: Instant,
    /// Whether the leader has asked this member to take over, which needs no pre-vote.
    is_successor: bool,
    /// A vote that this member is about to cast, and since when. Raft reports it only once it is saved.
    casting: Option<(Vote, Instant)>,
    /// The vote under which Raft has this member as its leader, and since when.
    elected: Option<(Vote, Instant)>,
    /// Cancelled when this member stops leading.
    tenure: Option<CancellationToken>,
    silent_until: Instant,
    /// Before this time, a majority rejects every pre-vote.
    lease_end: Instant,
    contacts: BTreeMap<MemberId, Contact>,
    random: u64,
}

/// A member's last response to a ping.
#[derive(Clone, Debug)]
pub(super) struct Contact {
    pub(super) report: Report,
    /// The time at which the ping was sent.
    pub(super) sent: Instant,
    /// The same for the last ping that it accepted as its leader's.
    accepted: Option<Instant>,
    /// Microseconds by which its clock is ahead of ours.
    pub(super) skew: i64,
}

impl Election {
    pub(super) fn new(seed: u64) -> Self {
        let now = Instant::now();
        let mut state = ElectionState {
            heard: now,
            leader: None,
            campaign_at: now,
            is_successor: false,
            casting: None,
            elected: None,
            tenure: None,
            silent_until: now,
            lease_end: now,
            contacts: BTreeMap::new(),
            random: seed,
        };
        state.postpone(ELECTION_TIMEOUT);
        let role = watch::Sender::new(Role::Leaderless(now));
        Self { state: Mutex::new(state), role, wake: Notify::new() }
    }

    /// Returns the token of the current tenure, if this member leads.
    pub(super) fn tenure(&self) -> Option<CancellationToken> {
        lock(&self.state).tenure.clone()
    }

    /// Whether no other member can have been elected yet.
    pub(super) fn has_lease(&self) -> bool {
        Instant::now() < lock(&self.state).lease_end
    }

    /// Returns the last response of each member, however old.
    pub(super) fn contacts(&self) -> BTreeMap<MemberId, Contact> {
        lock(&self.state).contacts.clone()
    }
}

impl Contact {
    /// Whether the member has responded recently.
    pub(super) fn is_reachable(&self) -> bool {
        self.sent.elapsed() < SILENCE_AFTER
    }
}

impl ElectionState {
    /// Schedules the next campaign after `delay` and a random part of [`ELECTION_JITTER`].
    fn postpone(&mut self, delay: Duration) {
        // A linear congruential generator, with Knuth's constants.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let thousandths = u32::try_from((self.random >> 32) % 1_000).unwrap_or(0);
        self.campaign_at = Instant::now() + delay + ELECTION_JITTER * thousandths / 1_000;
    }
}

impl Consensus {
    /// Subscribes to the member's role.
    pub(crate) fn role(&self) -> watch::Receiver<Role> {
        self.election.role.subscribe()
    }

    /// Pings as a leader, and campaigns as a follower. Never returns.
    pub(super) async fn keep_role(self: &Arc<Self>) {
        loop {
            let changed = self.raft.changed();
            let view = self.update_role();
            if view.is_leader {
                let is_probe = self.election.tenure().is_none();
                for peer in view.roster.members.into_iter().filter(|it| it.id != self.id()) {
                    tokio::spawn(Arc::clone(self).ping(peer, view.vote, is_probe));
                }
            } else if let Err(error) = self.campaign(&view).await {
                tracing::debug!(%error, "cannot start an election");
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = self.election.wake.notified() => {}
                () = sleep(PING_INTERVAL) => {}
            }
        }
    }

    /// [CLU-9] Derives the role from the state of Raft and from the recent pings.
    fn update_role(&self) -> RaftView {
        let (view, now) = (self.raft.view(), Instant::now());
        let mut state = lock(&self.election.state);
        let vote = view.is_leader.then_some(view.vote);
        if state.elected.map(|(vote, _)| vote) != vote {
            state.tenure.take().inspect(|tenure| tenure.cancel());
            (state.elected, state.contacts) = (vote.map(|vote| (vote, now)), BTreeMap::new());
        }
        let majority_time = |of: fn(&Contact) -> Option<Instant>| {
            let time =
                |id| if id == self.id() { Some(now) } else { of(state.contacts.get(&id)?) };
            view.roster.majority_value(time).flatten()
        };
        let (responded, accepted) =
            (majority_time(|it| Some(it.sent)), majority_time(|it| it.accepted));
        let leads = state.elected.is_some_and(|(_, since)| {
            now - responded.unwrap_or(since).max(since) < SILENCE_AFTER
                && now >= state.silent_until
                && self.raft.storage().stall() < STALL_MAX
        });
        self.raft.storage().set_silent(view.is_leader && !leads);
        state.lease_end = accepted.filter(|_| leads).map_or(now, |accepted| accepted + LEASE);
        let role = if leads {
            state.tenure.get_or_insert_with(|| self.stopping.child_token());
            state.leader = None;
            state.postpone(ELECTION_TIMEOUT);
            Some(Role::Leader)
        } else {
            state.tenure.take().inspect(|tenure| tenure.cancel());
            let leader = state.leader.filter(|_| now - state.heard < ELECTION_TIMEOUT);
            let mut members = leader.iter().flat_map(|_| self.members());
            members.find(|peer| Some(peer.id) == leader).map(Role::Follower)
        };
        self.election.role.send_if_modified(|current| {
            let role = match (role, &*current) {
                (None, Role::Leaderless(_)) => return false,
                (role, _) => role.unwrap_or(Role::Leaderless(now)),
            };
            std::mem::replace(current, role.clone()) != role
        });
        view
    }

    async fn ping(self: Arc<Self>, peer: Peer, vote: Vote, is_probe: bool) {
        let (sent, transport) = (Instant::now(), &*self.platform().transport);
        let response = Request::Ping { vote, is_probe }.send::<Report>(transport, &peer, &[]);
        let Ok(Ok(report)) = timeout(SILENCE_AFTER, response).await else { return };
        let skew = report.health.time.wrapping_sub(self.platform().journal.health().time);
        {
            let mut state = lock(&self.election.state);
            let before = state.contacts.get(&peer.id);
            let is_current = state.elected.is_some_and(|(elected, _)| elected == vote);
            if !is_current || before.is_some_and(|before| before.sent > sent) {
                return;
            }
            let is_accepted = !is_probe && report.vote <= vote;
            let accepted = is_accepted.then_some(sent).or(before.and_then(|it| it.accepted));
            let contact = Contact { report, sent, accepted, skew: skew.cast_signed() };
            state.contacts.insert(peer.id, contact);
        }
        self.update_role();
    }

    pub(super) fn on_ping(&self, vote: Vote, is_probe: bool) -> Report {
        let mut report = self.report();
        let mut state = lock(&self.election.state);
        let casting = state.casting.filter(|(_, since)| since.elapsed() < STALL_MAX);
        report.vote = casting.map_or(report.vote, |(vote, _)| vote.max(report.vote));
        if !is_probe && vote >= report.vote {
            let is_news = state.leader != Some(vote.member) || state.heard.elapsed() >= LEASE;
            (state.heard, state.leader) = (Instant::now(), Some(vote.member));
            // A late ping must not undo the schedule of a hand-over.
            if !state.is_successor
                && state.campaign_at < state.heard + ELECTION_TIMEOUT + ELECTION_JITTER
            {
                state.postpone(ELECTION_TIMEOUT);
            }
            if is_news {
                self.election.wake.notify_one();
            }
        }
        report
    }

    /// Returns this member's own report.
    pub(super) fn report(&self) -> Report {
        let (view, storage) = (self.raft.view(), self.raft.storage());
        Report {
            vote: view.vote,
            health: self.platform().journal.health(),
            applied: storage.applied(|mark| mark.applied).map(|it| it.index),
            roster_index: view.roster_index,
            level: self.settings.level,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// [CLU-10] Starts an election if one is due and a majority would vote for this member.
    async fn campaign(&self, view: &RaftView) -> io::Result<()> {
        let is_alone = view.roster.has_majority(|id| id == self.id());
        let is_successor = {
            let mut state = lock(&self.election.state);
            // A sole voter need not wait for anybody, but must let its own election finish.
            let is_due = Instant::now() >= state.campaign_at || is_alone && state.leader.is_none();
            if !is_due || !view.roster.is_voter(self.id()) {
                return Ok(());
            }
            state.leader = is_alone.then_some(self.id());
            state.postpone(PING_INTERVAL);
            std::mem::take(&mut state.is_successor)
        };
        if is_successor || self.wins_pre_vote(view).await {
            {
                let mut state = lock(&self.election.state);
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

    async fn wins_pre_vote(&self, view: &RaftView) -> bool {
        let (last, time) = (self.raft.storage().log.last(), self.platform().journal.health().time);
        let others = view.roster.voting().filter(|peer| peer.id != self.id());
        let ask = |peer: &Peer| {
            let (id, transport) = (peer.id, &*self.platform().transport);
            let response = Request::PreVote { last, time }.send::<bool>(transport, peer, &[]);
            async move { timeout(PRE_VOTE_TIMEOUT, response).await.ok()?.ok()?.then_some(id) }
        };
        let mut responses: FuturesUnordered<_> = others.map(ask).collect();
        let mut granted = BTreeSet::from([self.id()]);
        while !view.roster.has_majority(|id| granted.contains(&id)) {
            let Some(response) = responses.next().await else { return false };
            granted.extend(response);
        }
        true
    }

    pub(super) fn on_pre_vote(&self, last: Option<LogPosition>, time: u64) -> bool {
        let state = lock(&self.election.state);
        let quiet = state.heard.elapsed();
        // [CLU-23] A member with a wrong clock is elected only if nobody else is.
        let skew = Duration::from_micros(time.abs_diff(self.platform().journal.health().time));
        let is_acceptable = skew <= CLOCK_SKEW_MAX || quiet >= ANY_CLOCK_AFTER;
        state.tenure.is_none()
            && quiet > LEASE
            && is_acceptable
            && last >= self.raft.storage().log.last()
    }

    pub(super) async fn on_vote(
        &self,
        vote: Vote,
        last: Option<LogPosition>,
    ) -> io::Result<Ballot> {
        let (view, own_last) = (self.raft.view(), self.raft.storage().log.last());
        let before = {
            let mut state = lock(&self.election.state);
            // [CLU-11] The leader's lease counts on this member. Raft's own lease ignores pings.
            if !view.is_leader && state.heard.elapsed() < LEASE {
                return Ok(Ballot { vote: view.vote, is_granted: false, last: own_last });
            }
            let before = state.casting;
            state.casting = before.max(Some((vote, Instant::now())));
            before
        };
        let ballot = self.raft.vote(vote, last).await?;
        let mut state = lock(&self.election.state);
        if ballot.is_granted {
            state.postpone(ELECTION_TIMEOUT);
        } else if state.casting.is_some_and(|(casting, _)| casting == vote) {
            state.casting = before;
        }
        Ok(ballot)
    }

    /// Stops leading, and asks `successor` to start an election.
    pub(super) async fn yield_to(&self, successor: &Peer) -> io::Result<()> {
        lock(&self.election.state).silent_until = Instant::now() + HAND_OVER_MAX;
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

    pub(super) fn on_take_over(&self, vote: Vote, successor: MemberId) -> bool {
        let view = self.raft.view();
        let is_current = vote == view.vote;
        if is_current && successor != self.id() {
            lock(&self.election.state).postpone(ELECTION_TIMEOUT + ELECTION_JITTER);
        } else if is_current {
            // The other followers reject a vote until their lease has run out.
            let needs_them = !view.roster.has_majority(|id| id == self.id() || id == vote.member);
            let delay = if needs_them { ELECTION_TIMEOUT } else { Duration::ZERO };
            let mut state = lock(&self.election.state);
            (state.campaign_at, state.is_successor) = (Instant::now() + delay, true);
            self.election.wake.notify_one();
        }
        is_current
    }
}

const PING_INTERVAL: Duration = Duration::from_millis(100);
/// Time after a ping for which a follower supports no other candidate.
const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// Minimum time without a ping before a voter campaigns: one ping longer than the others' lease.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(LEASE_MS + 100);
const ELECTION_JITTER: Duration = Duration::from_millis(500);
const PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(500);
/// Time without responses from a majority after which a leader goes silent.
const SILENCE_AFTER: Duration = Duration::from_secs(2);
/// Time for one write to its own disk after which a leader goes silent.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Time for which a leader stays silent for its successor.
pub(super) const HAND_OVER_MAX: Duration = Duration::from_secs(3);
/// Difference between two members' clocks above which one of them is considered wrong.
pub(super) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);
const ANY_CLOCK_AFTER: Duration = Duration::from_secs(10);

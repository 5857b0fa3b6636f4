//! Failure detection: decides when a follower starts an election, and when a leader stops leading.
//!
//! The leader pings all members. A voter that misses the pings asks the others first whether they
//! would vote for it, so that a member which was merely cut off deposes nobody. A leader that cannot
//! do its job goes *silent*: it sends no entries, and its pings only probe. It speaks again when a
//! majority responds, because it may have the only log that can win.

mod campaign;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::consensus::Consensus;
use crate::cluster::contacts::REACHABLE_FOR;
use crate::cluster::entry::Vote;
use crate::cluster::message::{Report, Sender};
use crate::cluster::raft::{LEASE_MS, RaftView};
use crate::cluster::roster::{MemberId, Peer};

/// A member's current role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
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
    /// Before this uptime, a majority rejects every pre-vote.
    lease_end: Duration,
    /// For each member, the uptime at which the last ping that it accepted was sent.
    accepted: BTreeMap<MemberId, Duration>,
    random: u64,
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
            lease_end: Duration::ZERO,
            accepted: BTreeMap::new(),
            random: seed,
        };
        state.postpone(ELECTION_TIMEOUT);
        let role = watch::Sender::new(Role::Leaderless(now));
        Self { state: Mutex::new(state), role, wake: Notify::new() }
    }

    /// Returns the token of the current tenure, if this member leads.
    pub(super) fn tenure(&self) -> Option<CancellationToken> {
        self.state.lock().tenure.clone()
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
    pub fn role(&self) -> watch::Receiver<Role> {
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
                    tokio::spawn(Arc::clone(self).ping_as_leader(peer, view.vote, is_probe));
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
        let contacts = self.contacts.all();
        let uptime = self.platform().clock.now();
        let mut state = self.election.state.lock();
        let vote = view.is_leader.then_some(view.vote);
        if state.elected.map(|(vote, _)| vote) != vote {
            state.tenure.take().inspect(|tenure| tenure.cancel());
            // A hand-over silences only the term that it ends.
            state.silent_until = now;
            (state.elected, state.accepted) = (vote.map(|vote| (vote, now)), BTreeMap::new());
        }
        let is_own = |id| id == self.id();
        let responded =
            |id| if is_own(id) { Some(now) } else { contacts.get(&id).map(|it| it.sent) };
        let accepted =
            |id| if is_own(id) { Some(uptime) } else { state.accepted.get(&id).copied() };
        let responded = view.roster.majority_value(responded).flatten();
        let accepted = view.roster.majority_value(accepted).flatten();
        let storage = self.raft.storage();
        let leads = state.elected.is_some_and(|(_, since)| {
            now - responded.unwrap_or(since).max(since) < REACHABLE_FOR
                && now >= state.silent_until
                && storage.timing.stall() < STALL_MAX
                && !storage.has_failed()
                // [CLU-35] Another member has committed a roster that this leader lacks.
                && self.contacts.roster_index() <= view.roster_index
        });
        storage.set_silent(view.is_leader && !leads);
        state.lease_end = accepted.filter(|_| leads).map_or(Duration::ZERO, |it| it + LEADER_LEASE);
        let role = if leads {
            state.tenure.get_or_insert_with(|| self.stopping.child_token());
            storage.set_caught_up();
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

    /// Whether no other member can have been elected yet.
    pub(super) fn has_lease(&self) -> bool {
        self.platform().clock.now() < self.election.state.lock().lease_end
    }

    async fn ping_as_leader(self: Arc<Self>, peer: Peer, vote: Vote, is_probe: bool) {
        let sent = self.platform().clock.now();
        let Some(report) = self.ping(&peer, vote, is_probe).await else { return };
        {
            let mut state = self.election.state.lock();
            let is_current = state.elected.is_some_and(|(elected, _)| elected == vote);
            if is_current && !is_probe && report.vote <= vote {
                let accepted = state.accepted.entry(peer.id).or_default();
                *accepted = sent.max(*accepted);
            }
        }
        self.update_role();
    }

    pub(super) fn on_ping(
        &self,
        vote: Vote,
        is_probe: bool,
        sender: Option<Sender>,
    ) -> io::Result<Report> {
        // An outdated leader still gets the report, from which it learns the roster.
        let is_probe = is_probe || self.is_outdated_leader(vote);
        if !is_probe && vote >= self.raft.view().vote {
            self.check_not_deposed(vote)?;
        }
        let mut report = sender.map_or_else(|| self.report(), |sender| self.report_to(sender));
        let mut state = self.election.state.lock();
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
        Ok(report)
    }

    /// Fails unless this member follows `from`.
    pub(super) fn check_leader(&self, from: MemberId) -> io::Result<()> {
        let state = self.election.state.lock();
        if state.leader == Some(from) && state.heard.elapsed() < REACHABLE_FOR {
            return Ok(());
        }
        Err(io::Error::other("the member does not follow this leader"))
    }
}

const PING_INTERVAL: Duration = Duration::from_millis(100);
/// Time after a ping for which a follower supports no other candidate.
const LEASE: Duration = Duration::from_millis(LEASE_MS);
/// Minimum time without a ping before a voter campaigns: one ping longer than the others' lease.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(LEASE_MS + 100);
const ELECTION_JITTER: Duration = Duration::from_millis(500);
/// The leader's share of the lease. The rest allows for clocks that run at different rates.
const LEADER_LEASE: Duration = Duration::from_millis(LEASE_MS * 9 / 10);
/// Time for one write to its own disk after which a leader goes silent.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Time for which a leader stays silent for its successor.
pub(super) const HAND_OVER_MAX: Duration = Duration::from_secs(3);

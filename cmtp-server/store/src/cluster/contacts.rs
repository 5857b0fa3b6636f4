//! Each member's knowledge of the others, from their responses to its pings.
//!
//! The leader pings often. The other members probe each other twice a second, so that they can tell
//! a bad leader, disk or clock from a good one without trusting a single member.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::micros;
use crate::cluster::consensus::{Consensus, Origin, Settings};
use crate::cluster::entry::Vote;
use crate::cluster::message::{self, KnownRoster, Report, Request, Sender};
use crate::cluster::roster::{MemberId, Peer};

/// The results of this process's pings.
pub(super) struct Contacts {
    started: Instant,
    state: Mutex<ContactsState>,
}

#[derive(Default)]
struct ContactsState {
    contacts: BTreeMap<MemberId, Contact>,
    /// The error of the last ping to each member, if it failed.
    errors: BTreeMap<MemberId, String>,
    /// For each member, an instance that sent a ping but was not the one at its address, and when.
    suspects: BTreeMap<MemberId, (u64, Instant)>,
    /// The newest roster that this member has learned of outside its Raft log.
    roster: Option<KnownRoster>,
    is_removed: bool,
}

/// A member's last response to a ping.
#[derive(Clone, Debug)]
pub(super) struct Contact {
    pub(super) report: Arc<Report>,
    /// The time at which the ping was sent.
    pub(super) sent: Instant,
    pub(super) received: Instant,
    /// The time since which the same process has been reachable.
    pub(super) since: Instant,
}

impl Contacts {
    pub(super) fn new(settings: &Settings) -> Self {
        let roster = match settings.origin.clone() {
            Origin::First => None,
            Origin::Joined { index, members } => Some(KnownRoster { index, members }),
        };
        let state = Mutex::new(ContactsState { roster, ..ContactsState::default() });
        Self { started: Instant::now(), state }
    }

    /// Returns the last response of each member, however old.
    pub(super) fn all(&self) -> BTreeMap<MemberId, Contact> {
        self.state.lock().contacts.clone()
    }

    pub(super) fn of(&self, id: MemberId) -> Option<Contact> {
        self.state.lock().contacts.get(&id).cloned()
    }

    /// Returns the index of the newest roster that this member has learned of outside its Raft log.
    pub(super) fn roster_index(&self) -> Option<u64> {
        self.state.lock().roster.as_ref().map(|it| it.index)
    }

    /// Returns the recent responses.
    pub(super) fn reachable(&self) -> BTreeMap<MemberId, Contact> {
        let mut contacts = self.all();
        contacts.retain(|_, contact| contact.is_reachable());
        contacts
    }

    /// Returns the reason why a member is not reachable, if pings to it fail.
    pub(super) fn error(&self, id: MemberId) -> Option<String> {
        let state = self.state.lock();
        let is_reachable = state.contacts.get(&id).is_some_and(Contact::is_reachable);
        state.errors.get(&id).filter(|_| !is_reachable).cloned()
    }

    /// Whether another member has reported that this one was removed.
    pub(super) fn is_removed(&self) -> bool {
        self.state.lock().is_removed
    }

    /// [CLU-34] Whether another instance has responded at the sender's address since the sender first
    /// sent a ping. An earlier process on the same data directory cannot have done that.
    fn is_clone(&self, sender: Sender) -> bool {
        let ContactsState { contacts, suspects, .. } = &mut *self.state.lock();
        let is_other = |it: &&Contact| it.report.instance != sender.instance;
        let Some(other) = contacts.get(&sender.id).filter(is_other) else { return false };
        match suspects.get(&sender.id) {
            Some((instance, since)) if *instance == sender.instance => return other.sent > *since,
            // Several clones are found one after the other.
            Some((_, since)) if since.elapsed() < REACHABLE_FOR => {}
            _ => drop(suspects.insert(sender.id, (sender.instance, Instant::now()))),
        }
        false
    }

    fn record(&self, id: MemberId, report: Arc<Report>, sent: Instant) {
        let mut state = self.state.lock();
        let before = state.contacts.get(&id);
        if before.is_some_and(|before| before.sent > sent) {
            return;
        }
        let received = Instant::now();
        let unbroken =
            before.filter(|it| it.is_reachable() && it.report.instance == report.instance);
        let since = unbroken.map_or(received, |it| it.since);
        let index = |roster: &Option<KnownRoster>| roster.as_ref().map(|it| it.index);
        if index(&report.roster) > index(&state.roster) {
            state.roster.clone_from(&report.roster);
        }
        state.errors.remove(&id);
        state.contacts.insert(id, Contact { report, sent, received, since });
    }

    fn record_error(&self, id: MemberId, error: &io::Error) {
        let (mut state, error) = (self.state.lock(), error.to_string());
        state.is_removed |= error == REMOVED;
        state.errors.insert(id, error);
    }
}

impl Contact {
    /// Whether the member has responded recently.
    pub(super) fn is_reachable(&self) -> bool {
        self.sent.elapsed() < REACHABLE_FOR
    }
}

impl Consensus {
    /// [CLU-3] Returns the current members: those of the newest roster in the Raft log, or of a newer
    /// one that another member has reported.
    pub fn members(&self) -> Vec<Peer> {
        let view = self.raft.view();
        match &self.contacts.state.lock().roster {
            Some(known) if view.roster_index < Some(known.index) => known.members.clone(),
            _ if view.roster.members.is_empty() => vec![self.settings.own.clone()],
            _ => view.roster.members,
        }
    }

    /// Returns the number that tells this process from others with the same member key.
    pub const fn instance(&self) -> u64 {
        self.settings.seed
    }

    /// Returns the instance that responds at the address of `peer`, which need not be the roster's.
    pub async fn instance_at(&self, peer: &Peer) -> Option<u64> {
        let probe = Request::Ping { vote: self.raft.view().vote, is_probe: true, sender: None };
        let response = probe.send::<Report>(&*self.platform().transport, peer, &[]);
        Some(timeout(REACHABLE_FOR, response).await.ok()?.ok()?.instance)
    }

    pub(super) fn others(&self) -> impl Iterator<Item = Peer> {
        self.members().into_iter().filter(|peer| peer.id != self.id())
    }

    /// Probes the other members while this one does not ping them as their leader. Never returns.
    pub(super) async fn keep_probing(self: &Arc<Self>) {
        loop {
            let view = self.raft.view();
            if !view.is_leader && !self.contacts.is_removed() {
                for peer in self.others() {
                    let member = Arc::clone(self);
                    tokio::spawn(async move { member.ping(&peer, view.vote, true).await });
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Pings a member, and records the result.
    pub(super) async fn ping(&self, to: &Peer, vote: Vote, is_probe: bool) -> Option<Arc<Report>> {
        let roster_index = self.contacts.roster_index().max(self.raft.view().roster_index);
        let sender = Sender { id: self.id(), instance: self.instance(), roster_index };
        let request = Request::Ping { vote, is_probe, sender: Some(sender) };
        let sent = Instant::now();
        let response = request.send::<Report>(&*self.platform().transport, to, &[]);
        // After a pause of this process, the response may be ready although it is old.
        let report = match timeout(REACHABLE_FOR, response).await {
            Ok(Ok(report)) if sent.elapsed() < REACHABLE_FOR => Arc::new(report),
            Ok(Err(error)) => {
                self.contacts.record_error(to.id, &error);
                return None;
            }
            _ => {
                self.contacts.record_error(to.id, &io::Error::other("no response"));
                return None;
            }
        };
        if report.is_sender_a_clone {
            let own = self.members().into_iter().find(|peer| peer.id == self.id());
            self.raft.storage().fail(format!(
                "another process runs as member {} at {}, so one data directory is a copy of the \
                 other; do not start both",
                self.id(),
                own.as_ref().unwrap_or(&self.settings.own).address
            ));
        }
        self.contacts.record(to.id, Arc::clone(&report), sent);
        Some(report)
    }

    /// Returns this member's own report.
    pub(super) fn report(&self) -> Report {
        let storage = self.raft.storage();
        // First, so that the roster is at least as new.
        let committed = storage.applied(|mark| mark.applied);
        let view = self.raft.view();
        Report {
            vote: view.vote,
            health: self.platform().journal.health(),
            applied: committed.map(|it| it.index),
            roster_index: view.roster_index,
            level: self.settings.level,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            instance: self.instance(),
            last: storage.log.last(),
            committed,
            is_catching_up: storage.is_catching_up(),
            write_time: storage.timing.slowest_write().map(micros),
            majority_time: self.clocks().majority_time(),
            keys: Some(self.platform().journal.key_print()),
            problem: self.problem(),
            is_sender_a_clone: false,
            roster: None,
        }
    }

    /// Returns this member's report, with what it knows about `sender`.
    pub(super) fn report_to(&self, sender: Sender) -> Report {
        let roster = self.raft.storage().applied(|mark| {
            let index =
                mark.roster_at.map(|it| it.index).filter(|it| Some(*it) > sender.roster_index);
            Some(KnownRoster { index: index?, members: mark.roster.members.clone() })
        });
        Report { is_sender_a_clone: self.contacts.is_clone(sender), roster, ..self.report() }
    }

    /// [CLU-20] Returns the error for a consensus request from a key that is not a member's.
    pub fn reject_stranger(&self, request: Bytes) -> &'static str {
        let Ok((Request::Ping { sender: Some(Sender { id, .. }), .. }, _)) =
            message::decode(request)
        else {
            return NOT_A_MEMBER;
        };
        // A member that this one has not heard of yet has a greater id.
        let storage = self.raft.storage();
        let is_removed = storage.applied(|it| id <= it.last_member && it.roster.peer(id).is_none());
        if is_removed { REMOVED } else { NOT_A_MEMBER }
    }

    /// [CLU-33] Whether all others have reported what this member's disk may lack, or `patience` has
    /// passed since its start.
    pub(super) fn has_asked_all(&self, patience: Duration) -> bool {
        self.contacts.started.elapsed() >= patience || {
            let contacts = self.contacts.all();
            self.others().all(|peer| contacts.contains_key(&peer.id))
        }
    }

    /// [CLU-33] Fails if the leader with `vote` may have been deposed. Raft checks only this member's
    /// own vote, which an older copy of its disk has forgotten.
    pub(super) fn check_not_deposed(&self, vote: Vote) -> io::Result<()> {
        if !self.raft.storage().is_catching_up() {
            return Ok(());
        }
        if !self.has_asked_all(FIRST_PROBE_WAIT) {
            return Err(io::Error::other("the member is starting"));
        }
        let is_newer = |it: &Contact| {
            it.report.vote.is_granted && it.report.vote > vote && !self.is_outdated(&it.report)
        };
        if self.contacts.reachable().values().any(is_newer) {
            return Err(io::Error::other("another member has been elected"));
        }
        Ok(())
    }
}

pub const NOT_A_MEMBER: &str =
    "this key does not belong to a member of the cluster; it may have been removed";
/// [CLU-20] Members compare this text, so it must not change.
pub const REMOVED: &str = "this member was removed from the cluster";
/// Time after a successful ping for which a member counts as reachable.
pub(super) const REACHABLE_FOR: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which a member that starts waits for the others' first responses.
pub(super) const FIRST_PROBE_WAIT: Duration = Duration::from_secs(1);

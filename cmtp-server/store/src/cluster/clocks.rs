//! Comparison of the members' wall clocks.
//!
//! A reported time is extrapolated on this member's monotonic clock. A jump of its own wall clock
//! therefore shows at once, and a failed leader's clock still decides between two that disagree.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::clock::micros;
use crate::cluster::consensus::Consensus;
use crate::cluster::contacts::Contact;
use crate::cluster::roster::{MemberId, Roster};

/// The members' clocks at one moment, in microseconds since 1970.
pub(super) struct Clocks {
    pub(super) own: u64,
    times: BTreeMap<MemberId, u64>,
    roster: Roster,
    /// The time on which another member has seen a majority agree.
    reported: Option<u64>,
    /// The earliest time of a running voter that is not before the journal's last entry. It is the
    /// safest guess: an entry that is dated ahead misdates all later ones too.
    earliest: Option<u64>,
}

impl Consensus {
    pub(super) fn clocks(&self) -> Clocks {
        let contacts = self.contacts.all();
        let own = self.platform().journal.health().time;
        let now =
            |contact: &Contact, time: u64| time.saturating_add(micros(contact.received.elapsed()));
        let mut times: BTreeMap<_, _> =
            contacts.iter().map(|(id, it)| (*id, now(it, it.report.health.time))).collect();
        times.insert(self.id(), own);
        let mut reachable = contacts.values().filter(|it| it.is_reachable());
        let reported = reachable.find_map(|it| Some(now(it, it.report.majority_time?)));
        let (roster, last) = (self.raft.view().roster, self.platform().journal.last_time());
        let is_running =
            |id| id == self.id() || contacts.get(&id).is_some_and(Contact::is_reachable);
        let running = roster
            .voting()
            .filter(|it| is_running(it.id))
            .filter_map(|it| times.get(&it.id).copied());
        let earliest = running.filter(|time| *time >= last || is_close(*time, last)).min();
        Clocks { own, times, roster, reported, earliest }
    }
}

impl Clocks {
    /// Returns a member's time, if it has ever reported one.
    pub(super) fn of(&self, id: MemberId) -> Option<u64> {
        self.times.get(&id).copied()
    }

    /// Returns a time on which a majority of the voters agrees.
    pub(super) fn majority_time(&self) -> Option<u64> {
        self.times.values().copied().find(|time| self.is_common(*time))
    }

    /// [CLU-23] Returns the difference between `time` and the cluster's, if that is too large.
    pub(super) fn error(&self, time: u64) -> Option<Duration> {
        if self.is_common(time) {
            return None;
        }
        let right = self.majority_time().or(self.reported).or(self.earliest)?;
        (!is_close(right, time)).then(|| Duration::from_micros(right.abs_diff(time)))
    }

    /// Whether a majority is known to agree on the time.
    pub(super) fn is_decided(&self) -> bool {
        self.majority_time().or(self.reported).is_some()
    }

    fn is_common(&self, time: u64) -> bool {
        self.roster.has_majority(|id| self.of(id).is_some_and(|it| is_close(it, time)))
    }
}

fn is_close(one: u64, other: u64) -> bool {
    Duration::from_micros(one.abs_diff(other)) <= CLOCK_SKEW_MAX
}

/// Difference between two members' clocks above which one of them is considered wrong.
pub(crate) const CLOCK_SKEW_MAX: Duration = Duration::from_secs(5);

//! Members' claims on events. Claims are in memory only, so a restart redelivers all unfinished
//! events.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use crate::events::groups::MAX_IN_FLIGHT;

/// The claims of one group.
#[derive(Default)]
pub(super) struct Claims {
    held: BTreeMap<u64, Claim>,
    lost: BTreeMap<u64, Lost>,
    changes: Changes,
    joined: u64,
    /// The highest event that was delivered since the last seek.
    pub(super) delivered: u64,
    /// The oldest unfinished event, while the group's queue is full.
    pub(super) blocked_by: Option<u64>,
}

/// A member, and the number of events that it may hold.
#[derive(Clone, Copy, Debug)]
pub(super) struct Membership {
    member: u64,
    concurrency: usize,
}

/// The deliveries of an event that ended without a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lost {
    pub(super) count: u32,
    /// Whether one of those members had sent `start` for it.
    pub(super) is_abandoned: bool,
}

/// The events whose state in the index may differ from the queue's.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Changes {
    Events(BTreeSet<u64>),
    All,
}

struct Claim {
    member: u64,
    is_started: bool,
    /// Whether its member takes one event at a time.
    is_single: bool,
    /// Whether such a member's `ack` is on its way to the journal.
    is_acknowledged: bool,
    /// A claim from before a seek does not count toward limits. It only withholds the event from
    /// other members.
    is_before_seek: bool,
}

impl Claims {
    pub(super) const fn join(&mut self, concurrency: usize) -> Membership {
        self.joined += 1;
        Membership { member: self.joined, concurrency }
    }

    /// [GRP-3] Frees the events of a member.
    pub(super) fn leave(&mut self, membership: Membership) {
        for (sequence, claim) in self.held.extract_if(.., |_, it| it.member == membership.member) {
            // [GRP-8]
            let lost = self.lost.entry(sequence).or_default();
            lost.count = lost.count.saturating_add(1);
            lost.is_abandoned |= claim.is_started;
        }
    }

    /// Returns the number of additional events that a member may receive.
    pub(super) fn free(&self, membership: Membership) -> usize {
        let own = self.current().filter(|it| it.member == membership.member).count();
        membership
            .concurrency
            .saturating_sub(own)
            .min(MAX_IN_FLIGHT.saturating_sub(self.in_flight()))
    }

    /// [GRP-15] Returns a member's only event, if the member may get the next one because it has acknowledged that.
    pub(super) fn acknowledged(&self, membership: Membership) -> Option<u64> {
        let mut own = self.held.iter().filter(|(_, it)| it.member == membership.member);
        let (sequence, claim) = own.next()?;
        let is_next_free = claim.is_acknowledged && own.next().is_none();
        (is_next_free && self.in_flight() < MAX_IN_FLIGHT).then_some(*sequence)
    }

    /// Records an `ack` that is not durable yet. Returns whether a member may now get another event.
    pub(super) fn acknowledge(&mut self, events: &[u64]) -> bool {
        let [sequence] = events else { return false };
        let Some(claim) = self.held.get_mut(sequence) else { return false };
        claim.is_acknowledged = claim.is_single;
        claim.is_acknowledged
    }

    /// Claims an event for a member. Returns `None` if it is held, or has changed since
    /// [`Claims::take_changes`].
    pub(super) fn claim(
        &mut self,
        Membership { member, concurrency }: Membership,
        sequence: u64,
    ) -> Option<Lost> {
        let is_held = |claim: &Claim| !claim.is_before_seek || claim.member != member;
        if self.held.get(&sequence).is_some_and(is_held) || self.changes.contains(sequence) {
            return None;
        }
        let claim = Claim {
            member,
            is_started: false,
            is_single: concurrency == 1,
            is_acknowledged: false,
            is_before_seek: false,
        };
        self.held.insert(sequence, claim);
        self.delivered = self.delivered.max(sequence);
        Some(self.lost.get(&sequence).copied().unwrap_or_default())
    }

    /// Records that the members that hold these events have started to process them.
    pub(super) fn start(&mut self, events: &[u64]) {
        for sequence in events {
            self.held.entry(*sequence).and_modify(|claim| claim.is_started = true);
        }
    }

    /// Releases the claims on events that were acknowledged, handed back or buried.
    pub(super) fn settle(&mut self, events: &[u64]) {
        for sequence in events {
            self.held.remove(sequence);
            self.lost.remove(sequence);
        }
        if let Changes::Events(changed) = &mut self.changes {
            changed.extend(events);
            // Members can't settle this many between two reads of the queue.
            if changed.len() > 2 * MAX_IN_FLIGHT {
                self.changes = Changes::All;
            }
        }
    }

    /// Resets the claims after a seek. Members may still be processing their events, so no other
    /// member receives those yet.
    pub(super) fn seek(&mut self) {
        self.held.retain(|_, claim| !mem::replace(&mut claim.is_before_seek, true));
        self.lost.clear();
        (self.changes, self.delivered) = (Changes::All, 0);
    }

    /// Takes the changes since the last call.
    pub(super) fn take_changes(&mut self) -> Changes {
        mem::take(&mut self.changes)
    }

    /// Drops the state that only the queue needed, after the last member has left.
    pub(super) fn into_idle(self) -> Self {
        Self { lost: self.lost, delivered: self.delivered, ..Self::default() }
    }

    /// Returns the number of events that members hold.
    pub(super) fn in_flight(&self) -> usize {
        self.current().count()
    }

    /// Returns the number of events with lost deliveries.
    pub(super) fn lost(&self) -> usize {
        self.lost.len()
    }

    fn current(&self) -> impl Iterator<Item = &Claim> {
        self.held.values().filter(|claim| !claim.is_before_seek)
    }
}

impl Changes {
    fn contains(&self, sequence: u64) -> bool {
        match self {
            Self::Events(events) => events.contains(&sequence),
            Self::All => true,
        }
    }
}

impl Default for Changes {
    fn default() -> Self {
        Self::Events(BTreeSet::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Option<Lost> = Some(Lost { count: 0, is_abandoned: false });

    #[test]
    fn a_member_that_leaves_frees_its_events() {
        // [GRP-3] [GRP-8]
        let mut claims = Claims::default();
        let (first, second) = (claims.join(3), claims.join(2));
        assert_eq!([1, 2, 3].map(|event| claims.claim(first, event)), [NEW; 3]);
        assert_eq!((claims.free(first), claims.free(second)), (0, 2));
        assert_eq!(claims.claim(second, 1), None);
        claims.settle(&[2]);
        claims.start(&[3]);
        assert_eq!(claims.free(first), 1);
        claims.leave(first);
        assert_eq!(claims.claim(second, 1), Some(Lost { count: 1, is_abandoned: false }));
        assert_eq!(claims.claim(second, 3), Some(Lost { count: 1, is_abandoned: true }));
    }

    #[test]
    fn an_ack_that_is_not_durable_allows_one_more_event_and_frees_none() {
        // [GRP-15]
        let mut claims = Claims::default();
        let member = claims.join(1);
        let other = claims.join(1);
        claims.claim(member, 1);
        assert_eq!(claims.acknowledged(member), None);
        assert!(claims.acknowledge(&[1]));
        assert_eq!((claims.acknowledged(member), claims.claim(other, 1)), (Some(1), None));
        claims.claim(member, 2);
        claims.acknowledge(&[2]);
        assert_eq!((claims.acknowledged(member), claims.free(member)), (None, 0));
    }

    #[test]
    fn a_settled_event_cannot_be_claimed_until_the_queue_is_updated() {
        let mut claims = Claims::default();
        let membership = claims.join(1);
        claims.settle(&[1]);
        assert_eq!(claims.claim(membership, 1), None);
        assert_eq!(claims.take_changes(), Changes::Events([1].into()));
        assert_eq!(claims.claim(membership, 1), NEW);
    }

    #[test]
    fn after_a_seek_only_its_holder_gets_an_event_again() {
        // [GRP-3]
        let mut claims = Claims::default();
        let (holder, other) = (claims.join(1), claims.join(1));
        claims.claim(holder, 1);
        claims.seek();
        assert_eq!((claims.take_changes(), claims.free(holder)), (Changes::All, 1));
        assert_eq!((claims.claim(other, 1), claims.claim(holder, 1)), (None, NEW));
    }
}

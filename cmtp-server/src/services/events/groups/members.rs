//! Who is in a group now, and which events they have. It is kept in memory: after a start all that is not finished is given again.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::Digest;

/// The members of a group.
#[derive(Default)]
pub(crate) struct Members {
    given: Mutex<Given>,
    /// Held by who takes events: the keys of those that are not finished, as far as they were looked at.
    turn: tokio::sync::Mutex<Keys>,
}

/// Digests of the events' keys, by event number.
pub(crate) type Keys = BTreeMap<u64, Option<Digest>>;

/// A member's place, and how many events it takes at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    member: u64,
    at_once: usize,
}

#[derive(Default)]
struct Given {
    /// Who has which event.
    out: BTreeMap<u64, u64>,
    /// How often an event was given to who left without a word of it.
    lost: BTreeMap<u64, u32>,
    joined: u64,
}

impl Members {
    pub(crate) fn join(&self, at_once: usize) -> Room {
        let mut given = self.given();
        given.joined += 1;
        Room { member: given.joined, at_once }
    }

    /// Gives back what a member has.
    pub(crate) fn leave(&self, Room { member, .. }: Room) {
        let mut given = self.given();
        let Given { out, lost, .. } = &mut *given;
        for (sequence, _) in out.extract_if(.., |_, has| *has == member) {
            *lost.entry(sequence).or_default() += 1;
        }
    }

    /// How many more events a member takes.
    pub(crate) fn free(&self, room: Room) -> usize {
        let has = self.given().out.values().filter(|it| **it == room.member).count();
        room.at_once.saturating_sub(has)
    }

    /// Gives a member an event, unless somebody has it; how often it was given before to who said nothing of it.
    pub(crate) fn give(&self, room: Room, sequence: u64) -> Option<u32> {
        let mut given = self.given();
        if given.out.contains_key(&sequence) {
            return None;
        }
        given.out.insert(sequence, room.member);
        Some(given.lost.get(&sequence).copied().unwrap_or_default())
    }

    /// Somebody said what became of these; of all, where none are named.
    pub(crate) fn settle(&self, events: Option<&[u64]>) {
        let mut given = self.given();
        let Given { out, lost, .. } = &mut *given;
        let Some(events) = events else {
            out.clear();
            lost.clear();
            return;
        };
        for sequence in events {
            out.remove(sequence);
            lost.remove(sequence);
        }
    }

    /// How many events the members have.
    pub(crate) fn out(&self) -> usize {
        self.given().out.len()
    }

    /// Waits until nobody else takes events.
    pub(crate) async fn turn(&self) -> tokio::sync::MutexGuard<'_, Keys> {
        self.turn.lock().await
    }

    fn given(&self) -> MutexGuard<'_, Given> {
        self.given.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_member_has_is_free_once_it_left() {
        // [GRP-3]
        let members = Members::default();
        let (first, second) = (members.join(2), members.join(1));
        assert_eq!((members.give(first, 1), members.give(first, 2)), (Some(0), Some(0)));
        assert_eq!((members.free(first), members.free(second)), (0, 1));
        assert_eq!(members.give(second, 1), None);
        members.settle(Some(&[2]));
        assert_eq!(members.free(first), 1);
        members.leave(first);
        assert_eq!((members.out(), members.give(second, 1)), (0, Some(1)));
        members.settle(None);
        assert_eq!((members.out(), members.free(second)), (0, 1));
    }
}

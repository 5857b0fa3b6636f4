//! Replay protection: `[NAT-13]`.

use std::collections::{BTreeMap, HashSet};

use cmtp_base::clock::Micros;
use cmtp_codec::Digest;

/// A cache of request heads, each stored until its deadline.
///
/// A head covers its deadline, so a replay has the same one. Heads are therefore bucketed by the
/// deadline's second: a lookup checks one bucket, and a bucket expires as a whole.
#[derive(Debug)]
pub(crate) struct ReplayCache {
    seconds: BTreeMap<u64, HashSet<[u8; 16]>>,
    count: usize,
    max: usize,
}

/// The result of a lookup in the replay cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The head is new, and is now stored.
    New,
    /// The head is a replay.
    Before,
    /// The head is new, but the cache is full.
    NoRoom,
}

impl ReplayCache {
    pub(crate) const fn new(max: usize) -> Self {
        Self { seconds: BTreeMap::new(), count: 0, max }
    }

    /// Stores `head` until `deadline`. Both times are in microseconds since 1970.
    pub(crate) fn remember(&mut self, head: Digest, deadline: u64, now: u64) -> Seen {
        self.forget(now);
        // 128 bits of the hash are enough to distinguish heads.
        let Some(&half) = head.0.first_chunk() else { return Seen::NoRoom };
        let of_second = self.seconds.entry(Micros(deadline).seconds()).or_default();
        if of_second.contains(&half) {
            return Seen::Before;
        }
        // [NAT-13] A request that can't be stored MUST be rejected with 503.
        if self.count >= self.max {
            return Seen::NoRoom;
        }
        of_second.insert(half);
        self.count += 1;
        Seen::New
    }

    fn forget(&mut self, now: u64) {
        while let Some(second) = self.seconds.first_entry() {
            if *second.key() >= Micros(now).seconds() {
                break;
            }
            self.count -= second.remove().len();
        }
    }
}

#[cfg(test)]
mod tests {
    use cmtp_spec::SECOND;

    use super::*;

    #[test]
    fn a_head_is_remembered_until_its_deadline() {
        // [NAT-13]
        let (mut heads, now) = (ReplayCache::new(2), 1_790_000_000_000_000);
        let head = |byte| Digest([byte; 32]);
        let mut remember = |byte, after: u64, at: u64| {
            heads.remember(head(byte), now + after * SECOND, now + at * SECOND)
        };
        assert_eq!(remember(1, 30, 0), Seen::New);
        assert_eq!(remember(1, 30, 30), Seen::Before);
        assert_eq!(remember(2, 40, 30), Seen::New);
        assert_eq!(remember(3, 40, 30), Seen::NoRoom);
        assert_eq!(remember(2, 40, 30), Seen::Before);
        // The first head has expired, which frees its slot. A replay of it would be rejected as
        // late.
        assert_eq!(remember(3, 40, 31), Seen::New);
        assert_eq!(remember(4, 40, 31), Seen::NoRoom);
    }
}

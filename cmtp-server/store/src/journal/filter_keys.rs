//! [LOK-10] The keys of the Bloom filters that are in use. They exist only in memory, until an erasure in their range.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// A cache, because hashing the record keys would take most of a search's time.
#[derive(Default)]
pub struct FilterKeys {
    /// The end of each range and its key, by its first entry.
    keys: Mutex<BTreeMap<u64, (u64, [u8; 32])>>,
    /// The number of key destructions since the journal was opened.
    erasures: AtomicU64,
    /// The number of times that a search has lacked a filter.
    misses: AtomicU64,
}

impl FilterKeys {
    pub fn get(&self, range: &Range<u64>) -> Option<[u8; 32]> {
        self.keys.lock().get(&range.start).map(|(_, key)| *key)
    }

    /// Keeps a key that was computed after [`Self::erasures`] returned `erasures`, unless it may be outdated.
    pub fn insert(&self, range: &Range<u64>, key: [u8; 32], erasures: u64) {
        let mut keys = self.keys.lock();
        if erasures == self.erasures() {
            keys.insert(range.start, (range.end, key));
        }
    }

    pub fn remove(&self, range: &Range<u64>) {
        self.keys.lock().remove(&range.start);
    }

    /// Forgets the keys of the ranges that begin before entry `index`.
    pub(super) fn remove_before(&self, index: u64) {
        self.keys.lock().retain(|first, _| *first >= index);
    }

    /// Records that a search has found no usable filter.
    pub fn missed(&self) {
        self.misses.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a destruction of keys after it happened, and forgets the keys of the ranges that begin in `entries`.
    pub(super) fn erased(&self, entries: RangeInclusive<u64>) {
        let mut keys = self.keys.lock();
        self.erasures.fetch_add(1, Ordering::Release);
        keys.extract_if(entries, |_, _| true).for_each(drop);
    }

    pub(super) fn erasures(&self) -> u64 {
        self.erasures.load(Ordering::Acquire)
    }

    /// Returns a counter that changes whenever a filter may have been lost.
    pub fn losses(&self) -> u64 {
        self.erasures() + self.misses.load(Ordering::Relaxed)
    }

    /// Returns the number of entries whose filter is in use.
    pub fn covered(&self) -> u64 {
        self.keys.lock().iter().map(|(start, (end, _))| end - start).sum()
    }
}

impl fmt::Debug for FilterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FilterKeys").finish_non_exhaustive()
    }
}

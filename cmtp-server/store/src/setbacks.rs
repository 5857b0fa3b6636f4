//! Lower bounds on the age of writes, which stay true when the clock is set back.
//!
//! A value that was written while the clock was ahead is dated in the future. By its date, its
//! `ttl` would last too long. The index stores the ages, so that a restart does not reset them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::clock::micros;
use crate::index::{Index, Row};

/// The node's starts, and each moment at which it found its clock set back.
#[derive(Debug, Default)]
pub struct Setbacks {
    all: Mutex<Vec<Setback>>,
    /// Whether an age has ended a `ttl` since the ages were last stored.
    has_ended_ttl: AtomicBool,
}

#[derive(Debug)]
struct Setback {
    /// The length of the journal at that moment.
    entries: u64,
    /// The age that it had at `at`. Only time in which the node ran counts.
    earlier: Duration,
    at: Instant,
}

impl Setbacks {
    /// Reads the ages that an earlier run has stored. Without them, all ages start at zero.
    pub fn load(&self, index: &Index) {
        let Ok(Some(row)) = index.get(AGES) else { return };
        let numbers: Vec<_> =
            row.value.as_chunks().0.iter().map(|it| u64::from_be_bytes(*it)).collect();
        let stored = numbers.as_chunks().0.iter().map(|&[entries, age]| Setback {
            entries,
            earlier: Duration::from_micros(age),
            at: Instant::now(),
        });
        *self.all.lock() = stored.collect();
    }

    /// [STT-4] Stores the ages if a value may depend on them. `is_postdated` is whether the journal's
    /// time is in the future.
    pub fn store(&self, index: &Index, is_postdated: bool) {
        if !self.has_ended_ttl.swap(false, Ordering::Relaxed) && !is_postdated {
            return;
        }
        let numbers: Vec<_> =
            self.all.lock().iter().flat_map(|it| [it.entries, micros(it.age())]).collect();
        let value = numbers.into_iter().flat_map(u64::to_be_bytes).collect();
        index.change([Row { key: AGES.to_vec(), value: Some(value) }]);
    }

    /// Records that the first `entries` entries exist by now.
    pub fn record(&self, entries: u64) {
        let mut all = self.all.lock();
        if all.last().is_none_or(|last| last.entries < entries) {
            all.push(Setback { entries, earlier: Duration::ZERO, at: Instant::now() });
        }
    }

    /// Returns a lower bound on the time since `entry` was written.
    pub fn age(&self, entry: u64) -> Duration {
        let all = self.all.lock();
        let next = all.get(all.partition_point(|setback| setback.entries <= entry));
        next.map_or(Duration::ZERO, Setback::age)
    }

    /// Returns whether the value that `entry` wrote is certainly older than its `ttl`.
    pub fn has_outlived(&self, entry: u64, ttl: Duration) -> bool {
        let has_outlived = self.age(entry) >= ttl;
        if has_outlived {
            self.has_ended_ttl.store(true, Ordering::Relaxed);
        }
        has_outlived
    }
}

impl Setback {
    fn age(&self) -> Duration {
        self.earlier + self.at.elapsed()
    }
}

/// Key of the row in the index. It follows from no entry, so a rebuilt index lacks it.
const AGES: &[u8] = b"C";

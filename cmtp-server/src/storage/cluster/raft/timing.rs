//! The speed of a member's disk.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The durations of a member's current and recent writes.
#[derive(Default)]
pub(crate) struct Timing {
    /// The start of the write to the Raft log, and of the journal update, in progress.
    pub(super) writing: Mutex<Option<Instant>>,
    pub(super) applying: Mutex<Option<Instant>>,
    /// The durations of the last appends to the Raft log.
    appends: Mutex<VecDeque<Duration>>,
}

impl Timing {
    /// Returns how long the current write or journal update has been running.
    pub(crate) fn stall(&self) -> Duration {
        let running = [&self.writing, &self.applying].map(|since| *since.lock());
        running.into_iter().flatten().map(|since| since.elapsed()).max().unwrap_or_default()
    }

    /// Returns the longest of the last appends and the current one, if there were any.
    pub(crate) fn slowest_write(&self) -> Option<Duration> {
        let slowest = self.appends.lock().iter().copied().max()?;
        Some(slowest.max(self.stall()))
    }

    /// Returns the shortest of the last appends, if there were enough to rule out a hiccup.
    pub(crate) fn fastest_write(&self) -> Option<Duration> {
        let appends = self.appends.lock();
        appends.iter().copied().min().filter(|_| appends.len() == SAMPLES)
    }

    pub(super) fn appended(&self, duration: Duration) {
        let mut appends = self.appends.lock();
        appends.push_front(duration);
        appends.truncate(SAMPLES);
    }
}

const SAMPLES: usize = 3;

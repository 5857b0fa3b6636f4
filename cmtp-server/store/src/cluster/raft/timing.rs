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
    /// The last appends to the Raft log.
    appends: Mutex<VecDeque<Append>>,
}

struct Append {
    ended: Instant,
    duration: Duration,
}

impl Timing {
    /// Returns how long the current write or journal update has been running.
    pub(crate) fn stall(&self) -> Duration {
        let running = [&self.writing, &self.applying].map(|since| *since.lock());
        running.into_iter().flatten().map(|since| since.elapsed()).max().unwrap_or_default()
    }

    /// Returns the longest of the last appends and the current one, if any is recent. In an idle cluster,
    /// one slow write would otherwise keep this member from ever leading.
    pub(crate) fn slowest_write(&self) -> Option<Duration> {
        let recent = |it: &Append| (it.ended.elapsed() < RECENT).then_some(it.duration);
        let slowest = self.appends.lock().iter().filter_map(recent).max()?;
        Some(slowest.max(self.stall()))
    }

    /// Returns the shortest of the last appends, if there were enough to rule out a hiccup.
    pub(crate) fn fastest_write(&self) -> Option<Duration> {
        let appends = self.appends.lock();
        appends.iter().map(|it| it.duration).min().filter(|_| appends.len() == SAMPLES)
    }

    pub(super) fn appended(&self, duration: Duration) {
        let mut appends = self.appends.lock();
        appends.push_front(Append { ended: Instant::now(), duration });
        appends.truncate(SAMPLES);
    }
}

const SAMPLES: usize = 3;
const RECENT: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_write_is_forgotten_without_further_writes() {
        let timing = Timing::default();
        let slow = Duration::from_secs(1);
        timing.appended(slow);
        tokio::time::advance(RECENT / 2).await;
        timing.appended(slow / 100);
        for expected in [Some(slow), Some(slow / 100), None] {
            assert_eq!(timing.slowest_write(), expected);
            tokio::time::advance(RECENT / 2).await;
        }
    }
}

//! The current rate of requests, which `cmtpd status` shows.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

/// The node's count of responses at two recent times. Status queries are no load.
pub(super) struct Load {
    /// The older sample comes first.
    samples: Mutex<[Sample; 2]>,
    queries: AtomicU64,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    requests: u64,
}

impl Load {
    /// Replaces the older sample. Call it once a second.
    pub(super) fn sample(&self, now: Instant, responses: u64) {
        let requests = responses.saturating_sub(self.queries.load(Ordering::Relaxed));
        let mut samples = self.samples.lock();
        *samples = [samples[1], Sample { at: now, requests }];
    }

    /// Counts a status query, and returns the requests a minute since the older sample.
    pub(super) fn query(&self, now: Instant, responses: u64) -> u64 {
        let requests = responses.saturating_sub(self.queries.fetch_add(1, Ordering::Relaxed));
        let [older, _] = *self.samples.lock();
        // Round the time up to one second for a node that has just started.
        let millis = now.saturating_duration_since(older.at).as_millis().max(1_000);
        let rate = u128::from(requests.saturating_sub(older.requests)) * 60_000 / millis;
        u64::try_from(rate).unwrap_or(u64::MAX)
    }
}

impl Default for Load {
    fn default() -> Self {
        let start = Sample { at: Instant::now(), requests: 0 };
        Self { samples: Mutex::new([start; 2]), queries: AtomicU64::new(0) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn one_query_has_the_recent_rate_without_earlier_queries() {
        let load = Load::default();
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        load.sample(at(1_000), 500);
        load.sample(at(2_000), 510);
        assert_eq!(load.query(at(2_500), 515), 600);
        load.sample(at(3_000), 516);
        load.sample(at(4_000), 516);
        assert_eq!(load.query(at(4_100), 516), 0);
        assert_eq!(load.query(at(4_200), 517), 0);
    }
}

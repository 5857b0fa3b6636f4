//! Passive health checks of an upstream.

use std::time::Duration;

use tokio::time::Instant;

/// An upstream's recent failures, which decide whether it gets requests.
#[derive(Debug, Default)]
pub(super) struct Health {
    /// Requests in a row that got no response.
    lost: u32,
    /// The length and end of the latest pause since the last response.
    pause: Option<(Duration, Instant)>,
}

impl Health {
    /// Whether other upstreams should be tried first.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|(_, end)| now < end)
    }

    /// Records a response, and returns whether the upstream had been failing.
    pub(super) fn responded(&mut self) -> bool {
        std::mem::take(self).pause.is_some()
    }

    /// Records a request without a response, and returns whether the upstream now starts failing.
    pub(super) fn lost(&mut self, now: Instant) -> bool {
        self.lost = self.lost.saturating_add(1);
        self.lost >= LOST_MAX && self.pause(now)
    }

    /// Pauses the upstream, and returns whether it now starts failing.
    pub(super) fn pause(&mut self, now: Instant) -> bool {
        // Concurrent requests fail together, and count as one failure.
        if self.is_paused(now) {
            return false;
        }
        let length = self.pause.map_or(PAUSE_MIN, |(last, _)| PAUSE_MAX.min(2 * last));
        self.pause.replace((length, now + length)).is_none()
    }
}

const LOST_MAX: u32 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_end_with_a_response() {
        let (mut health, mut now) = (Health::default(), Instant::now());
        assert!(!health.lost(now) && !health.lost(now) && !health.is_paused(now));
        assert!(health.lost(now));
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            assert!(!health.pause(now));
            now += Duration::from_secs(seconds);
            assert!(health.is_paused(now - Duration::from_millis(1)) && !health.is_paused(now));
        }
        assert!(health.responded() && !health.responded() && !health.lost(now));
    }
}

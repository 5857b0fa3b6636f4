//! The health of an upstream, from its requests and its checks.

use std::time::Duration;

use tokio::time::Instant;

/// An upstream's recent failures, which decide whether it gets requests.
///
/// A request that times out or is abandoned may be a long poll, so it only raises a doubt that a
/// check settles.
#[derive(Debug, Default)]
pub(super) struct Health {
    recent: Failures,
    /// Whether the latest check failed.
    is_down: bool,
    is_being_checked: bool,
    /// The start of a route's first check, until it has a result.
    unchecked_since: Option<Instant>,
}

/// The failures since the last response.
#[derive(Debug, Default)]
struct Failures {
    /// Requests whose connection was lost or that timed out.
    lost: u32,
    /// Requests that timed out or were abandoned since the last check.
    unanswered: u32,
    /// The length and end of the latest pause.
    pause: Option<(Duration, Instant)>,
    /// Whether connections have failed.
    is_broken: bool,
}

impl Health {
    /// Whether there is evidence of a fault that no response or check has overruled.
    pub(super) const fn is_failing(&self) -> bool {
        self.is_down || self.recent.is_broken
    }

    /// Whether the upstream is failing, and not due for another attempt.
    pub(super) fn is_unusable(&self, now: Instant) -> bool {
        self.is_failing() && self.is_paused(now)
    }

    /// Whether other upstreams should be tried first.
    pub(super) fn is_paused(&self, now: Instant) -> bool {
        self.is_down || self.unchecked_since.is_some() || self.recent.is_paused(now)
    }

    /// Whether a sticky route moves the upstream's callers. A reload alone must not do that.
    pub(super) fn loses_sessions(&self, now: Instant) -> bool {
        self.is_unusable(now) || self.unchecked_since.is_some_and(|it| now > it + FIRST_CHECK_TIME)
    }

    /// Pauses the upstream until it is checked. It may have been down before a reload.
    pub(super) const fn await_first_check(&mut self, now: Instant) {
        self.unchecked_since = Some(now);
    }

    /// Counts as failing until it responds or passes a check, but gets its turn.
    pub(super) const fn assume_failing(&mut self) {
        self.recent.is_broken = true;
    }

    pub(super) fn responded(&mut self) {
        self.recent = Failures::default();
    }

    /// Records a connection that could not be opened.
    pub(super) fn unreachable(&mut self, now: Instant) {
        self.recent.pause(now);
        self.recent.is_broken = true;
    }

    /// Records a connection that broke before the response.
    pub(super) fn lost(&mut self, now: Instant) {
        self.recent.is_broken |= self.recent.count_lost(now);
    }

    /// Records a request that reached the route's timeout.
    pub(super) fn timed_out(&mut self, now: Instant) {
        self.recent.count_lost(now);
    }

    /// Records a request that ended while it waited. Returns whether to begin checks.
    pub(super) const fn unanswered(&mut self) -> bool {
        self.recent.unanswered = self.recent.unanswered.saturating_add(1);
        let begins = self.recent.unanswered >= LOST_MAX && !self.is_being_checked;
        self.is_being_checked |= begins;
        begins
    }

    /// Records the result of a check, and whether more follow.
    pub(super) fn checked(&mut self, is_up: bool, is_last: bool, now: Instant) {
        self.is_down = !is_up;
        self.unchecked_since = None;
        self.is_being_checked = !is_last;
        self.recent.unanswered = 0;
        self.recent.is_broken &= !is_up || self.recent.is_paused(now);
    }
}

impl Failures {
    fn is_paused(&self, now: Instant) -> bool {
        self.pause.is_some_and(|(_, end)| now < end)
    }

    /// Returns whether there are enough for a pause.
    fn count_lost(&mut self, now: Instant) -> bool {
        self.lost = self.lost.saturating_add(1);
        if self.lost >= LOST_MAX {
            self.pause(now);
        }
        self.lost >= LOST_MAX
    }

    fn pause(&mut self, now: Instant) {
        // Concurrent requests fail together, and count as one failure.
        if !self.is_paused(now) {
            let length = self.pause.map_or(PAUSE_MIN, |(last, _)| PAUSE_MAX.min(2 * last));
            self.pause = Some((length, now + length));
        }
    }
}

const LOST_MAX: u32 = 3;
const FIRST_CHECK_TIME: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_limit_and_end_with_a_response() {
        let mut health = Health::default();
        let mut now = Instant::now();
        (0..2).for_each(|_| health.lost(now));
        assert!(!health.is_paused(now) && !health.is_failing());
        for seconds in [1, 2, 4, 8, 16, 30, 30] {
            (0..2).for_each(|_| health.lost(now));
            now += Duration::from_secs(seconds);
            assert!(health.is_unusable(now - Duration::from_millis(1)) && !health.is_paused(now));
        }
        health.responded();
        health.lost(now);
        assert!(!health.is_paused(now) && !health.is_failing());
    }

    #[test]
    fn an_unchecked_upstream_comes_last() {
        let mut health = Health::default();
        let now = Instant::now();
        health.await_first_check(now);
        assert!(health.is_paused(now) && !health.is_failing() && !health.loses_sessions(now));
        assert!(health.loses_sessions(now + 2 * FIRST_CHECK_TIME));
        health.checked(true, false, now);
        assert!(!health.is_paused(now));
    }

    #[test]
    fn only_a_check_makes_a_slow_upstream_a_failing_one() {
        let mut health = Health::default();
        let now = Instant::now();
        assert_eq!([(); 4].map(|()| health.unanswered()), [false, false, true, false]);
        assert!(!health.is_paused(now));
        (0..3).for_each(|_| health.timed_out(now));
        assert!(health.is_paused(now) && !health.is_failing());
        health.checked(false, false, now);
        health.responded();
        assert!(health.is_unusable(now + PAUSE_MAX));
        health.checked(true, true, now);
        assert!(!health.is_paused(now) && !health.is_failing());
    }
}

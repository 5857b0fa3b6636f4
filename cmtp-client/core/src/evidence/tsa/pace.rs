//! The times at which an authority may get requests.

use std::time::{Duration, Instant};

/// The pace of the requests to one authority. It reads no clock.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The user's minimum time between two requests.
    pub(super) gap: Duration,
    last_request: Option<Instant>,
    slowdown: Option<Slowdown>,
}

/// The effect of the last rejection.
#[derive(Clone, Copy, Debug)]
struct Slowdown {
    since: Instant,
    /// An index of [`GAPS`].
    level: usize,
    /// The end of the pause after the rejection.
    until: Instant,
}

impl Pace {
    /// Returns the time from `now` until the next request may start.
    pub(super) fn wait(&self, now: Instant) -> Duration {
        let gap = self.gap.max(GAPS[self.level(now)]);
        let rest_of_gap = self.last_request.map(|last| gap.saturating_sub(now - last));
        let rest_of_pause = self.slowdown.map(|it| it.until - now);
        rest_of_gap.max(rest_of_pause).unwrap_or_default()
    }

    /// Notes the start of a request.
    pub(super) fn start(&mut self, now: Instant) {
        self.last_request = Some(now);
    }

    /// Notes that the authority has rejected the request from `started`, and asks for the pause `asked`.
    pub(super) fn slow_down(&mut self, started: Instant, asked: Duration, now: Instant) {
        // Requests that were in flight together count once.
        let is_news = self.slowdown.is_none_or(|it| it.since < started);
        let level = (self.level(now) + usize::from(is_news)).min(GAPS.len() - 1);
        let until = now + asked.clamp(GAPS[level], PAUSE_MAX);
        let until = until.max(self.slowdown.map_or(now, |it| it.until));
        self.slowdown = Some(Slowdown { since: now, level, until });
    }

    fn level(&self, now: Instant) -> usize {
        let Some(Slowdown { level, until, .. }) = self.slowdown else { return 0 };
        let steps = (now - until).as_secs() / RECOVERY.as_secs();
        level.saturating_sub(steps.try_into().unwrap_or(usize::MAX))
    }
}

/// The gaps after further rejections. The last exceeds the 15 seconds that the strictest public authorities ask for.
const GAPS: [Duration; 8] = {
    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }
    [
        millis(0),
        millis(1000),
        millis(1500),
        millis(2500),
        millis(4000),
        millis(6000),
        millis(10_000),
        millis(16_000),
    ]
};
/// The time without a rejection after which the gap shrinks by one step.
const RECOVERY: Duration = Duration::from_secs(60);
/// A wrong `Retry-After` must not end all timestamps.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_busy_sender_finds_any_usual_limit() {
        // [TSP-11]
        for limit in [200, 900, 1000, 3000, 15_000].map(Duration::from_millis) {
            let mut pace = Pace::default();
            let start = Instant::now();
            let (mut now, mut next) = (start, start);
            let (mut granted, mut rejected) = (0, 0);
            while now < start + 3600 * SECOND {
                now += pace.wait(now);
                let started = now;
                pace.start(started);
                now += Duration::from_millis(50);
                if started < next {
                    rejected += 1;
                    pace.slow_down(started, Duration::ZERO, now);
                } else {
                    granted += 1;
                    next = started + limit;
                }
            }
            // About one rejection a minute, and at least half of the allowed rate up to one a second.
            assert!(rejected <= 70, "{limit:?}: {rejected}");
            assert!(2 * granted * limit.max(SECOND) >= 3600 * SECOND, "{limit:?}: {granted}");
        }
    }

    #[test]
    fn a_pause_is_honoured_up_to_an_hour_and_then_forgotten() {
        // [TSP-11]
        let start = Instant::now();
        for (asked, wait) in [(0, 1), (90, 90), (u64::MAX, 3600)] {
            let mut pace = Pace::default();
            pace.slow_down(start, Duration::from_secs(asked), start);
            // A request of the same burst neither shortens the pause nor widens the gap.
            pace.slow_down(start, Duration::ZERO, start);
            assert_eq!(pace.wait(start), wait * SECOND);
            let later = start + wait * SECOND + RECOVERY;
            pace.start(later);
            assert_eq!(pace.wait(later), Duration::ZERO);
            pace.gap = 20 * SECOND;
            assert_eq!(pace.wait(later + SECOND), 19 * SECOND);
        }
    }
}

//! A clock for decisions that cannot be undone. It follows a forward jump of the wall clock only
//! after the new time has lasted.

use std::time::{Duration, Instant};

use crate::clock::micros;

/// Wall time that advances no faster than the monotonic clock, until the wall clock has run
/// steadily for a while.
#[derive(Debug)]
pub struct SteadyClock {
    /// Microseconds since 1970.
    time: u64,
    last: ClockReading,
    /// When the wall clock last jumped, or the node started.
    steady_since: Instant,
}

/// Both clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// Microseconds since 1970.
    pub wall: u64,
    pub monotonic: Instant,
}

impl SteadyClock {
    /// Starts at `time`, which is known to have passed.
    pub const fn new(time: u64, now: ClockReading) -> Self {
        Self { time, last: now, steady_since: now.monotonic }
    }

    /// Returns the latest time that is known to have passed, even if the wall clock is now behind it.
    pub const fn passed(&self) -> u64 {
        self.time
    }

    /// Returns the time, which is never ahead of the wall clock. It catches up once that has been
    /// steady for `wait`.
    pub fn advance(&mut self, now: ClockReading, wait: Duration) -> u64 {
        self.advance_if(now, wait, true)
    }

    /// Like [`Self::advance`], but follows only the monotonic clock unless `may_catch_up`.
    pub fn advance_if(&mut self, now: ClockReading, wait: Duration, may_catch_up: bool) -> u64 {
        let elapsed = micros(now.monotonic - self.last.monotonic);
        if now.wall.abs_diff(self.last.wall.saturating_add(elapsed)) > JUMP {
            self.steady_since = now.monotonic;
        }
        self.last = now;
        self.time = match may_catch_up && now.monotonic - self.steady_since >= wait {
            true => now.wall,
            false => self.time.saturating_add(elapsed),
        };
        self.time.min(now.wall)
    }
}

/// Microseconds. A smaller difference may be a pause between reading one clock and the other.
const JUMP: u64 = 10_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_counts_only_after_it_has_lasted() {
        // [RET-6]
        const MINUTE: u64 = 60_000_000;
        let start = Instant::now();
        let at = |minutes: u64, wall: u64| ClockReading {
            wall: wall * MINUTE,
            monotonic: start + Duration::from_secs(minutes * 60),
        };
        let mut clock = SteadyClock::new(900 * MINUTE, at(0, 1_000));
        // Minutes since the start, the wall clock, and the time for retention.
        for (minutes, wall, time) in [
            (1, 1_001, 901),
            (60, 1_060, 1_060),
            // Ahead for a while, then corrected.
            (61, 9_061, 1_061),
            (120, 9_120, 1_120),
            (121, 1_121, 1_121),
            // Ahead for good, in two steps.
            (130, 5_130, 1_130),
            (180, 7_180, 1_180),
            (239, 7_239, 1_239),
            (240, 7_240, 7_240),
            // Set back.
            (241, 5, 5),
        ] {
            let advanced = clock.advance(at(minutes, wall), Duration::from_secs(3_600));
            assert_eq!(advanced, time * MINUTE, "after {minutes} minutes");
        }
    }
}

//! The wall clock, and conversions of its unit.

#[cfg(not(target_arch = "wasm32"))]
pub use std::time::Instant;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cmtp_spec::{SECOND, limits};
#[cfg(target_arch = "wasm32")]
pub use web_time::Instant;

/// Returns the time. Unlike `SystemTime::now`, this also works in a browser.
#[cfg(not(target_arch = "wasm32"))]
pub fn system_time() -> SystemTime {
    SystemTime::now()
}

/// Returns the time of the browser's clock.
#[cfg(target_arch = "wasm32")]
pub fn system_time() -> SystemTime {
    web_time::web::SystemTimeExt::to_std(web_time::SystemTime::now())
}

/// Returns microseconds since 1970-01-01 00:00 UTC, the unit of `cmtp-spec/spec/01-conventions.md`.
pub fn now() -> u64 {
    Micros::since_1970(system_time()).0
}

/// Returns seconds since 1970.
pub fn now_seconds() -> u64 {
    Micros(now()).seconds()
}

/// [JRN-8] Returns whether a time of the journal is so far ahead of the clock that one of them is wrong.
pub fn is_in_future(time: u64) -> bool {
    time > now().saturating_add(limits::CLOCK_SKEW_MAX * SECOND)
}

/// Converts `span` to microseconds, saturating at `u64::MAX`.
pub fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// A span, or a time since 1970, in microseconds. Conversions to it saturate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Micros(pub u64);

impl Micros {
    /// Converts whole seconds.
    pub const fn from_seconds(seconds: u64) -> Self {
        Self(seconds.saturating_mul(SECOND))
    }

    /// Converts a time of the system's clock. One before 1970 becomes zero.
    pub fn since_1970(time: SystemTime) -> Self {
        Self(micros(time.duration_since(UNIX_EPOCH).unwrap_or_default()))
    }

    /// Returns the seconds, rounded down.
    pub const fn seconds(self) -> u64 {
        self.0 / SECOND
    }

    /// Returns the seconds, rounded up.
    pub const fn seconds_rounded_up(self) -> u64 {
        self.0.div_ceil(SECOND)
    }

    /// Returns the span from `earlier` to this time, or zero if `earlier` is later.
    pub const fn since(self, earlier: u64) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier))
    }

    /// Returns the span until the wall clock reaches this time, or zero if it has.
    pub fn time_left(self) -> Duration {
        self.since(now())
    }

    /// Returns this time on the system's clock.
    ///
    /// # Panics
    /// If the system can't represent it. Unix represents every value.
    pub fn system_time(self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_round_as_named() {
        let last = u64::MAX / SECOND;
        for (micros, down, up) in
            [(0, 0, 0), (1, 0, 1), (999_999, 0, 1), (1_000_000, 1, 1), (u64::MAX, last, last + 1)]
        {
            assert_eq!((Micros(micros).seconds(), Micros(micros).seconds_rounded_up()), (down, up));
        }
    }

    #[test]
    fn conversions_saturate() {
        assert_eq!(Micros::from_seconds(2), Micros(2_000_000));
        assert_eq!(Micros::from_seconds(u64::MAX / SECOND + 1), Micros(u64::MAX));
        assert_eq!(Micros(5).since(3), Duration::from_micros(2));
        assert_eq!(Micros(3).since(5), Duration::ZERO);
        assert_eq!(Micros(1).time_left(), Duration::ZERO);
        assert_eq!(Micros::since_1970(UNIX_EPOCH - Duration::from_secs(1)), Micros(0));
        for time in [0, 1_700_000_000_000_001, u64::MAX].map(Micros) {
            assert_eq!(Micros::since_1970(time.system_time()), time);
        }
    }
}

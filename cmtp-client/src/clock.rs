//! The wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns microseconds since 1970-01-01 00:00 UTC, the unit of `cmtp-spec/spec/01-conventions.md`.
pub(crate) fn now() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Converts `span` to microseconds, saturating at `u64::MAX`.
pub(crate) fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

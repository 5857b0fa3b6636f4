//! The wall clock, read in one place, and waiting for no longer than until a time.

pub(crate) mod steady;

use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::poll;
use jiff::Timestamp;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// Microseconds since 1970-01-01 00:00 UTC, as `cmtp-spec/spec/01-conventions.md` counts time.
pub(crate) fn now() -> u64 {
    micros(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// A duration in microseconds, saturating.
pub(crate) fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// A time on the calendar; `None` where that ends before.
pub(crate) fn on_calendar(micros: u64) -> Option<Timestamp> {
    Timestamp::from_microsecond(i64::try_from(micros).ok()?).ok()
}

/// A time in RFC 3339, UTC; `None` where the calendar ends before.
pub(crate) fn text_of(micros: u64) -> Option<String> {
    on_calendar(micros).map(|time| time.to_string())
}

/// What `future` comes to until `ends`. Most often that is there already: then no clock is read, and no timer made.
pub(crate) async fn in_time<F: Future>(
    ends: impl FnOnce() -> Instant,
    future: F,
) -> Result<F::Output, Elapsed> {
    let mut future = pin!(future);
    match poll!(&mut future) {
        Poll::Ready(output) => Ok(output),
        Poll::Pending => Box::pin(timeout_at(ends(), future)).await,
    }
}

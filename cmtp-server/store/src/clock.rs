//! The wall clock, time conversions and deadlines.

pub mod steady;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;
use std::task::Poll;
use std::time::Duration;

pub use cmtp_base::clock::Micros;
pub use cmtp_base::clock::is_in_future;
pub use cmtp_base::clock::micros;
pub use cmtp_base::clock::now;
pub use cmtp_base::clock::now_seconds;
use futures::{pending, poll};
use jiff::Timestamp;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

/// Returns microseconds since the first call, on a clock that is never set back.
pub fn monotonic() -> u64 {
    static START: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    micros(START.elapsed())
}

/// Converts microseconds since 1970 to a timestamp, or `None` if out of range.
pub fn on_calendar(micros: u64) -> Option<Timestamp> {
    Timestamp::from_microsecond(i64::try_from(micros).ok()?).ok()
}

/// Formats microseconds since 1970 as RFC 3339 in UTC, or returns `None` if out of range.
pub fn text_of(micros: u64) -> Option<String> {
    on_calendar(micros).map(|time| time.to_string())
}

/// Awaits the future that `make` returns, until the deadline that `ends` returns.
///
/// Most futures are ready at once. In that case no clock is read and no timer is created.
pub async fn in_time<F: Future>(
    ends: impl FnOnce() -> Instant,
    make: impl FnOnce() -> F,
) -> Result<F::Output, Elapsed> {
    // A future that is an argument would be stored twice: as the argument, and pinned.
    let mut future = pin!(make());
    if let Poll::Ready(output) = poll!(&mut future) {
        return Ok(output);
    }
    // The future has the waker now. Another poll would cost time, and end a yield before other futures have run.
    let once_woken = async move {
        pending!();
        future.await
    };
    Box::pin(timeout_at(ends(), once_woken)).await
}

/// Waits until the wall clock reaches `time`, even if it jumps there.
///
/// Timers use the monotonic clock, so this reads the wall clock every few seconds, and on every
/// poll: a stream that wakes up to send an event must not get ahead of the timer.
pub async fn sleep_until(time: u64) {
    let left = || time.checked_sub(now()).filter(|left| *left > 0);
    let timer = async {
        while let Some(left) = left() {
            tokio::time::sleep(Duration::from_micros(left).min(Duration::from_secs(5))).await;
        }
    };
    let mut timer = pin!(timer);
    poll_fn(|cx| if left().is_some() { timer.as_mut().poll(cx) } else { Poll::Ready(()) }).await;
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    #[test]
    fn a_deadline_holds_one_copy_of_its_future() {
        const STATE: usize = 4096;
        let large = || async {
            let state = [0_u8; STATE];
            tokio::task::yield_now().await;
            black_box(&state);
        };
        let size = size_of_val(&in_time(Instant::now, large));
        assert!((STATE..2 * STATE).contains(&size), "{size}");
    }
}

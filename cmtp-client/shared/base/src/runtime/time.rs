//! Timers in a browser.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use gloo_timers::future::TimeoutFuture;
use send_wrapper::SendWrapper;
use web_time::Instant;

/// Waits for `span`.
pub fn sleep(span: Duration) -> Sleep {
    sleep_until(Instant::now() + span.min(FOREVER))
}

/// Waits until `deadline`.
pub const fn sleep_until(deadline: Instant) -> Sleep {
    Sleep { deadline, timer: None }
}

/// Runs `future` for at most `span`.
pub fn timeout<F: Future>(
    span: Duration,
    future: F,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    timeout_at(sleep(span).deadline, future)
}

/// Runs `future` until `deadline` at the latest.
///
/// # Errors
/// [`Elapsed`].
pub async fn timeout_at<F: Future>(deadline: Instant, future: F) -> Result<F::Output, Elapsed> {
    match select(pin!(future), sleep_until(deadline)).await {
        Either::Left((output, _)) => Ok(output),
        Either::Right(_) => Err(Elapsed),
    }
}

/// A future that completes at a deadline.
///
/// The clock decides, and JavaScript's timer only wakes the task. A hidden tab delays its timers by up to a minute,
/// so any other event, such as a packet, also completes a sleep that is due.
#[derive(Debug)]
pub struct Sleep {
    deadline: Instant,
    /// JavaScript's timer, and the deadline for which it was set.
    timer: Option<(SendWrapper<TimeoutFuture>, Instant)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.deadline;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Poll::Ready(());
            }
            // QUIC postpones its deadline with most packets. An earlier timer can stay.
            self.timer.take_if(|(_, set_for)| *set_for > deadline);
            let (timer, _) = self.timer.get_or_insert_with(|| {
                let millis = left.as_nanos().div_ceil(1_000_000).min(MILLIS_MAX) as u32;
                (SendWrapper::new(TimeoutFuture::new(millis)), deadline)
            });
            ready!(timer.poll_unpin(context));
            self.timer = None;
        }
    }
}

impl quinn::AsyncTimer for Sleep {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline;
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self, context)
    }
}

/// A deadline has passed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

/// `setTimeout` takes a longer delay for none.
const MILLIS_MAX: u128 = i32::MAX as u128;
/// Thirty years, as in Tokio. A longer span could overflow an [`Instant`].
const FOREVER: Duration = Duration::from_secs(30 * 365 * 86_400);

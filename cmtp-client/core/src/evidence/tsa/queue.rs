//! The queue of the requests to one timestamp authority.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_pki::Timestamp;
use tokio::time::{Instant, sleep, timeout_at};

use crate::evidence::tsa::pace::Pace;
use crate::evidence::tsa::{Failure, Tsa, TsaError};

/// A queue that keeps the requests to an authority within its rate limit.
///
/// It keeps a minimum gap between the starts of two requests. After a 429 or a 503, it pauses as
/// `Retry-After` says, and widens the gap for some minutes.
#[derive(Debug)]
pub struct TsaQueue {
    tsa: Tsa,
    pace: Mutex<Pace>,
    /// The normal requests. Tokio's locks are granted in order.
    line: tokio::sync::Mutex<()>,
    /// The urgent requests, and the first normal one.
    front: tokio::sync::Mutex<()>,
}

/// The place of a request in a [`TsaQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TsaPriority {
    /// After all waiting requests.
    Normal,
    /// Before all normal requests but the first, so that those still advance.
    Urgent,
}

impl TsaQueue {
    /// Creates a queue without a minimum gap.
    pub fn new(tsa: Tsa) -> Self {
        Self { tsa, pace: Mutex::default(), line: Default::default(), front: Default::default() }
    }

    /// Returns the authority.
    pub const fn tsa(&self) -> &Tsa {
        &self.tsa
    }

    /// Sets the minimum time between two requests.
    pub fn set_gap(&self, gap: Duration) {
        self.pace().gap = gap;
    }

    /// Requests a timestamp like [`Tsa::stamp`], and repeats that twice if the authority asks for a pause.
    ///
    /// # Errors
    /// [`TsaError::Busy`] if the request cannot start by `deadline`. See [`TsaError`] for the others.
    pub async fn stamp(
        &self,
        imprint: Digest,
        priority: TsaPriority,
        deadline: Instant,
    ) -> Result<(Vec<u8>, Timestamp), TsaError> {
        let mut attempts = 0;
        loop {
            let turn = timeout_at(deadline, self.take_turn(priority, deadline)).await;
            let started = turn.ok().flatten().ok_or_else(|| self.busy())?;
            let Failure { error, limit } = match self.tsa.request(imprint).await {
                Ok(stamped) => return Ok(stamped),
                Err(failure) => failure,
            };
            let Some(limit) = limit else { return Err(error) };
            // [TSP-11] After a 429 or a 503, a sender MUST slow down.
            self.pace().slow_down(started.into_std(), limit.wait, Instant::now().into_std());
            attempts += 1;
            if !limit.is_temporary || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
        }
    }

    /// Waits until a request may start, and returns that time. Returns `None` as soon as it is after `deadline`.
    async fn take_turn(&self, priority: TsaPriority, deadline: Instant) -> Option<Instant> {
        self.wait_within(deadline)?;
        let _first_in_line = match priority {
            TsaPriority::Normal => Some(self.line.lock().await),
            TsaPriority::Urgent => None,
        };
        let _next = self.front.lock().await;
        // A request in flight may be rejected meanwhile.
        while let wait = self.wait_within(deadline)?
            && !wait.is_zero()
        {
            sleep(wait).await;
        }
        let now = Instant::now();
        self.pace().start(now.into_std());
        Some(now)
    }

    fn wait_within(&self, deadline: Instant) -> Option<Duration> {
        let now = Instant::now();
        Some(self.pace().wait(now.into_std())).filter(|wait| *wait <= deadline - now)
    }

    fn busy(&self) -> TsaError {
        let wait = self.pace().wait(Instant::now().into_std());
        TsaError::Busy { url: self.tsa.to_string(), wait }
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const ATTEMPTS_MAX: u32 = 3;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::future::join_all;

    use super::TsaPriority::{Normal, Urgent};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_urgent_request_waits_for_one_other_and_none_beyond_its_deadline() {
        // [TSP-11]
        let queue = TsaQueue::new("http://127.0.0.1:9".parse().unwrap());
        queue.set_gap(Duration::from_secs(10));
        let start = Instant::now();
        let deadline = start + Duration::from_secs(45);
        let turns = [Normal, Normal, Normal, Normal, Normal, Urgent]
            .map(|priority| queue.take_turn(priority, deadline));
        let turns = join_all(turns).await.into_iter();
        let seconds: Vec<_> = turns.map(|it| Some((it? - start).as_secs())).collect();
        assert_eq!(seconds, [Some(0), Some(10), Some(30), Some(40), None, Some(20)]);
    }
}

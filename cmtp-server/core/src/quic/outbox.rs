//! Tracking of sent responses until the client has read them: `cmtp-spec/spec/15-limits.md`.

use std::time::{Duration, Instant};

use futures::FutureExt;
use parking_lot::Mutex;
use quinn::SendStream;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::pipeline::outlet::reset_on_timeout;

/// A connection's finished responses that may still be undelivered, and so occupy QUIC's buffers.
///
/// No task waits for each response. They are swept periodically, and whenever their number has
/// doubled since the last sweep.
#[derive(Debug, Default)]
pub(crate) struct Outbox(Mutex<OutboxState>);

#[derive(Debug, Default)]
struct OutboxState {
    responses: Vec<SentResponse>,
    /// Number of responses left after the last sweep.
    left: usize,
    /// Number of exchanges in progress.
    expected: usize,
}

#[derive(Debug)]
struct SentResponse {
    stream: SendStream,
    at: Instant,
    /// Keeps the exchange open until delivery, so that a draining node waits for that.
    _exchange: TaskTrackerToken,
}

/// Counts of the responses that a sweep removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deliveries {
    pub(crate) delivered: u64,
    /// Responses that were stopped, timed out, or lost with the connection.
    pub(crate) lost: u64,
}

impl Outbox {
    /// Adds a finished stream, and sweeps if there are many.
    pub(crate) fn put(
        &self,
        stream: SendStream,
        exchange: TaskTrackerToken,
        answer_timeout: Duration,
    ) -> Deliveries {
        let at = Instant::now();
        let mut state = self.0.lock();
        state.expected = state.expected.saturating_sub(1);
        state.responses.push(SentResponse { stream, at, _exchange: exchange });
        if state.responses.len() < SWEEP_MIN.max(2 * state.left) {
            return Deliveries::default();
        }
        // The newest are still in transit, and polling those costs more than polling finished ones.
        state.sweep(at, answer_timeout, SWEEP_MIN / 2)
    }

    /// Sweeps all responses. Also returns whether any exchange or response is still pending.
    pub(crate) fn sweep(&self, answer_timeout: Duration) -> (Deliveries, bool) {
        let mut state = self.0.lock();
        let deliveries = state.sweep(Instant::now(), answer_timeout, 0);
        (deliveries, state.expected > 0 || !state.responses.is_empty())
    }

    /// Records the start of an exchange.
    pub(crate) fn begin(&self) {
        self.0.lock().expected += 1;
    }

    /// Records that an exchange ended without a response.
    pub(crate) fn end(&self) {
        let mut state = self.0.lock();
        state.expected = state.expected.saturating_sub(1);
    }
}

impl OutboxState {
    /// Removes delivered and lost responses, ignoring the `skip_newest` most recent ones.
    fn sweep(&mut self, now: Instant, answer_timeout: Duration, skip_newest: usize) -> Deliveries {
        let mut older = 0..self.responses.len().saturating_sub(skip_newest);
        let mut deliveries = Deliveries::default();
        self.responses.retain_mut(|SentResponse { stream, at, .. }| {
            if older.next().is_none() {
                return true;
            }
            match stream.stopped().now_or_never() {
                Some(Ok(None)) => deliveries.delivered += 1,
                Some(Ok(Some(_)) | Err(_)) => deliveries.lost += 1,
                None if now.duration_since(*at) < answer_timeout => return true,
                None => {
                    reset_on_timeout(stream);
                    deliveries.lost += 1;
                }
            }
            false
        });
        self.left = self.responses.len();
        deliveries
    }
}

/// Minimum number of responses that triggers a sweep: about as many as a busy client has in
/// transit.
const SWEEP_MIN: usize = 128;

//! Answers on their way out, to a client that may not take them. `cmtp-spec/spec/15-limits.md`.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use quinn::SendStream;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::pipeline::outlet::reset_on_timeout;

/// Finished answers of a connection that its client may not have all of yet: until then QUIC keeps the rest in memory.
///
/// Nobody waits for each: they are looked through when there are twice as many as were left the last time, and at times.
#[derive(Debug, Default)]
pub(crate) struct Outbox(Mutex<OutboxState>);

#[derive(Debug, Default)]
struct OutboxState {
    responses: Vec<SentResponse>,
    /// So many were left when they were last looked through.
    left: usize,
    /// Exchanges that go on.
    expected: usize,
}

#[derive(Debug)]
struct SentResponse {
    stream: SendStream,
    at: Instant,
    /// An exchange is over when the client has the answer: a node that drains waits for that, not for having sent it.
    _exchange: TaskTrackerToken,
}

/// How many answers came to an end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Deliveries {
    pub(crate) delivered: u64,
    /// Not taken: stopped, too slow, or the connection is over.
    pub(crate) lost: u64,
}

impl Outbox {
    /// Takes a finished stream, and looks through the others where there are many.
    pub(crate) fn put(
        &self,
        stream: SendStream,
        exchange: TaskTrackerToken,
        answer_timeout: Duration,
    ) -> Deliveries {
        let at = Instant::now();
        let mut state = self.state();
        state.expected = state.expected.saturating_sub(1);
        state.responses.push(SentResponse { stream, at, _exchange: exchange });
        if state.responses.len() < SWEEP_MIN.max(2 * state.left) {
            return Deliveries::default();
        }
        // The newest are on their way, and to ask for one that is costs more than for one that is over.
        state.sweep(at, answer_timeout, SWEEP_MIN / 2)
    }

    /// Looks through all; whether more may come is given back, too.
    pub(crate) fn sweep(&self, answer_timeout: Duration) -> (Deliveries, bool) {
        let mut state = self.state();
        let deliveries = state.sweep(Instant::now(), answer_timeout, 0);
        (deliveries, state.expected > 0 || !state.responses.is_empty())
    }

    /// An exchange began.
    pub(crate) fn begin(&self) {
        self.state().expected += 1;
    }

    /// It ended without an answer.
    pub(crate) fn end(&self) {
        let mut state = self.state();
        state.expected = state.expected.saturating_sub(1);
    }

    fn state(&self) -> MutexGuard<'_, OutboxState> {
        // Each answer is looked at by itself.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl OutboxState {
    /// Looks at all but so many of the newest.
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

/// So many answers are left alone: about as many as are on their way to a busy client.
const SWEEP_MIN: usize = 128;

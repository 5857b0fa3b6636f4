//! Retry policy. See `cmtp-spec/spec/08-statuses.md` and `cmtp-spec/spec/09-quic.md`.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use cmtp_spec::Retry;

use crate::message::answer::Answer;
use crate::message::error::CallError;

/// Exponential backoff between the attempts of one request.
#[derive(Debug)]
pub(crate) struct Pause {
    backoff: ExponentialBackoff,
    hurried: bool,
}

impl Pause {
    pub(crate) fn new() -> Self {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(FIRST_PAUSE)
            .with_max_delay(LONGEST_PAUSE)
            .with_jitter()
            .without_max_times();
        Self { backoff: backoff.build(), hurried: false }
    }

    pub(crate) fn next(&mut self) -> Option<Duration> {
        self.backoff.next()
    }

    /// Returns the delay before a retry, or `None` if the response is final.
    pub(crate) fn after_answer(&mut self, answer: &Answer) -> Option<Duration> {
        match answer.retry() {
            Retry::Never | Retry::New => None,
            Retry::Same => self.next(),
            Retry::Later => {
                let asked = Duration::from_secs(answer.retry_after().unwrap_or_default());
                Some(self.next()?.max(asked))
            }
        }
    }

    /// Returns the delay before a retry, or `None` if the error is final.
    pub(crate) fn after_error(&mut self, error: &CallError) -> Option<Duration> {
        if !error.is_retryable() {
            return None;
        }
        // [QUI-22] The request can safely be resent on another connection. Only the first such
        // retry is immediate.
        let at_once = matches!(error, CallError::GoingAway | CallError::NotSent(_));
        if at_once && !std::mem::replace(&mut self.hurried, true) {
            return Some(Duration::ZERO);
        }
        self.next()
    }
}

/// About one round trip on most networks. A restarting service is back soon, and an early retry
/// costs little.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// Maximum backoff, which bounds the delay after a node is back. Jitter can double it.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

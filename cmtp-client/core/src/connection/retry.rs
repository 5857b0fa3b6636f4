//! Retry policy. See `cmtp-spec/spec/08-statuses.md` and `cmtp-spec/spec/09-quic.md`.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use cmtp_spec::Retry;

use crate::message::error::CallError;
use crate::message::response::Answer;

/// Exponential backoff between the attempts of one request.
#[derive(Debug)]
pub struct RetryBackoff {
    backoff: ExponentialBackoff,
    retried_immediately: bool,
}

impl Default for RetryBackoff {
    fn default() -> Self {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(MIN_DELAY)
            .with_max_delay(MAX_DELAY)
            .with_jitter()
            .without_max_times();
        Self { backoff: backoff.build(), retried_immediately: false }
    }
}

impl RetryBackoff {
    pub(crate) fn next(&mut self) -> Option<Duration> {
        self.backoff.next()
    }

    /// Returns the delay before a retry, or `None` if the response is final.
    pub(crate) fn after_response(&mut self, response: &Answer) -> Option<Duration> {
        match response.retry() {
            Retry::Never | Retry::New => None,
            Retry::Same => self.next(),
            Retry::Later => {
                let requested = Duration::from_secs(response.retry_after().unwrap_or_default());
                Some(self.next()?.max(requested))
            }
        }
    }

    /// Returns the delay before a retry, or `None` if the error is final.
    pub fn after_error(&mut self, error: &CallError) -> Option<Duration> {
        if !error.is_retryable() {
            return None;
        }
        // [QUI-22] The request can safely be resent on another connection. Only the first such
        // retry is immediate.
        let immediate = matches!(error, CallError::GoingAway | CallError::NotSent(_));
        if immediate && !std::mem::replace(&mut self.retried_immediately, true) {
            return Some(Duration::ZERO);
        }
        self.next()
    }
}

/// About one round trip on most networks. A restarting service is back soon, and an early retry
/// costs little.
const MIN_DELAY: Duration = Duration::from_millis(50);
/// Maximum backoff, which bounds the delay after a node is back. Jitter can double it.
const MAX_DELAY: Duration = Duration::from_secs(1);

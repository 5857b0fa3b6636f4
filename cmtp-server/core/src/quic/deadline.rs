//! Read deadlines for a request: `cmtp-spec/spec/15-limits.md`.
//!
//! The caller passes in the time, so tests need no clock.

use std::time::Duration;

use cmtp_spec::SECOND;
use cmtp_spec::limits::SEGMENT_BYTES_MAX;
use tokio::time::Instant;

use crate::limits::Limits;

/// The time by which more of a request must arrive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadDeadline {
    timeout: Instant,
    /// The time at which the body falls below the minimum rate, unless more arrives.
    rate: Option<Instant>,
    /// Bytes of the body since `timeout` was set, or `None` before the body.
    progress: Option<u64>,
}

impl ReadDeadline {
    /// Creates the deadline for a request stream that was opened at `now`.
    pub(crate) fn new(now: Instant, limits: &Limits) -> Self {
        Self { timeout: now + limits.header_timeout, rate: None, progress: None }
    }

    /// Starts the body's deadline, once the origin's LAYER frame is complete.
    pub(crate) fn head_received(&mut self, now: Instant, limits: &Limits) {
        self.timeout = now + limits.body_timeout;
        self.progress = Some(0);
        if limits.body_rate_min > 0 {
            self.rate = Some(now + limits.body_rate_grace);
        }
    }

    /// Credits `bytes` received after the LAYER frame.
    pub(crate) fn received(
        &mut self,
        bytes: usize,
        now: impl FnOnce() -> Instant,
        limits: &Limits,
    ) {
        if let Some(progress) = &mut self.progress {
            *progress += bytes as u64;
            if *progress >= SEGMENT_BYTES_MAX {
                *progress = 0;
                self.timeout = now() + limits.body_timeout;
            }
        }
        if let Some(rate) = &mut self.rate {
            let micros = bytes as u64 * SECOND / limits.body_rate_min.max(1);
            *rate += Duration::from_micros(micros);
        }
    }

    /// Credits time during which the node did not read, which is not the peer's fault.
    pub(crate) fn paused(&mut self, time: Duration) {
        if let Some(rate) = &mut self.rate {
            *rate += time;
        }
    }

    /// [LIM-3] Returns when the stream violates `header-timeout`, `body-timeout` or
    /// `body-rate-min`.
    pub(crate) fn expires_at(&self, body_is_open: bool) -> Instant {
        match self.rate {
            Some(rate) if body_is_open => self.timeout.min(rate),
            _ => self.timeout,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_must_keep_its_rate_after_a_grace() {
        let limits = Limits { body_rate_min: 1000, ..Limits::default() };
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut deadline = ReadDeadline::new(start, &limits);
        assert_eq!(deadline.expires_at(false), after(10));
        deadline.head_received(after(1), &limits);
        assert_eq!(deadline.expires_at(true), after(6));
        deadline.received(3000, || after(2), &limits);
        assert_eq!(deadline.expires_at(true), after(9));
        deadline.paused(Duration::from_secs(2));
        assert_eq!(deadline.expires_at(true), after(11));
        // Once the body is closed, only the end of the stream is awaited.
        assert_eq!(deadline.expires_at(false), after(61));
        deadline.received(1_000_000, || after(50), &limits);
        assert_eq!(deadline.expires_at(true), after(110));
    }
}

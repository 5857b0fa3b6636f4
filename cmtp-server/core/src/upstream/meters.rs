//! The metrics that calls to HTTP and NATS services share.

use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

/// The outcomes and durations of the calls to one upstream. Clones share the counters.
#[derive(Clone)]
pub struct CallMeters {
    /// One for each of [`STATUSES`].
    requests: [Counter; STATUSES.len()],
    seconds: Histogram,
}

/// A call in flight. It counts as cancelled if it is dropped before its end.
pub(crate) struct MeteredCall<'a> {
    meters: Option<&'a CallMeters>,
    started: Instant,
}

impl CallMeters {
    /// `counter` returns the series for a value of the label `status`.
    pub fn new(counter: impl FnMut(&'static str) -> Counter, seconds: Histogram) -> Self {
        Self { requests: STATUSES.map(counter), seconds }
    }

    pub fn responded(&self, status: u16, took: Duration) {
        self.requests[usize::from(status / 100).clamp(2, 5) - 2].inc();
        self.seconds.observe(took.as_secs_f64());
    }

    pub fn failed(&self) {
        self.requests[4].inc();
    }

    pub fn cancelled(&self) {
        self.requests[5].inc();
    }

    pub(crate) fn start(&self) -> MeteredCall<'_> {
        MeteredCall { meters: Some(self), started: Instant::now() }
    }
}

impl MeteredCall<'_> {
    /// Counts the call by the `status` of its reply, or as failed if it got none.
    pub(crate) fn end(mut self, status: Option<u16>) {
        let Some(meters) = self.meters.take() else { return };
        match status {
            Some(status) => meters.responded(status, self.started.elapsed()),
            None => meters.failed(),
        }
    }
}

impl Drop for MeteredCall<'_> {
    fn drop(&mut self) {
        if let Some(meters) = self.meters {
            meters.cancelled();
        }
    }
}

const STATUSES: [&str; 6] = ["2xx", "3xx", "4xx", "5xx", "failed", "cancelled"];

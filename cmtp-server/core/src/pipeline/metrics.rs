//! Request metrics, and their encoding in the Prometheus text format (OpenMetrics 1.0).

use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cmtp_spec::{Opcode, Status};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

use crate::access::token::TokenError;
use crate::pipeline::unauthenticated::refusals::Reason;
use crate::transport::Transport;

/// Metrics of requests and connections. Clones share their counters.
#[derive(Clone, Debug)]
pub struct RequestMetrics {
    requests: Family<RequestLabels, Counter>,
    /// A cache of the `requests` counters by opcode and status class, which avoids a hash and a
    /// lock.
    counters: Arc<[[OnceLock<Counter>; CLASSES.len()]]>,
    seconds: Histogram,
    refusals: Family<RejectionLabels, Counter>,
    pub(crate) connections: Gauge,
    tunnels: Gauge,
    duplex_calls: Gauge,
}

/// Counts as an open duplex call until it is dropped.
pub(crate) struct OpenCall(Gauge);

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Targets and callers are not labels, because peers must not control the cardinality.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    opcode: &'static str,
    status: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RejectionLabels {
    reason: String,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let refusals = Family::default();
        for reason in ATTACKS {
            let _none_yet = refusals.get_or_create(&RejectionLabels { reason: reason.to_string() });
        }
        Self {
            requests: Family::default(),
            counters: (0..=Opcode::ALL.len()).map(|_| Default::default()).collect(),
            // From 50 µs, an echo, to 26 s, the service deadline.
            seconds: Histogram::new(exponential_buckets(50e-6, 2.0, 20)),
            refusals,
            connections: Gauge::default(),
            tunnels: Gauge::default(),
            duplex_calls: Gauge::default(),
        }
    }
}

impl RequestMetrics {
    pub(crate) fn open_duplex_call(&self) -> OpenCall {
        self.duplex_calls.inc();
        OpenCall(self.duplex_calls.clone())
    }

    /// Adds `change` to the number of open connections.
    pub(crate) fn count_connections(&self, transport: Transport, change: i64) {
        self.connections.inc_by(change);
        if transport == Transport::Tunnel {
            self.tunnels.inc_by(change);
        }
    }

    /// Records one response.
    pub(crate) fn record_response(&self, opcode: Opcode, status: Status, took: Duration) {
        // Count by class, because a service may reply with any status.
        let class = usize::from(status.0 / 100).min(CLASSES.len() - 1);
        let row = Opcode::ALL.iter().position(|it| *it == opcode).unwrap_or(Opcode::ALL.len());
        let labels =
            || RequestLabels { opcode: opcode.name().unwrap_or("none"), status: CLASSES[class] };
        self.counters[row][class]
            .get_or_init(|| self.requests.get_or_create_owned(&labels()))
            .inc();
        self.seconds.observe(took.as_secs_f64());
    }

    /// Returns the number of responses so far.
    pub fn responses(&self) -> u64 {
        self.counters.iter().flatten().filter_map(OnceLock::get).map(Counter::get).sum()
    }

    /// Records `count` rejections without an accepted token.
    pub fn record_rejections(&self, reason: String, count: u64) {
        self.refusals.get_or_create(&RejectionLabels { reason }).inc_by(count);
    }

    /// Registers the metrics, with `in_flight` as the current number of requests in progress.
    pub fn register(&self, registry: &mut Registry, in_flight: usize) {
        let help = "Open WebSockets, full-duplex gRPC calls and streamed uploads";
        registry.register("duplex_calls", help, self.duplex_calls.clone());
        let Self { requests, seconds, refusals, connections, .. } = self.clone();
        registry.register("requests", "Requests that received a response", requests);
        let help = "Time from reading a request to sending its response";
        registry.register_with_unit("request", help, Unit::Seconds, seconds);
        let gauge: Gauge = Gauge::default();
        gauge.set(i64::try_from(in_flight).unwrap_or(i64::MAX));
        registry.register("requests_in_flight", "Requests in progress", gauge);
        registry.register("connections", "Open QUIC connections", connections);
        registry.register("tunnels", "Open QUIC connections in tunnels", self.tunnels.clone());
        registry.register("refusals", "Rejections before a token was accepted", refusals);
    }
}

/// Encodes the metrics that `register` adds, and the build info, as OpenMetrics text.
pub fn text(register: impl FnOnce(&mut Registry)) -> String {
    let mut registry = Registry::with_prefix("cmtpd");
    register(&mut registry);
    let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
    registry.register("build", "Version of the running node", version);
    let mut text = String::new();
    // Writing to a string does not fail.
    if encode(&mut text, &registry).is_err() {
        let _nothing = writeln!(text, "# EOF");
    }
    text
}

/// Converts OpenMetrics to the older text format 0.0.4.
///
/// That format names a counter like its samples, and has no info type, unit or end marker.
pub fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut help = None;
    for line in text.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("HELP"), Some(_name), Some(text)) => help = Some(text),
            (Some("#"), Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    _ => ("", kind),
                };
                let help = help.take().unwrap_or_default();
                // Writing to a string does not fail.
                let _written =
                    writeln!(plain, "# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}");
            }
            (Some("#"), ..) => {}
            _ => {
                plain.push_str(line);
                plain.push('\n');
            }
        }
    }
    plain
}

/// Reasons that are exported from 0, because Prometheus sees no increase in a new series.
const ATTACKS: [Reason; 4] =
    [Reason::Token(TokenError::Signature), Reason::Proof, Reason::Exhausted, Reason::BadAddress];

/// Status classes, indexed by the first digit.
const CLASSES: [&str; 10] = ["0xx", "1xx", "2xx", "3xx", "4xx", "5xx", "6xx", "7xx", "8xx", "9xx"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_older_format_names_a_counter_like_its_samples() {
        let metrics = RequestMetrics::default();
        metrics.record_response(Opcode::S, Status::OK, Duration::from_millis(1));
        let text = plain(&super::text(|registry| metrics.register(registry, 0)));
        for lines in [
            "# TYPE cmtpd_requests_total counter\ncmtpd_requests_total{",
            "# TYPE cmtpd_build_info gauge\ncmtpd_build_info{version=",
            "# TYPE cmtpd_request_seconds histogram\ncmtpd_request_seconds_sum ",
            "# TYPE cmtpd_connections gauge\ncmtpd_connections 0\n",
        ] {
            assert!(text.contains(lines), "{lines}: {text}");
        }
        assert!(!text.contains("# UNIT") && !text.contains("# EOF"));
    }
}

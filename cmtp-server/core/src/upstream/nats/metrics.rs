//! Metrics for NATS and the audit stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::upstream::nats::troubles::{TroubleKind, Troubles};

/// Metrics for NATS connections and undelivered replies. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct BusMetrics {
    /// Replies that match no pending request.
    pub(crate) late: Counter,
    /// Duplicate replies to a request.
    pub(crate) duplicate: Counter,
    /// Replies that are not a valid response from a pinned service.
    pub(crate) rejected: Counter,
    /// Key requests that are invalid or from an actor that is not pinned.
    pub(crate) rejected_key_requests: Counter,
    /// Replies that are JetStream acknowledgements.
    pub(crate) acknowledgements: Counter,
    /// Replies dropped because they arrived faster than the node could read them.
    pub(crate) dropped: Counter,
    /// Requests that the server denied permission to publish.
    pub(crate) forbidden: Counter,
    /// Lost connections.
    pub(crate) losses: Counter,
    /// Connections that the node maintains, whether up or down.
    pub(crate) links: Gauge,
    pub troubles: Troubles,
}

impl BusMetrics {
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            ("late_replies", "that arrived after their request was abandoned", &self.late),
            ("double_replies", "to requests that already had a reply", &self.duplicate),
            ("refused_replies", "rejected as invalid or not from a pinned service", &self.rejected),
            (
                "acknowledged_requests",
                "that were JetStream acknowledgements",
                &self.acknowledgements,
            ),
            ("dropped_replies", "dropped because the node could not keep up", &self.dropped),
        ];
        for (name, which, counter) in counters {
            let help = format!("NATS replies {which}");
            registry.register(format!("bus_{name}"), help, counter.clone());
        }
        let help = "Rejected requests for the keys of a layered route";
        registry.register("bus_refused_asks", help, self.rejected_key_requests.clone());
        let help = "Messages that NATS denied the node permission to publish";
        registry.register("bus_forbidden_messages", help, self.forbidden.clone());
        let help = "Lost NATS connections";
        registry.register("bus_losses", help, self.losses.clone());
        let gauge = |value: usize| {
            let gauge: Gauge = Gauge::default();
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
            gauge
        };
        if self.links.get() == 0 {
            // NATS is not configured.
            return;
        }
        let help = "NATS connections that the node maintains, whether up or down";
        registry.register("bus_connections", help, self.links.clone());
        let help = "Whether all NATS connections are up";
        let is_connected = !self.troubles.has(TroubleKind::Connection);
        registry.register("bus_connected", help, gauge(is_connected.into()));
        let help = "Current NATS problems; /healthz lists them";
        registry.register("bus_troubles", help, gauge(self.troubles.lines().len()));
    }
}

/// Progress of the audit stream. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct AuditMetrics {
    published: Counter,
    /// Index of the next entry that the stream expects.
    next: Arc<AtomicU64>,
}

impl AuditMetrics {
    /// Counts published entries.
    pub fn published(&self, entries: u64) {
        self.published.inc_by(entries);
    }

    /// Records that the stream has all entries below `next`.
    pub fn reached(&self, next: u64) {
        self.next.store(next, Ordering::Relaxed);
    }

    pub fn register(&self, registry: &mut Registry, durable: u64) {
        let help = "Entries published to the audit stream";
        registry.register("audit_stream_entries", help, self.published.clone());
        let lag: Gauge = Gauge::default();
        let pending = durable.saturating_sub(self.next.load(Ordering::Relaxed));
        lag.set(i64::try_from(pending).unwrap_or(i64::MAX));
        let help = "Durable entries not yet confirmed in the audit stream";
        registry.register("audit_stream_lag", help, lag);
    }
}

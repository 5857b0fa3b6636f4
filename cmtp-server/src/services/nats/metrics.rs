//! Metrics for NATS and the audit stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::services::nats::troubles::{TroubleKind, Troubles};

/// Metrics for NATS connections and undelivered replies. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct BusMetrics {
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
    pub(crate) troubles: Troubles,
}

impl BusMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let counters = [
            ("late_replies", "that came when nobody waited for them any more", &self.late),
            ("double_replies", "to requests that had one already", &self.duplicate),
            (
                "refused_replies",
                "that were not the answer of a service that the route pins",
                &self.rejected,
            ),
            (
                "acknowledged_requests",
                "that were a stream's, and no answer",
                &self.acknowledgements,
            ),
            ("dropped_replies", "that came faster than the node takes them", &self.dropped),
        ];
        for (name, which, counter) in counters {
            let help = format!("Replies of the bus {which}");
            registry.register(format!("bus_{name}"), help, counter.clone());
        }
        let help = "Asks for the keys of a layered route that were refused";
        registry.register("bus_refused_asks", help, self.rejected_key_requests.clone());
        let help = "Messages that the bus does not let the node publish";
        registry.register("bus_forbidden_messages", help, self.forbidden.clone());
        let help = "Connections to the bus that were lost";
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
        let help = "Connections that the node keeps to the bus";
        registry.register("bus_connections", help, self.links.clone());
        let help = "Whether each connection to the bus is there";
        let is_connected = !self.troubles.has(TroubleKind::Connection);
        registry.register("bus_connected", help, gauge(is_connected.into()));
        let help = "What is wrong with the bus: /healthz names it";
        registry.register("bus_troubles", help, gauge(self.troubles.lines().len()));
    }
}

/// Progress of the audit stream. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub(crate) struct AuditMetrics {
    published: Counter,
    /// Index of the next entry that the stream expects.
    next: Arc<AtomicU64>,
}

impl AuditMetrics {
    /// Counts published entries.
    pub(crate) fn published(&self, entries: u64) {
        self.published.inc_by(entries);
    }

    /// Records that the stream has all entries below `next`.
    pub(crate) fn reached(&self, next: u64) {
        self.next.store(next, Ordering::Relaxed);
    }

    pub(crate) fn register(&self, registry: &mut Registry, durable: u64) {
        let help = "Entries that were published to the audit stream";
        registry.register("audit_stream_entries", help, self.published.clone());
        let lag: Gauge = Gauge::default();
        let pending = durable.saturating_sub(self.next.load(Ordering::Relaxed));
        lag.set(i64::try_from(pending).unwrap_or(i64::MAX));
        let help = "Durable entries that the audit stream was not seen to hold";
        registry.register("audit_stream_lag", help, lag);
    }
}

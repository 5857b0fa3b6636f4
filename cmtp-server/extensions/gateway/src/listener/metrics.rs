//! A listener's metrics and health check.

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cmtp_server_core::telemetry::Facts;
use cmtp_server_node::listeners::monitoring::metrics_response;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::listener::frontend::Frontend;

#[derive(Debug)]
pub(super) struct Metrics {
    requests: Family<RequestLabels, Counter>,
    duration: Histogram,
    pub(super) connections: Gauge,
    pub(super) rejected_connections: Counter,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    status: u16,
}

impl Default for Metrics {
    fn default() -> Self {
        let (requests, connections, rejected_connections) = Default::default();
        let duration = Histogram::new(exponential_buckets(0.001, 2.0, 16));
        Self { requests, duration, connections, rejected_connections }
    }
}

impl Metrics {
    pub(super) fn start(&self) -> Measured<'_> {
        Measured { metrics: self, started: Instant::now(), status: Facts::CLIENT_LEFT }
    }

    /// Counts a request that has no duration, because it could not be parsed.
    pub(super) fn count(&self, status: StatusCode) {
        self.requests.get_or_create(&RequestLabels { status: status.as_u16() }).inc();
    }
}

/// A request, which is counted on drop.
pub(super) struct Measured<'a> {
    metrics: &'a Metrics,
    started: Instant,
    status: u16,
}

impl Measured<'_> {
    pub(super) fn finish(mut self, status: StatusCode) {
        self.status = status.as_u16();
    }
}

impl Drop for Measured<'_> {
    fn drop(&mut self) {
        self.metrics.requests.get_or_create(&RequestLabels { status: self.status }).inc();
        if self.status != Facts::CLIENT_LEFT {
            self.metrics.duration.observe(self.started.elapsed().as_secs_f64());
        }
    }
}

impl Frontend {
    /// Returns the listener's metrics as OpenMetrics text.
    pub fn metrics_text(&self) -> String {
        let Metrics { requests, duration, connections, rejected_connections } = &self.metrics;
        let mut registry = Registry::with_prefix("cmtp_door");
        registry.register("requests", "Requests by HTTP status", requests.clone());
        let help = "Time until the head of a response";
        registry.register("request_duration_seconds", help, duration.clone());
        registry.register("connections", "Open HTTP connections", connections.clone());
        let help = "Connections that exceeded a limit or failed the TLS handshake";
        registry.register("rejected_connections", help, rejected_connections.clone());
        let flag = |is_set: bool| ConstGauge::new(i64::from(is_set));
        registry.register("ready", "1 if calls can be served", flag(self.trouble().is_none()));
        let help = "0 if a certificate is missing, can't be loaded, or has expired";
        registry.register("certificate_current", help, flag(self.certificates.are_current()));
        if let Some(Ok(expiry)) = self.certificates.first_expiry().map(i64::try_from) {
            let help = "End of the certificate's validity, in seconds since 1970";
            registry.register(
                "certificate_expiry_timestamp_seconds",
                help,
                ConstGauge::new(expiry),
            );
        }
        let mut text = String::new();
        // Writing to a string does not fail.
        let _written = encode(&mut text, &registry);
        text
    }

    /// Returns the pages `/healthz` and `/metrics`, which have no personal data.
    pub(super) fn monitoring(self: &Arc<Self>) -> Router {
        let health = async |State(door): State<Arc<Self>>| door.health_response(true);
        let metrics = async |State(door): State<Arc<Self>>, headers: HeaderMap| {
            metrics_response(door.metrics_text(), &headers)
        };
        let router = Router::new().route("/healthz", get(health)).route("/metrics", get(metrics));
        router.with_state(Arc::clone(self))
    }

    /// The cause of a failure may name the node's address, so it is only for the operator.
    pub(super) fn health_response(&self, is_for_operator: bool) -> Response {
        let (status, text) = match self.trouble() {
            None => {
                let warnings = is_for_operator.then(|| self.certificates.warnings());
                let lines = warnings.into_iter().flatten().map(|it| format!("\nwarning: {it}"));
                (StatusCode::OK, format!("ok{}", lines.collect::<String>()))
            }
            Some(cause) if is_for_operator => (StatusCode::SERVICE_UNAVAILABLE, cause),
            Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready".to_owned()),
        };
        (status, [(header::CACHE_CONTROL, "no-store")], text + "\n").into_response()
    }
}

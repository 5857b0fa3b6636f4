//! The door's metrics and health check.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use crate::listeners::http::metrics_response;
use crate::shared_door::SharedDoor;

#[derive(Debug)]
pub(super) struct Metrics {
    requests: Family<RequestLabels, Counter>,
    duration: Histogram,
    pub(super) connections: Gauge,
    pub(super) rejected_connections: Counter,
    pub(super) ready: Gauge,
    pub(super) certificate_current: Gauge,
    pub(super) certificate_expiry: Gauge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    status: u16,
}

impl Default for Metrics {
    fn default() -> Self {
        let (requests, connections, rejected_connections, ready) = Default::default();
        let duration = Histogram::new(exponential_buckets(0.001, 2.0, 16));
        let certificate_current = Gauge::default();
        certificate_current.set(1);
        Self {
            requests,
            duration,
            connections,
            rejected_connections,
            ready,
            certificate_current,
            certificate_expiry: Gauge::default(),
        }
    }
}

impl Metrics {
    pub(super) fn record(&self, status: StatusCode, duration: Duration) {
        self.requests.get_or_create(&RequestLabels { status: status.as_u16() }).inc();
        self.duration.observe(duration.as_secs_f64());
    }

    fn text(&self) -> String {
        let mut registry = Registry::with_prefix("cmtp_door");
        registry.register("requests", "Requests by HTTP status", self.requests.clone());
        let help = "Time until the head of a response";
        registry.register("request_duration_seconds", help, self.duration.clone());
        registry.register("connections", "Open HTTP connections", self.connections.clone());
        let help = "Connections that exceeded a limit or failed the TLS handshake";
        registry.register("rejected_connections", help, self.rejected_connections.clone());
        registry.register("ready", "1 if the node accepts this door", self.ready.clone());
        let help = "0 if the certificate's files can't be loaded, or it has expired";
        registry.register("certificate_current", help, self.certificate_current.clone());
        if self.certificate_expiry.get() > 0 {
            let help = "End of the certificate's validity, in seconds since 1970";
            registry.register(
                "certificate_expiry_timestamp_seconds",
                help,
                self.certificate_expiry.clone(),
            );
        }
        let mut text = String::new();
        // Writing to a string does not fail.
        let _written = encode(&mut text, &registry);
        text
    }
}

impl SharedDoor {
    /// Returns the pages `/healthz` and `/metrics`, which have no personal data.
    pub(super) fn monitoring(self: &Arc<Self>) -> Router {
        let health = async |State(door): State<Arc<Self>>| door.health_response(true);
        let metrics = async |State(door): State<Arc<Self>>, headers: HeaderMap| {
            metrics_response(door.metrics.text(), &headers)
        };
        let router = Router::new().route("/healthz", get(health)).route("/metrics", get(metrics));
        router.with_state(Arc::clone(self))
    }

    /// The cause of a failure may name the node's address, so it is only for the operator.
    pub(super) fn health_response(&self, is_for_operator: bool) -> Response {
        let stopping = self.stop.is_cancelled().then(|| "the door is stopping".to_owned());
        let (status, text) = match stopping.or_else(|| self.health.borrow().clone().err()) {
            None => {
                let warning = self.certificate_warning().filter(|_| is_for_operator);
                (
                    StatusCode::OK,
                    warning.map_or_else(|| "ok".to_owned(), |it| format!("ok\nwarning: {it}")),
                )
            }
            Some(cause) if is_for_operator => (StatusCode::SERVICE_UNAVAILABLE, cause),
            Some(_) => (StatusCode::SERVICE_UNAVAILABLE, "not ready".to_owned()),
        };
        (status, [(header::CACHE_CONTROL, "no-store")], text + "\n").into_response()
    }
}

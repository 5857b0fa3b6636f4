//! Upstream services on NATS. See `cmtp-spec/spec/11-nats.md`.

mod endpoint;
mod keys;
mod layered;
pub(crate) mod link;
mod metrics;
mod plain;
mod replies;
mod server_fault;
mod streams;
mod troubles;

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_nats::header::HeaderMap;
use async_nats::{Message, PublishErrorKind};
use bytes::Bytes;
use cmtp_base::entropy::NoEntropy;
use cmtp_bus::BusUrl;
use cmtp_spec::Status;
use cmtp_view::printable;
use parking_lot::Mutex;

pub(crate) use self::layered::Layered;
pub(crate) use self::metrics::{AuditMetrics, BusMetrics};
pub(crate) use self::plain::Plain;
use crate::config::{self, RouteConfig};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::upstream::nats::endpoint::NatsEndpoint;
use crate::upstream::nats::keys::KeyIssuer;
use crate::upstream::nats::link::Link;

/// The node's connections to NATS. Clones share them.
///
/// Connections reconnect automatically. While one is down, its requests fail with 503.
#[derive(Clone)]
pub(crate) struct Bus {
    /// The main connection: for key requests, cancellations, the audit stream, and routes without a
    /// connection of their own.
    pub(crate) client: Arc<Link>,
    /// The dedicated connection of this clone's route.
    route: Option<Arc<Link>>,
    /// The dedicated connections of all routes, by subject or pattern.
    routes: Arc<Mutex<HashMap<String, Weak<Link>>>>,
    endpoint: NatsEndpoint,
    keys: Arc<KeyIssuer>,
    metrics: BusMetrics,
}

impl Bus {
    /// Connects to NATS, if configured. If the server is down, retries in the background.
    pub(crate) async fn open(
        configured: &config::Bus,
        node_keys: &Arc<NodeKeys>,
        metrics: BusMetrics,
    ) -> Result<Option<Self>, NoEntropy> {
        let config::Bus::Nats(url) = configured else { return Ok(None) };
        let keys = KeyIssuer::new(Arc::clone(node_keys)).map_err(|_unspecified| NoEntropy)?;
        let keys = Arc::new(keys);
        let endpoint = NatsEndpoint::new(url.clone());
        let client =
            Link::open(endpoint.clone(), "", false, Some(Arc::clone(&keys)), metrics.clone());
        // If the server is up, connect before the node starts serving.
        client.client().await;
        let (client, routes) = (Arc::new(client), Arc::default());
        Ok(Some(Self { client, route: None, routes, endpoint, keys, metrics }))
    }

    /// Returns a handle for one route, with a connection dedicated to its subject.
    ///
    /// A service that sends unparsable replies then affects only its own callers.
    pub(crate) fn for_route(&self, route: &RouteConfig) -> Self {
        if !route.actors.is_empty() {
            self.endpoint.require_keys();
        }
        let (subject, is_pattern) = match route.subject() {
            Some(prefix) if route.api().is_some() => (&format!("{prefix}.>")[..], false),
            Some(subject) => (subject, false),
            None => (&route.target.to_string()[..], true),
        };
        let mut routes = self.routes.lock();
        routes.retain(|_, link| link.strong_count() > 0);
        let link = routes.get(subject).and_then(Weak::upgrade).or_else(|| {
            let has_capacity = routes.len() < ROUTES_MAX;
            has_capacity.then(|| {
                Arc::new(Link::open(
                    self.endpoint.clone(),
                    subject,
                    is_pattern,
                    None,
                    self.metrics.clone(),
                ))
            })
        });
        if let Some(link) = &link {
            routes.insert(subject.to_owned(), Arc::downgrade(link));
        }
        Self { route: link, ..self.clone() }
    }

    /// Reconnects if the URL or its credentials have changed.
    pub(crate) fn reach(&self, url: &BusUrl) {
        self.endpoint.set_url(url);
    }

    /// [NAT-20] Leaves key requests with an unknown id to the other members of the cluster, which
    /// all receive them.
    pub(crate) fn share_with_members(&self) {
        self.keys.is_shared.store(true, Ordering::Relaxed);
    }

    /// Replaces the key list that is sent to services.
    pub(crate) fn renew(&self, keys: Arc<NodeKeys>) {
        self.keys.renew(keys);
    }

    /// Publishes a request and waits for its reply. See [`Link::request`].
    async fn request(
        &self,
        subject: &str,
        headers: HeaderMap,
        payload: Bytes,
        is_write: bool,
    ) -> Result<Message, RequestFailure> {
        let dedicated = self.route.as_ref().filter(|link| !link.is_at_connection_limit());
        dedicated.unwrap_or(&self.client).request(subject, headers, payload, is_write).await
    }
}

/// The reason that a NATS request got no reply.
#[derive(Debug)]
enum RequestFailure {
    /// Not sent: the connection is down.
    Down,
    /// Not sent: too many requests are in flight.
    Full,
    /// Not sent: the message exceeds the server's maximum payload.
    TooLarge,
    /// Not sent: the client library rejected it.
    Publish(async_nats::PublishError),
    /// The server denied permission to publish.
    Forbidden,
    /// Not sent: the server denied the subscription to the reply inbox.
    InboxDenied,
    /// The subject has no subscribers.
    NoResponders,
    /// This JetStream stream acknowledged the request. A service may or may not have received it.
    StreamAck(String),
    /// A read's connection broke after it may have been sent. A write keeps waiting for its reply.
    ConnectionLost,
    /// The server denied the reply inbox after the request may have been sent.
    InboxLost,
}

impl RequestFailure {
    /// Returns the error that is sent to the caller.
    ///
    /// [NAT-18] A write that was not sent, or had no subscriber, had no effect. Otherwise its
    /// outcome is unknown.
    fn refusal(self, is_write: bool) -> Refusal {
        match self {
            Self::Down => unavailable("the node is not connected to NATS").without_effect(),
            Self::Full => {
                unavailable("too many requests are waiting for services").without_effect()
            }
            Self::TooLarge => {
                let detail = "the request exceeds the NATS payload limit";
                Refusal::new(Status::BODY_TOO_LARGE, detail).without_effect()
            }
            Self::Publish(error) => {
                tracing::warn!(%error, "cannot publish a request to NATS");
                unavailable("cannot publish the request to NATS").without_effect()
            }
            Self::Forbidden => {
                let detail = "NATS does not let this node publish to the service; its operator must allow the subject";
                Refusal::unavailable(detail).after(OPERATOR_RETRY_AFTER).without_effect()
            }
            Self::InboxDenied => {
                let detail = "NATS does not let this node receive responses; its operator must allow the node's inbox";
                Refusal::unavailable(detail).after(OPERATOR_RETRY_AFTER).without_effect()
            }
            Self::NoResponders => {
                unavailable("no service is listening for this target").without_effect()
            }
            Self::StreamAck(stream) => {
                let detail = format!(
                    "the JetStream stream {} acknowledged the request in the service's place; it needs no_ack",
                    printable(&stream)
                );
                Refusal::bad_response(detail)
            }
            Self::ConnectionLost => {
                unavailable("the NATS connection was lost while the request was in flight")
            }
            // Not 503, because a retry of the same write would get this recorded response.
            Self::InboxLost if is_write => Refusal::bad_response(INBOX_LOST),
            Self::InboxLost => unavailable(INBOX_LOST),
        }
    }
}

impl From<async_nats::PublishError> for RequestFailure {
    fn from(error: async_nats::PublishError) -> Self {
        match error.kind() {
            PublishErrorKind::MaxPayloadExceeded => Self::TooLarge,
            // The client has closed and is being replaced.
            PublishErrorKind::Send => Self::Down,
            PublishErrorKind::InvalidSubject => Self::Publish(error),
        }
    }
}

fn unavailable(detail: &str) -> Refusal {
    Refusal::unavailable(detail).after(RETRY_AFTER)
}

/// NATS micro headers for an error's status and message.
const ERROR_CODE: &str = "Nats-Service-Error-Code";
const ERROR_TEXT: &str = "Nats-Service-Error";
const INBOX_LOST: &str = "NATS denied the node's inbox while the request was in flight";
/// A dead server is detected after three intervals, which is within `service-deadline`.
const PING_INTERVAL: Duration = Duration::from_secs(8);
/// Capacity of a subscription's queue, beyond which messages are dropped. At 16 per request in
/// flight, only a flood of unsolicited replies fills it. Memory is allocated on demand.
const REPLIES_MAX: usize = 16 * cmtp_spec::limits::IN_FLIGHT_MAX as usize;
/// Retry delay in seconds: about the time that a service takes to restart.
const RETRY_AFTER: u64 = 1;
/// Retry delay in seconds for errors that an operator has to fix.
const OPERATOR_RETRY_AFTER: u64 = 60;
/// Maximum number of dedicated connections. Further subjects share the main one.
const ROUTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use async_nats::PublishError;

    use super::*;

    #[test]
    fn each_failure_reports_the_outcome_of_a_write() {
        let publish = |kind| RequestFailure::from(PublishError::new(kind));
        let table = [
            (RequestFailure::Down, Status::UNAVAILABLE, true),
            (RequestFailure::Full, Status::UNAVAILABLE, true),
            (publish(PublishErrorKind::MaxPayloadExceeded), Status::BODY_TOO_LARGE, true),
            (publish(PublishErrorKind::InvalidSubject), Status::UNAVAILABLE, true),
            (publish(PublishErrorKind::Send), Status::UNAVAILABLE, true),
            (RequestFailure::Forbidden, Status::UNAVAILABLE, true),
            (RequestFailure::InboxDenied, Status::UNAVAILABLE, true),
            (RequestFailure::NoResponders, Status::UNAVAILABLE, true),
            (RequestFailure::StreamAck("REC".into()), Status::BAD_SERVICE_ANSWER, false),
            (RequestFailure::InboxLost, Status::BAD_SERVICE_ANSWER, false),
        ];
        for (failure, status, no_effect) in table {
            let name = format!("{failure:?}");
            let refusal = failure.refusal(true);
            assert_eq!((refusal.status, refusal.no_effect), (status, no_effect), "{name}");
        }
        assert_eq!(RequestFailure::InboxLost.refusal(false).status, Status::UNAVAILABLE);
    }
}

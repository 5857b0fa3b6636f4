//! Layered services, which receive the request's layers and reply with a layer of their own.

use std::sync::Arc;

use async_nats::Subject;
use async_nats::header::HeaderMap;
use bytes::Bytes;
use cmtp_codec::{
    BusAnswer, Chain, DecodeError, DecodeErrorKind, Digest, Envelope, EnvelopeError, KeyId, Layer,
    MacKey, Proof, PublicKey,
};
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::{CallEnd, Refusal};
use cmtp_spec::{BusAuth, BusKind, FieldIndex, SECOND, limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use quick_cache::sync::Cache;
use tokio::time::Instant;

use crate::config::RouteConfig;
use crate::service::{Call, Dispatched, Reply, Service};
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::keys::RouteKeys;
use crate::upstream::nats::link::Outgoing;
use crate::upstream::nats::requester::Requester;
use crate::upstream::nats::{Bus, ERROR_CODE};

/// The handler of a route to a layered service.
pub struct Layered {
    requester: Requester,
    keys: Arc<RouteKeys>,
    scheme: BusAuth,
    cancel_subject: Subject,
    body_max: u64,
    /// Response MAC keys by actor and instance. Deriving one costs as much as verifying a response.
    response_keys: Cache<(PublicKey, KeyId), Arc<MacKey>>,
}

impl Layered {
    pub fn new(bus: &Bus, route: &RouteConfig, body_max: u64, node: &Arc<NodeKeys>) -> Self {
        let keys = bus.keys.of_route(route, node);
        let cancel_subject = bus.keys.cancel_subject().into();
        Self {
            requester: Requester::new(bus, route, None),
            keys,
            scheme: route.bus_auth,
            cancel_subject,
            body_max,
            response_keys: Cache::new(CACHED_INSTANCES),
        }
    }

    async fn request(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let Some(Dispatched { frames, chain }) = call.dispatched else {
            // Every call to a remote service has a dispatch layer, so this is a bug in the node.
            return Err(Refusal::internal("").without_effect());
        };
        let is_write = call.target.is_write();
        let envelope = self.envelope(BusKind::REQUEST, chain.head(), frames.clone());
        let guard = CancelGuard { layered: self, head: chain.head(), is_disarmed: false };
        let payload = envelope.to_bytes();
        let request = Outgoing {
            subject: call.subject,
            headers: HeaderMap::new(),
            payload,
            is_write,
            stream: None,
        };
        // [NAT-13] The service would reject a second copy of a read, so only the caller can repeat it.
        let response = self.requester.request(request, Instant::now() + call.time_left).await;
        if !matches!(response, Err(RequestFailure::NoReply | RequestFailure::OnlyAcknowledged)) {
            guard.disarm();
        }
        let message = response.map_err(|failure| self.failure_refusal(&failure, call))?;
        if let Some(code) = message.headers.as_ref().and_then(|headers| headers.get(ERROR_CODE)) {
            let code = code.as_str().parse().unwrap_or_default();
            return Err(self.reject(&InvalidResponse::Error(code)));
        }
        self.verify_response(message.payload, *chain, is_write)
            .map_err(|invalid| self.reject(&invalid))
    }

    /// Returns the error for a request that got no reply.
    ///
    /// [NAT-18] "No responders" does not prove that a write had no effect. Anyone who can read the
    /// NATS traffic can forge it while a service performs the write.
    fn failure_refusal(&self, failure: &RequestFailure, call: &Call<'_>) -> Refusal {
        let is_write = call.target.is_write();
        // Without authentication, NATS is trusted as much as the service.
        let is_trusted = self.scheme == BusAuth::NONE;
        match failure {
            RequestFailure::NoResponders if is_write && !is_trusted => {
                let detail = "NATS reports that no service is listening for this target; the report is not authenticated";
                CallEnd::ReportedUndelivered.refusal(detail, is_write)
            }
            other => other.refusal(call.subject, is_write),
        }
    }

    fn envelope(&self, kind: BusKind, head: Digest, payload: Bytes) -> Envelope {
        let (id, key) = (self.keys.id, self.keys.node.layer_key());
        match self.scheme {
            BusAuth::MAC => {
                Envelope::mac(kind, id, key.public(), head, payload, &self.keys.request)
            }
            BusAuth::SIGNATURE => Envelope::sign(kind, id, head, payload, key),
            _ => Envelope::open(kind, key.public(), payload),
        }
    }

    /// [NAT-8] Verifies that a response is from an actor that the route pins, and decodes it.
    fn verify_response(
        &self,
        payload: Bytes,
        chain: Chain,
        is_write: bool,
    ) -> Result<Reply, InvalidResponse> {
        let envelope = Envelope::decode(payload, self.body_max)?;
        let (sender, instance) = (envelope.untrusted().sender, envelope.untrusted().key_id);
        if !self.keys.pins(&sender) {
            return Err(InvalidResponse::Sender);
        }
        let response = BusAnswer::decode(envelope, self.body_max)?;
        let key;
        let proof = match self.scheme {
            BusAuth::MAC => {
                key = self.response_key(sender, instance);
                Proof::Mac(&key)
            }
            BusAuth::SIGNATURE => Proof::Signature,
            _ => Proof::NoneWanted,
        };
        let (response, chain) = response.verify(chain, proof)?;
        let layer = response.layer();
        if layer.time.abs_diff(clock::now()) > limits::CLOCK_SKEW_MAX * SECOND {
            return Err(InvalidResponse::Time);
        }
        check_outcome(layer, is_write)?;
        Ok(Reply::served(response, chain))
    }

    fn response_key(&self, actor: PublicKey, instance: KeyId) -> Arc<MacKey> {
        self.response_keys.get(&(actor, instance)).unwrap_or_else(|| {
            let key = Arc::new(self.requester.bus.keys.response_key(&actor, instance));
            self.response_keys.insert((actor, instance), Arc::clone(&key));
            key
        })
    }

    fn reject(&self, invalid: &InvalidResponse) -> Refusal {
        self.requester.bus.links.metrics.rejected.inc();
        // Any NATS client can cause this, so it is counted, and logged only at debug level.
        tracing::debug!(bad = %invalid, key_id = %self.keys.id, "rejected a response from NATS");
        Refusal::bad_response(invalid.to_string())
    }
}

impl Service for Layered {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        self.request(call).boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        self.scheme
    }
}

/// [NAT-16] Checks that a rejected write states its outcome, and that no other response does.
fn check_outcome(layer: &Layer, is_write: bool) -> Result<(), InvalidResponse> {
    let has = |field| layer.value(field).is_some();
    let outcome = (has(FieldIndex::NO_EFFECT), has(FieldIndex::OUTCOME_UNKNOWN));
    match (is_write && layer.refuses(), outcome) {
        (true, (true, false) | (false, true)) | (false, (false, false)) => Ok(()),
        _ => Err(InvalidResponse::Outcome),
    }
}

/// The reason that a service's response is invalid. The message is also sent to the caller.
#[derive(Debug, thiserror::Error)]
enum InvalidResponse {
    #[error("the service's response is a bare NATS micro error, not an envelope: {0}")]
    Error(u16),
    #[error("the service's response exceeds this node's size limit")]
    TooLarge,
    #[error("cannot decode the service's response: {0}")]
    Malformed(DecodeError),
    #[error("the service's response is from a key that the route does not pin")]
    Sender,
    #[error("the service's response is not authentic: {0}")]
    Forged(#[from] EnvelopeError),
    #[error("the time of the service's response is more than 5 minutes from this node's clock")]
    Time,
    #[error("the service's response reports a write outcome that its process does not allow")]
    Outcome,
}

impl From<DecodeError> for InvalidResponse {
    fn from(error: DecodeError) -> Self {
        match error.kind {
            DecodeErrorKind::LimitExceeded => Self::TooLarge,
            _ => Self::Malformed(error),
        }
    }
}

/// A guard that sends the service a cancellation if it is dropped before the request completes,
/// because the caller disconnected or the deadline passed.
struct CancelGuard<'a> {
    layered: &'a Layered,
    head: Digest,
    is_disarmed: bool,
}

impl CancelGuard<'_> {
    fn disarm(mut self) {
        self.is_disarmed = true;
    }
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if self.is_disarmed {
            return;
        }
        let Layered { requester, cancel_subject, .. } = self.layered;
        let payload = Bytes::copy_from_slice(&self.head.0);
        let cancel = self.layered.envelope(BusKind::CANCEL, self.head, payload);
        let publishing = requester.bus.main().publish(cancel_subject.clone(), cancel.to_bytes());
        // Best effort: if this can't be published immediately, the service still has the deadline.
        let _published = tokio::task::unconstrained(publishing).now_or_never();
    }
}

/// Number of service instances whose response keys are cached.
const CACHED_INSTANCES: usize = 64;

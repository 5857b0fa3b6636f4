//! Derivation and distribution of keys for layered routes. See `cmtp-spec/spec/11-nats.md`, section
//! Keys.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use async_nats::header::HeaderMap;
use async_nats::{Client, Message, Subscriber};
use aws_lc_rs::hmac;
use bytes::Bytes;
use cmtp_bus::{OpenedKeys, SealError, seal_keys};
use cmtp_codec::{Ask, Asked, Digest, Envelope, KeyId, MacKey, PublicKey, Verified};
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{Status, binding};
use futures::StreamExt;
use parking_lot::{Mutex, RwLock};
use prometheus_client::metrics::counter::Counter;

use crate::config::{RouteConfig, nats_subject};
use crate::upstream::nats::plain::CallerSigner;
use crate::upstream::nats::{ERROR_CODE, ERROR_TEXT};

/// Derives the keys of layered routes, and distributes them to the actors that a route pins.
///
/// All keys derive from a per-process secret. Nothing needs to be stored per service instance, and
/// a restart changes every key.
#[derive(Debug)]
pub(super) struct KeyIssuer {
    node: PublicKey,
    /// The node's current keys: the list that services receive, and the key that signs it.
    current: RwLock<Arc<CallerSigner>>,
    secret: hmac::Key,
    routes: Mutex<HashMap<KeyId, Weak<RouteKeys>>>,
    /// Whether other processes serve key requests for the same node.
    pub(super) is_shared: AtomicBool,
}

/// The keys of one route.
pub(super) struct RouteKeys {
    /// The id by which services request these keys.
    pub(super) id: KeyId,
    /// The MAC key of requests.
    pub(super) request: MacKey,
    /// The actors that may respond, sorted.
    pub(super) actors: Vec<PublicKey>,
    /// The node keys whose layer key is used for this route's requests.
    pub(super) node: Arc<NodeKeys>,
    request_bytes: [u8; 32],
}

impl KeyIssuer {
    pub(super) fn new(current: Arc<NodeKeys>) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let mut secret = [0; 32];
        aws_lc_rs::rand::fill(&mut secret)?;
        let secret = hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let node = current.public();
        let current = RwLock::new(Arc::new(CallerSigner::new(current)));
        Ok(Self {
            node,
            current,
            secret,
            routes: Mutex::default(),
            is_shared: AtomicBool::new(false),
        })
    }

    pub(super) fn renew(&self, keys: Arc<NodeKeys>) {
        *self.current.write() = Arc::new(CallerSigner::new(keys));
    }

    /// Returns the node's current keys.
    pub(super) fn current_keys(&self) -> Arc<NodeKeys> {
        Arc::clone(&self.current.read().keys)
    }

    pub(super) fn signer(&self) -> Arc<CallerSigner> {
        Arc::clone(&self.current.read())
    }

    /// Returns the subject on which services request keys.
    pub(super) fn subject(&self) -> String {
        self.subject_of(binding::BUS_KEYS_SUFFIX)
    }

    /// Returns the subject on which the node publishes cancellations.
    pub(super) fn cancel_subject(&self) -> String {
        self.subject_of(binding::BUS_CANCEL_SUFFIX)
    }

    fn subject_of(&self, suffix: &str) -> String {
        format!("{}{}{suffix}", binding::BUS_SUBJECT_PREFIX, self.node.multibase())
    }

    /// Returns the keys of a route. Services can request them for as long as a reference is held.
    ///
    /// [NAT-19] Two routes have the same keys only if pattern, subject, scheme, pinned actors and
    /// layer key all match.
    pub(super) fn of_route(&self, route: &RouteConfig, node: &Arc<NodeKeys>) -> Arc<RouteKeys> {
        let mut actors = route.actors.clone();
        actors.sort_unstable();
        actors.dedup();
        let digest = digest(route, &actors);
        let layer = node.layer_key().public();
        let id = KeyId(truncated(self.derive("request id", &[&digest.0, &layer.0])));
        let mut routes = self.routes.lock();
        routes.retain(|_, keys| keys.strong_count() > 0);
        if let Some(keys) = routes.get(&id).and_then(Weak::upgrade) {
            return keys;
        }
        let request_bytes = self.derive("request", &[&digest.0, &layer.0]);
        let request = MacKey::new(request_bytes);
        let keys =
            Arc::new(RouteKeys { id, request, actors, node: Arc::clone(node), request_bytes });
        routes.insert(id, Arc::downgrade(&keys));
        keys
    }

    /// Returns the MAC key for responses from one instance of an actor.
    pub(super) fn response_key(&self, actor: &PublicKey, instance: KeyId) -> MacKey {
        MacKey::new(self.response_key_bytes(actor, instance))
    }

    fn response_key_bytes(&self, actor: &PublicKey, instance: KeyId) -> [u8; 32] {
        self.derive("answer", &[&actor.0, &instance.0])
    }

    /// Derives a key for one purpose. Each purpose has fixed-length parts, so their concatenation
    /// is unambiguous.
    fn derive(&self, purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.secret);
        context.update(purpose.as_bytes());
        context.update(&[0]);
        parts.iter().for_each(|part| context.update(part));
        let mut key = [0; 32];
        key.copy_from_slice(context.sign().as_ref());
        key
    }

    /// Handles a key request.
    ///
    /// [NAT-20] The request must name this node and have a valid tag and time. Its sender must be
    /// pinned by the route with this key id.
    fn handle_request(&self, payload: Bytes) -> Result<Bytes, KeyRequestError> {
        let malformed = |error| KeyRequestError::new(Status::BAD_REQUEST, error);
        let envelope = Envelope::decode(payload, 0).map_err(malformed)?;
        let (key_id, actor) = (envelope.untrusted().key_id, envelope.untrusted().sender);
        // Cheap checks come first, to avoid verifying the signature of a request that fails anyway.
        let keys = {
            let routes = self.routes.lock();
            routes.get(&key_id).and_then(Weak::upgrade)
        };
        let keys = keys.ok_or_else(|| {
            let text = "no route of this node has keys with this id; the node may have restarted";
            KeyRequestError::new(Status::NOT_FOUND, text)
        })?;
        if !keys.pins(&actor) {
            let text =
                format!("no route with this key id pins {actor}; add it to the route's `actors`");
            return Err(KeyRequestError::new(Status::FORBIDDEN, text));
        }
        let request = Ask::verify(envelope, self.node, clock::now())
            .map_err(|error| KeyRequestError::new(error.status(), error))?;
        self.seal(&request, &keys).map_err(|error| KeyRequestError::new(Status::BAD_REQUEST, error))
    }

    fn seal(&self, request: &Verified<Asked>, keys: &RouteKeys) -> Result<Bytes, SealError> {
        let answer_key = self.response_key_bytes(&request.actor, request.ask.instance);
        let keys = OpenedKeys { request_key: keys.request_bytes, answer_key };
        let current = self.current_keys();
        let sealed = seal_keys(request, current.key_list(), &keys)?;
        // [NAT-21] Signed with a currently valid layer key.
        Ok(sealed.sign(request, current.layer_key()).to_bytes())
    }
}

impl RouteKeys {
    /// Returns whether the route allows `actor` to respond.
    pub(super) fn pins(&self, actor: &PublicKey) -> bool {
        self.actors.binary_search(actor).is_ok()
    }
}

impl std::fmt::Debug for RouteKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RouteKeys").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The reason that a key request was rejected.
#[derive(Debug)]
struct KeyRequestError {
    status: Status,
    text: String,
}

impl KeyRequestError {
    fn new(status: Status, text: impl ToString) -> Self {
        Self { status, text: text.to_string() }
    }
}

/// Serves key requests until the subscription closes. They are handled one at a time, so a flood
/// uses at most one core.
pub(super) async fn serve(
    keys: Arc<KeyIssuer>,
    client: Client,
    mut requests: Subscriber,
    rejected: Counter,
) {
    while let Some(Message { payload, reply, .. }) = requests.next().await {
        let Some(reply) = reply else { continue };
        let published = match keys.handle_request(payload) {
            Ok(response) => client.publish(reply, response).await,
            Err(KeyRequestError { status: Status::NOT_FOUND, .. })
                if keys.is_shared.load(Ordering::Relaxed) =>
            {
                continue;
            }
            Err(KeyRequestError { status, text }) => {
                // Any NATS client can cause this, so it is counted, and logged only at debug level.
                tracing::debug!(status = status.0, text, "rejected a key request");
                rejected.inc();
                let mut headers = HeaderMap::new();
                headers.insert(ERROR_CODE, status.0.to_string());
                headers.insert(ERROR_TEXT, text);
                client.publish_with_headers(reply, headers, Bytes::new()).await
            }
        };
        if let Err(error) = published {
            tracing::warn!(%error, "cannot respond to a key request");
        }
    }
}

/// Hashes the route settings that its keys depend on.
fn digest(route: &RouteConfig, actors: &[PublicKey]) -> Digest {
    // NUL is a safe separator: patterns and subjects contain no control characters.
    let mut text = format!("{}\0", route.target).into_bytes();
    text.extend(nats_subject(route).unwrap_or_default().as_bytes());
    text.extend([0, u8::from(route.serves_writes), route.bus_auth.0]);
    actors.iter().for_each(|actor| text.extend(actor.0));
    Digest::of(&text)
}

fn truncated(bytes: [u8; 32]) -> [u8; 16] {
    let mut short = [0; 16];
    short.copy_from_slice(&bytes[..16]);
    short
}

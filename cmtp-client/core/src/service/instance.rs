//! A running instance, which receives requests, runs handlers and sends responses.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_nats::service::endpoint::Endpoint;
use async_nats::{Client, Message, Subscriber};
use aws_lc_rs::rand;
use bytes::Bytes;
use cmtp_base::clock::{self, Micros};
use cmtp_codec::{BusRequest, Digest, Envelope, KeyId, Proof, PublicKey, Verified};
use cmtp_spec::{BusAuth, BusKind, Status, binding, limits};
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::admission::{Admission, DecodedRequest};
use super::call::{Call, Refusal, Reply};
use super::counters::{Counters, Counts, add};
use super::keyring::{Keyring, RouteKeys, node_subject};
use super::rejection::Rejection;
use super::replay::{ReplayCache, Seen};
use super::responder::Responder;
use super::{Handler, Service, StartError};

/// One instance of a service.
#[derive(Debug)]
pub(crate) struct Instance {
    client: Client,
    admission: Admission,
    keyring: Keyring,
    responder: Responder,
    replay_cache: Mutex<ReplayCache>,
    /// One permit for each request in flight.
    slots: Arc<Semaphore>,
    slots_max: usize,
    waiting: KeyWaitBudget,
    running: Mutex<HashMap<Digest, InFlightRequest>>,
    counters: Counters,
    /// Stops the listeners for cancel messages.
    draining: CancellationToken,
    /// Drops all running handlers.
    stopped: CancellationToken,
}

/// The data needed to authenticate and apply a cancel for a request in flight.
#[derive(Debug)]
struct InFlightRequest {
    sender: PublicKey,
    key_id: KeyId,
    scheme: BusAuth,
    keys: Option<Arc<RouteKeys>>,
    cancel: CancellationToken,
}

/// A verified request that awaits its response.
struct AcceptedRequest {
    request: Arc<Verified<BusRequest>>,
    scheme: BusAuth,
    keys: Option<Arc<RouteKeys>>,
    incoming: async_nats::service::Request,
}

impl Instance {
    pub(crate) fn new(client: Client, service: &Service) -> Result<Self, StartError> {
        let mut id = [0; 16];
        rand::fill(&mut id).map_err(|aws_lc_rs::error::Unspecified| StartError::Randomness)?;
        let stopped = CancellationToken::new();
        let instance = KeyId(id);
        let key = service.identity.key().cloned();
        let key = key.ok_or_else(|| StartError::Service("its key is external".into()))?;
        Ok(Self {
            keyring: Keyring::new(client.clone(), Arc::clone(&key), instance, &service.nodes),
            client,
            responder: Responder { key, instance, signed: service.signed },
            admission: Admission {
                nodes: service.nodes.clone(),
                insecure: service.insecure,
                body_max: service.body_max,
            },
            replay_cache: Mutex::new(ReplayCache::new(HEADS_MAX)),
            slots: Arc::new(Semaphore::new(service.in_flight)),
            slots_max: service.in_flight,
            waiting: KeyWaitBudget::default(),
            running: Mutex::default(),
            counters: Counters::default(),
            draining: stopped.child_token(),
            stopped,
        })
    }

    pub(crate) fn counts(&self) -> Counts {
        let in_progress = self.slots_max.saturating_sub(self.slots.available_permits());
        self.counters.read(in_progress)
    }

    /// Stops listening for cancels. Requests in flight continue.
    pub(crate) fn start_draining(&self) {
        self.draining.cancel();
    }

    /// Drops all requests in flight.
    pub(crate) fn stop(&self) {
        self.stopped.cancel();
    }

    /// Returns a guard that calls [`Self::stop`] when dropped.
    pub(crate) fn stop_on_drop(&self) -> DropGuard {
        self.stopped.clone().drop_guard()
    }

    /// Receives requests until the endpoint is stopped.
    pub(crate) async fn serve(
        self: Arc<Self>,
        mut endpoint: Endpoint,
        handler: Handler,
        tasks: TaskTracker,
    ) {
        while let Some(incoming) = endpoint.next().await {
            let payload = incoming.message.payload.clone();
            let decoded = match self.admission.read(payload) {
                Ok(decoded) => decoded,
                Err(rejection) => {
                    self.reject(&incoming, rejection).await;
                    continue;
                }
            };
            let key_id = decoded.request.untrusted().envelope().key_id;
            let keys = self.keyring.find(decoded.node, key_id);
            if decoded.scheme == BusAuth::NONE || keys.is_some() {
                self.clone().accept(decoded, keys, incoming, &handler, &tasks).await;
                continue;
            }
            match self.waiting.enter(incoming.message.payload.len()) {
                Some(permit) => {
                    let task = self.clone().wait(
                        decoded,
                        incoming,
                        handler.clone(),
                        tasks.clone(),
                        permit,
                    );
                    tasks.spawn(task);
                }
                None => self.reject(&incoming, Rejection::NoRoom).await,
            }
        }
    }

    /// Waits for a request's keys, at most until its deadline.
    async fn wait(
        self: Arc<Self>,
        decoded: DecodedRequest,
        incoming: async_nats::service::Request,
        handler: Handler,
        tasks: TaskTracker,
        _permit: KeyWaitPermit,
    ) {
        let untrusted = decoded.request.untrusted();
        // The deadline is not authenticated yet, so cap it at the longest time that a node waits.
        let left = time_left(untrusted.deadline()).min(WAIT_MAX);
        let obtained = self.keyring.obtain(decoded.node, untrusted.envelope().key_id);
        match tokio::time::timeout(left, obtained).await {
            Ok(Some(keys)) => self.accept(decoded, Some(keys), incoming, &handler, &tasks).await,
            Ok(None) => self.reject(&incoming, Rejection::NoKeys).await,
            Err(_late) => self.reject(&incoming, Rejection::Late).await,
        }
    }

    /// Verifies a request whose keys are available, and starts its handler.
    async fn accept(
        self: Arc<Self>,
        decoded: DecodedRequest,
        keys: Option<Arc<RouteKeys>>,
        incoming: async_nats::service::Request,
        handler: &Handler,
        tasks: &TaskTracker,
    ) {
        let (scheme, now) = (decoded.scheme, clock::now());
        let verified = decoded.verify(keys.as_deref(), &incoming.message.subject, now);
        let verified = verified.and_then(|request| match self.remember(&request, now) {
            Seen::New => Ok(request),
            Seen::Before => Err(Rejection::Seen),
            Seen::NoRoom => Err(Rejection::NoRoom),
        });
        let accepted = match verified {
            Ok(request) => AcceptedRequest { request: Arc::new(request), scheme, keys, incoming },
            Err(rejection) => return self.reject(&incoming, rejection).await,
        };
        match self.slots.clone().try_acquire_owned() {
            Ok(slot) => {
                // Register before reading the next message, so that a cancel finds the request.
                let cancel = self.register(&accepted);
                tasks.spawn(self.run(accepted, handler.clone(), cancel, slot));
            }
            // Respond with an authenticated layer, so that the node can trust `no-effect`.
            Err(_full) => {
                let detail = "the service has too much to do; come again later";
                let refusal = Refusal::new(Status::UNAVAILABLE, detail).without_effect();
                self.send_response(&accepted, Err(refusal.after(RETRY_AFTER))).await;
            }
        }
    }

    fn remember(&self, request: &BusRequest, now: u64) -> Seen {
        let mut replay_cache = self.replay_cache.lock();
        replay_cache.remember(request.head(), request.deadline(), now)
    }

    async fn run(
        self: Arc<Self>,
        accepted: AcceptedRequest,
        handler: Handler,
        cancel: CancellationToken,
        _slot: OwnedSemaphorePermit,
    ) {
        let head = accepted.request.head();
        let AcceptedRequest { request, .. } = &accepted;
        let handled = async {
            let call = Call::new(request.clone(), cancel.clone()).map_err(|error| {
                Refusal::new(Status::BAD_REQUEST, format!("the target: {error}")).without_effect()
            })?;
            handler(call).await
        };
        // A panic in a handler fails only its own request.
        let handled = AssertUnwindSafe(handled).catch_unwind();
        let result = tokio::select! {
            biased;
            // [NAT-15] A cancelled request is stopped and gets no response.
            () = cancel.cancelled() => Err(&self.counters.cancelled),
            () = self.stopped.cancelled() => Err(&self.counters.cancelled),
            result = handled => Ok(result.unwrap_or_else(|_panic| {
                Err(Refusal::new(Status::INTERNAL_ERROR, "the service failed"))
            })),
            () = tokio::time::sleep(time_left(request.deadline())) => Err(&self.counters.late),
        };
        self.running.lock().remove(&head);
        match result {
            Ok(result) => self.send_response(&accepted, result).await,
            Err(counter) => {
                add(counter);
                // Stop any work that the handler spawned.
                cancel.cancel();
            }
        }
    }

    fn register(&self, accepted: &AcceptedRequest) -> CancellationToken {
        let cancel = CancellationToken::new();
        let envelope = accepted.request.envelope();
        let started = InFlightRequest {
            sender: envelope.sender,
            key_id: envelope.key_id,
            scheme: accepted.scheme,
            keys: accepted.keys.clone(),
            cancel: cancel.clone(),
        };
        let mut running = self.running.lock();
        running.insert(accepted.request.head(), started);
        cancel
    }

    /// Subscribes to each node's cancel subject.
    pub(crate) async fn listen_for_cancels(
        self: &Arc<Self>,
        tasks: &TaskTracker,
    ) -> Result<(), StartError> {
        for node in &self.admission.nodes {
            let subject = node_subject(*node, binding::BUS_CANCEL_SUFFIX);
            let subscribed = self.client.subscribe(subject).await;
            let cancels = subscribed.map_err(|error| StartError::Service(error.into()))?;
            tasks.spawn(self.clone().receive_cancels(cancels));
        }
        Ok(())
    }

    async fn receive_cancels(self: Arc<Self>, mut cancels: Subscriber) {
        let draining = self.draining.clone();
        while let Some(Some(message)) = draining.run_until_cancelled(cancels.next()).await {
            // Unknown and invalid cancels are ignored.
            let _known = self.cancel(message);
        }
    }

    /// Stops the request that a cancel names. Returns `None` if the request is unknown or the
    /// cancel is not from its node.
    fn cancel(&self, message: Message) -> Option<()> {
        let envelope = Envelope::decode(message.payload, 0).ok()?;
        let untrusted = envelope.untrusted();
        if untrusted.kind != BusKind::CANCEL {
            return None;
        }
        let head = untrusted.cancelled().ok()?;
        let running = self.running.lock();
        let started = running.get(&head)?;
        // [NAT-15] A cancel MUST be authenticated as its request was.
        if (untrusted.sender, untrusted.key_id) != (started.sender, started.key_id) {
            return None;
        }
        envelope.verify(head, proof(started.scheme, started.keys.as_deref())?).ok()?;
        started.cancel.cancel();
        Some(())
    }

    async fn reject(&self, incoming: &async_nats::service::Request, rejection: Rejection) {
        self.counters.reject(rejection);
        let error = async_nats::service::error::Error {
            status: rejection.to_string(),
            code: usize::from(rejection.status().0),
        };
        respond(incoming, Err(error)).await;
    }

    /// Responds with a serve layer.
    async fn send_response(&self, accepted: &AcceptedRequest, result: Result<Reply, Refusal>) {
        let max = self.client.server_info().max_payload;
        let keys = accepted.keys.as_deref();
        match self.responder.build(&accepted.request, accepted.scheme, keys, result, max) {
            Ok((status, bytes)) => {
                let succeeded = status < Status::BAD_REQUEST;
                add(if succeeded { &self.counters.answered } else { &self.counters.refused });
                respond(&accepted.incoming, Ok(bytes)).await;
            }
            // Even the error response failed. The request times out at the node.
            Err(error) => tracing::error!(%error, "can't build a response"),
        }
    }
}

/// The budget for requests that wait for keys.
#[derive(Debug)]
struct KeyWaitBudget {
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

/// Permits for one request and its bytes, released on drop.
type KeyWaitPermit = (OwnedSemaphorePermit, OwnedSemaphorePermit);

impl Default for KeyWaitBudget {
    fn default() -> Self {
        Self {
            requests: Arc::new(Semaphore::new(WAITING_MAX)),
            bytes: Arc::new(Semaphore::new(WAITING_BYTES)),
        }
    }
}

impl KeyWaitBudget {
    /// [NAT-22] Waiting requests beyond `service-waiting-max` or `service-waiting-bytes` MUST be
    /// rejected with 503.
    fn enter(&self, bytes: usize) -> Option<KeyWaitPermit> {
        let request = self.requests.clone().try_acquire_owned().ok()?;
        let bytes = u32::try_from(bytes).ok()?;
        Some((request, self.bytes.clone().try_acquire_many_owned(bytes).ok()?))
    }
}

async fn respond(
    incoming: &async_nats::service::Request,
    response: Result<Bytes, async_nats::service::error::Error>,
) {
    // This fails if the request has no reply subject or NATS is down.
    if let Err(error) = incoming.respond(response).await {
        tracing::debug!(%error, "can't send a response");
    }
}

fn proof(scheme: BusAuth, keys: Option<&RouteKeys>) -> Option<Proof<'_>> {
    match (scheme, keys) {
        (BusAuth::NONE, _) => Some(Proof::NoneWanted),
        (BusAuth::MAC, Some(keys)) => Some(Proof::Mac(&keys.request_key)),
        (BusAuth::SIGNATURE, _) => Some(Proof::Signature),
        _ => None,
    }
}

fn time_left(deadline: u64) -> Duration {
    Micros(deadline).time_left()
}

const HEADS_MAX: usize = limits::SERVICE_HEADS_MAX as usize;
const WAITING_MAX: usize = limits::SERVICE_WAITING_MAX as usize;
const WAITING_BYTES: usize = limits::SERVICE_WAITING_BYTES as usize;
const WAIT_MAX: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
/// Retry delay in seconds: about the time that a service needs to clear a full load.
const RETRY_AFTER: u64 = 1;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn requests_waiting_for_keys_are_bounded() {
        // [NAT-22]
        let waiting = KeyWaitBudget::default();
        let all: Vec<_> = (0..WAITING_MAX).map(|_| waiting.enter(1).unwrap()).collect();
        assert!(waiting.enter(1).is_none());
        drop(all);
        let large = waiting.enter(WAITING_BYTES).unwrap();
        assert!(waiting.enter(1).is_none());
        drop(large);
        assert!(waiting.enter(1).is_some());
    }
}

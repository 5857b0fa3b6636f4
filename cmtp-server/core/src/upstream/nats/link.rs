//! A NATS connection that always reconnects.
//!
//! A link outlives its connections. They all subscribe to the same inbox, so a reply may arrive on
//! a later connection than its request took.

mod connection;
mod health;
mod inflow;
mod sender;
mod task;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use async_nats::{Client, Subject};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub(super) use self::inflow::{Chunk, Chunks, Inflow, StreamRequest};
pub(super) use self::sender::Outgoing;
use self::sender::{Room, Sender};
use crate::upstream::nats::BusMetrics;
use crate::upstream::nats::endpoint::NatsEndpoint;
use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::inner_calls::InnerCalls;
use crate::upstream::nats::isolation::{Lane, Subjects};
use crate::upstream::nats::keys::KeyIssuer;
use crate::upstream::nats::links::Links;
use crate::upstream::nats::replies::{PendingReply, Published, Received, Replies};
use crate::upstream::nats::troubles::TroubleKind;

/// A connection to NATS. Dropping it closes the connection.
pub struct NatsLink {
    state: Arc<LinkState>,
    _running: AbortOnDropHandle<()>,
}

/// The place of a link among the node's links.
pub(super) struct LinkSettings {
    pub(super) lane: Lane,
    pub(super) links: Weak<Links>,
    pub(super) endpoint: NatsEndpoint,
    /// The keys to serve to services. Set only on the main link.
    pub(super) keys: Option<Arc<KeyIssuer>>,
    pub(super) inner_calls: Option<InnerCalls>,
    pub(super) metrics: BusMetrics,
}

/// State shared by a link and its background task.
struct LinkState {
    lane: Lane,
    name: String,
    links: Weak<Links>,
    endpoint: NatsEndpoint,
    keys: Option<Arc<KeyIssuer>>,
    inner_calls: Option<InnerCalls>,
    prefix: String,
    replies: Arc<Replies>,
    attempt: watch::Sender<ConnectAttempt>,
    /// Number of connections opened so far.
    connections: AtomicU64,
    /// Notified when the connection is lost or established.
    changed: watch::Sender<()>,
    /// The server denied the inbox subscription, so no replies can arrive. Survives a reconnect.
    is_inbox_denied: AtomicBool,
    /// The server denied the inbox subscription, or reported its subscription limit, on the current
    /// connection.
    is_subscription_denied: AtomicBool,
    /// The server denied the subscription for key requests, or for inner calls.
    is_key_subject_denied: AtomicBool,
    /// The node forced a reconnect to find out whether its permissions have changed.
    is_probing: AtomicBool,
    /// The server has announced the next loss, for a cause that is no reply.
    is_loss_announced: AtomicBool,
    /// Warnings already logged for the current connection.
    logged: Mutex<HashSet<String>>,
    metrics: BusMetrics,
}

/// The state of the latest connection attempt.
enum ConnectAttempt {
    Pending,
    Failed,
    Ready(Arc<Sender>),
}

/// A request that has been handed to a connection. It keeps that connection open.
pub(super) struct SentRequest {
    pending: PendingReply,
    _sender: Arc<Sender>,
    _link: Arc<NatsLink>,
}

impl NatsLink {
    /// Starts connecting in the background.
    pub(super) fn open(settings: LinkSettings) -> Arc<Self> {
        settings.metrics.links.inc();
        let state = Arc::new(LinkState::new(settings));
        let running = tokio::spawn(task::run(Arc::clone(&state)));
        Arc::new(Self { state, _running: AbortOnDropHandle::new(running) })
    }

    /// Returns the client, waiting for a connection attempt in progress. Returns `None` if it
    /// fails.
    pub async fn client(&self) -> Option<Client> {
        Some(self.sender().await?.client.clone())
    }

    async fn sender(&self) -> Option<Arc<Sender>> {
        if let ConnectAttempt::Ready(sender) = &*self.state.attempt.borrow()
            && sender.is_connected()
        {
            return Some(Arc::clone(sender));
        }
        let has_ended = |attempt: &ConnectAttempt| match attempt {
            ConnectAttempt::Pending => false,
            ConnectAttempt::Failed => true,
            ConnectAttempt::Ready(sender) => sender.is_connected(),
        };
        match &*self.state.attempt.subscribe().wait_for(has_ended).await.ok()? {
            ConnectAttempt::Ready(sender) => Some(Arc::clone(sender)),
            _ => None,
        }
    }

    /// Returns a receiver that is notified when the connection is lost or established.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.state.changed.subscribe()
    }

    /// Returns whether the latest attempt to connect has failed.
    pub(super) fn is_down(&self) -> bool {
        self.state.is_down()
    }

    /// Returns whether the server has denied the subscription for key requests, or for inner calls.
    pub(super) fn is_denied(&self) -> bool {
        self.state.is_key_subject_denied.load(Ordering::Relaxed)
    }

    pub(super) fn inner_calls(&self) -> Option<&InnerCalls> {
        self.state.inner_calls.as_ref()
    }

    /// Publishes a message that expects no reply.
    pub(super) async fn publish(&self, subject: Subject, payload: Bytes) {
        if let Some(sender) = self.sender().await {
            // The message is lost if NATS is down.
            let _published = sender.client.publish(subject, payload).await;
        }
    }

    /// Waits until a connection has room for a payload of `length` bytes.
    pub(super) async fn reserve(&self, length: usize) -> Result<Room, RequestFailure> {
        self.sender().await.ok_or(RequestFailure::Down)?.reserve(length).await
    }

    /// Returns whether `room` is on the connection that takes new requests.
    pub(super) fn is_current(&self, room: &Room) -> bool {
        let attempt = self.state.attempt.borrow();
        matches!(&*attempt, ConnectAttempt::Ready(it) if Arc::ptr_eq(it, &room.sender) && it.is_connected())
    }

    /// Publishes a request of the route with these `subjects`. After an error, nothing is sent.
    pub(super) async fn publish_request(
        self: Arc<Self>,
        room: Room,
        request: Outgoing<'_>,
        subjects: &Arc<Subjects>,
    ) -> Result<SentRequest, RequestFailure> {
        if self.state.is_inbox_denied.load(Ordering::Relaxed) {
            return Err(RequestFailure::InboxDenied);
        }
        let sender = Arc::clone(&room.sender);
        let published = Published {
            subject: request.subject.into(),
            route: Arc::clone(subjects),
            connection: sender.id,
            is_write: request.is_write,
            time: Instant::now(),
        };
        let (mut pending, reply) =
            self.state.replies.register(published).ok_or(RequestFailure::Full)?;
        if let Some(stream) = request.stream {
            pending.stream_to(stream.open(&sender));
        }
        if let Err(failure) = room.publish(request, reply).await {
            pending.withdraw();
            return Err(failure);
        }
        Ok(SentRequest { pending, _sender: sender, _link: self })
    }
}

impl Drop for NatsLink {
    fn drop(&mut self) {
        self.state.metrics.links.dec();
    }
}

impl LinkState {
    fn new(
        LinkSettings { lane, links, endpoint, keys, inner_calls, metrics }: LinkSettings,
    ) -> Self {
        let mut prefix = cmtp_bus::inbox_prefix(endpoint.url.borrow().reveal());
        prefix.insert_str(prefix.rfind('.').map_or(0, |dot| dot + 1), INBOX_MARK);
        Self {
            lane,
            name: lane.name(),
            links,
            endpoint,
            keys,
            inner_calls,
            replies: Arc::new(Replies::new(&prefix, metrics.clone())),
            prefix,
            attempt: watch::Sender::new(ConnectAttempt::Pending),
            connections: AtomicU64::new(0),
            changed: watch::Sender::new(()),
            is_inbox_denied: AtomicBool::new(false),
            is_subscription_denied: AtomicBool::new(false),
            is_key_subject_denied: AtomicBool::new(false),
            is_probing: AtomicBool::new(false),
            is_loss_announced: AtomicBool::new(false),
            logged: Mutex::default(),
            metrics,
        }
    }

    fn is_down(&self) -> bool {
        matches!(*self.attempt.borrow(), ConnectAttempt::Failed)
    }

    fn set_attempt(&self, attempt: ConnectAttempt) {
        self.attempt.send_replace(attempt);
        self.changed.send_replace(());
    }
}

impl Drop for LinkState {
    fn drop(&mut self) {
        for kind in [TroubleKind::Connection, TroubleKind::Shutdown, TroubleKind::Subscription] {
            self.metrics.troubles.clear(kind, &self.prefix);
        }
    }
}

impl SentRequest {
    /// Waits for the next message on the reply subject. Only an acknowledgement is followed by another.
    pub(super) async fn next(&mut self) -> Result<Received, RequestFailure> {
        self.pending.next().await
    }

    /// Waits for the next message of a stream, starting with its first reply.
    pub(super) async fn next_chunk(&mut self) -> Result<Chunk, RequestFailure> {
        let chunks = self.pending.chunks.as_mut().ok_or(RequestFailure::ConnectionLost)?;
        chunks.recv().await.ok_or(RequestFailure::ConnectionLost)?
    }

    /// Returns the failure that has followed the last message of a stream so far.
    pub(super) fn failure_after_end(&mut self) -> Option<RequestFailure> {
        self.pending.chunks.as_mut()?.try_recv().ok()?.err()
    }
}

/// [NAT-60] Returns whether the node may publish on `reply`, a subject that another client has chosen.
///
/// That client could otherwise reach a service, or forge a reply, with the node's permissions.
pub fn may_answer(reply: &str) -> bool {
    reply.starts_with('_') && !reply.split('.').any(|token| token.starts_with(INBOX_MARK))
}

/// The start of the random token in a link's inbox. It also identifies the inboxes of other nodes.
const INBOX_MARK: &str = "cmtpd-";

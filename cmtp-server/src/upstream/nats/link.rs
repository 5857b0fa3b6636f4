//! A NATS connection that always reconnects.
//!
//! A link outlives its connections. They all subscribe to the same inbox, so a reply may arrive on
//! a later connection than its request took. A reply with a header that async-nats can't parse
//! breaks the connection. Each route therefore has its own link, so that a faulty service affects
//! only its own callers.

mod connection;
mod health;

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::header::HeaderMap;
use async_nats::{Client, Event, Message, StatusCode, Subject};
use bytes::Bytes;
use cmtp_bus::BusUrl;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::upstream::nats::endpoint::NatsEndpoint;
use crate::upstream::nats::keys::KeyIssuer;
use crate::upstream::nats::link::connection::Connection;
use crate::upstream::nats::replies::{ConnectionId, Forbidden, Replies, acknowledging_stream};
use crate::upstream::nats::troubles::TroubleKind;
use crate::upstream::nats::{BusMetrics, RequestFailure};

/// A connection to NATS. Dropping it closes the connection.
pub(crate) struct Link {
    state: Arc<LinkState>,
    _running: AbortOnDropHandle<()>,
}

/// State shared by a link and its background task.
struct LinkState {
    endpoint: NatsEndpoint,
    /// The subject that this link carries, or empty for the main connection.
    subject: String,
    /// Whether the subject varies with the target, so that streams can't be looked up in advance.
    is_pattern: bool,
    /// The keys to serve to services. Set only on the main connection.
    keys: Option<Arc<KeyIssuer>>,
    prefix: String,
    replies: Arc<Replies>,
    client: watch::Sender<Attempt>,
    /// Number of connections opened so far.
    connections: AtomicU64,
    /// Notified when the connection is lost or established.
    changed: watch::Sender<()>,
    /// Notified when the connection in use breaks.
    lost: Notify,
    /// The server denied the inbox subscription, so no replies can arrive. Survives a reconnect.
    is_inbox_denied: AtomicBool,
    /// The server denied the inbox subscription, or reported its subscription limit, on the current
    /// connection.
    is_subscription_denied: AtomicBool,
    /// The server denied the subscription for key requests.
    is_key_subject_denied: AtomicBool,
    /// The node forced a reconnect to find out whether its permissions have changed.
    is_probing: AtomicBool,
    /// The server has reached its connection limit.
    is_at_connection_limit: AtomicBool,
    /// A connection loss is not logged yet. The message depends on whether all of NATS is down.
    is_loss_unlogged: AtomicBool,
    /// Warnings already logged for the current connection.
    logged: Mutex<HashSet<String>>,
    metrics: BusMetrics,
}

/// The state of the latest connection attempt.
enum Attempt {
    Pending,
    Failed,
    /// A client exists, although it may currently be reconnecting.
    Ready(Arc<Client>, ConnectionId),
}

impl Link {
    /// Starts connecting in the background. `subject` is empty for the main connection.
    pub(super) fn open(
        endpoint: NatsEndpoint,
        subject: &str,
        is_pattern: bool,
        keys: Option<Arc<KeyIssuer>>,
        metrics: BusMetrics,
    ) -> Self {
        metrics.links.inc();
        let state = Arc::new(LinkState::new(endpoint, subject, is_pattern, keys, metrics));
        let running = tokio::spawn(run(Arc::clone(&state)));
        Self { state, _running: AbortOnDropHandle::new(running) }
    }

    /// Returns the client, waiting for a connection attempt in progress. Returns `None` if it
    /// fails.
    pub(crate) async fn client(&self) -> Option<Arc<Client>> {
        Some(self.connection().await?.0)
    }

    async fn connection(&self) -> Option<(Arc<Client>, ConnectionId)> {
        if let Attempt::Ready(client, id) = &*self.state.client.borrow() {
            return Some((Arc::clone(client), *id));
        }
        let mut attempts = self.state.client.subscribe();
        match &*attempts.wait_for(|attempt| !matches!(attempt, Attempt::Pending)).await.ok()? {
            Attempt::Ready(client, id) => Some((Arc::clone(client), *id)),
            _ => None,
        }
    }

    /// Returns a receiver that is notified when the connection is lost or established.
    pub(crate) fn changed(&self) -> watch::Receiver<()> {
        self.state.changed.subscribe()
    }

    /// Returns whether the server's connection limit rejected this link, so that another must be
    /// used.
    pub(super) fn is_at_connection_limit(&self) -> bool {
        self.state.is_at_connection_limit.load(Ordering::Relaxed)
    }

    /// Publishes a message that expects no reply.
    pub(super) async fn publish(&self, subject: Subject, payload: Bytes) {
        if let Some(client) = self.client().await {
            // The message is lost if NATS is down.
            let _published = client.publish(subject, payload).await;
        }
    }

    /// Publishes a request and waits for its reply. The caller must apply a timeout.
    ///
    /// [NAT-27] The request is published once. If the connection is lost, a write keeps waiting. A read fails,
    /// because its caller can repeat it.
    /// Dropping the future frees the reply slot. A reply that arrives later is counted and dropped.
    pub(super) async fn request(
        &self,
        subject: &str,
        headers: HeaderMap,
        payload: Bytes,
        is_write: bool,
    ) -> Result<Message, RequestFailure> {
        let (client, connection) = self.connection().await.ok_or(RequestFailure::Down)?;
        if client.connection_state() != State::Connected {
            return Err(RequestFailure::Down);
        }
        let state = &self.state;
        if state.is_inbox_denied.load(Ordering::Relaxed) {
            return Err(RequestFailure::InboxDenied);
        }
        let lost = state.lost.notified();
        let mut pending =
            state.replies.register(subject, connection).ok_or(RequestFailure::Full)?;
        {
            // The client batches concurrent publishes into one write.
            let (subject, reply) = (subject.to_owned(), pending.subject());
            let mut publishing = pin!(async {
                if headers.is_empty() {
                    client.publish_with_reply(subject, reply, payload).await
                } else {
                    client.publish_with_reply_and_headers(subject, reply, headers, payload).await
                }
            });
            // A request that fails while the client's queue is full was not sent.
            tokio::select! {
                biased;
                published = &mut publishing => published.map_err(RequestFailure::from)?,
                _lost = &mut pending.reply => return Err(RequestFailure::Down),
            }
        }
        let reply = tokio::select! {
            biased;
            reply = &mut pending.reply => reply,
            () = lost, if !is_write => return Err(RequestFailure::ConnectionLost),
        };
        let message = match reply {
            Ok(Ok(message)) => message,
            Ok(Err(Forbidden)) => return Err(RequestFailure::Forbidden),
            Err(_lost) => return Err(RequestFailure::InboxLost),
        };
        // [NAT-5] A subject without responders fails immediately with 503.
        if message.status == Some(StatusCode::NO_RESPONDERS) {
            return Err(RequestFailure::NoResponders);
        }
        match acknowledging_stream(&message) {
            Some(stream) if state.is_acknowledging(&client, &stream, subject).await => {
                Err(RequestFailure::StreamAck(stream))
            }
            _ => Ok(message),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.state.metrics.links.dec();
        for kind in [
            TroubleKind::Connection,
            TroubleKind::Shutdown,
            TroubleKind::Subscription,
            TroubleKind::Stream,
        ] {
            self.state.metrics.troubles.clear(kind, &self.state.subject);
        }
    }
}

/// The reason that a connection takes no more requests.
enum Ending {
    Closed,
    UrlChanged,
    /// Its server is shutting down, and this connection takes over.
    Replaced(Box<Connection>),
}

/// Keeps the link connected until it is dropped.
async fn run(state: Arc<LinkState>) {
    let mut urls = state.endpoint.url.subscribe();
    let mut draining = JoinSet::new();
    loop {
        let (mut connection, url) = state.connect(&mut urls).await;
        loop {
            let ending = tokio::select! {
                ending = state.serve(&mut connection, &url) => ending,
                _changed = urls.changed() => Ending::UrlChanged,
            };
            while draining.try_join_next().is_some() {}
            let replies = Arc::clone(&state.replies);
            match ending {
                Ending::Closed => break,
                Ending::UrlChanged => {
                    draining.spawn(connection.drain(replies, Duration::ZERO));
                    break;
                }
                Ending::Replaced(next) => {
                    draining.spawn(connection.drain(replies, OVERLAP));
                    connection = *next;
                }
            }
        }
        // New requests wait for the next attempt.
        state.set_attempt(Attempt::Pending);
        sleep(RETRY_DELAY_MIN).await;
    }
}

impl LinkState {
    fn new(
        endpoint: NatsEndpoint,
        subject: &str,
        is_pattern: bool,
        keys: Option<Arc<KeyIssuer>>,
        metrics: BusMetrics,
    ) -> Self {
        let prefix = cmtp_bus::inbox_prefix(endpoint.url.borrow().reveal());
        Self {
            endpoint,
            subject: subject.to_owned(),
            is_pattern,
            keys,
            replies: Arc::new(Replies::new(&prefix, metrics.clone())),
            prefix,
            client: watch::Sender::new(Attempt::Pending),
            connections: AtomicU64::new(0),
            changed: watch::Sender::new(()),
            lost: Notify::new(),
            is_inbox_denied: AtomicBool::new(false),
            is_subscription_denied: AtomicBool::new(false),
            is_key_subject_denied: AtomicBool::new(false),
            is_probing: AtomicBool::new(false),
            is_at_connection_limit: AtomicBool::new(false),
            is_loss_unlogged: AtomicBool::new(false),
            logged: Mutex::default(),
            metrics,
        }
    }

    /// Connects, and retries until that succeeds. Also returns the URL that it used.
    async fn connect(&self, urls: &mut watch::Receiver<BusUrl>) -> (Connection, BusUrl) {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let url = urls.borrow_and_update().clone();
            match Connection::open(self, &url).await {
                Ok(connection) => return (connection, url),
                Err(error) => self.on_connect_error(&error),
            }
            self.set_attempt(Attempt::Failed);
            delay = if self.is_at_connection_limit.load(Ordering::Relaxed) {
                RETRY_DELAY_AT_LIMIT
            } else {
                (delay * 2).min(RETRY_DELAY_MAX)
            };
            let _either = timeout(delay, urls.changed()).await;
        }
    }

    /// Uses `connection` for new requests until it closes or is replaced.
    async fn serve(&self, connection: &mut Connection, url: &BusUrl) -> Ending {
        let id = connection.id;
        let client = Arc::clone(&connection.client);
        let server = connection.server.clone();
        let discover = || self.endpoint.discover(url, &server, &client.server_info());
        discover();
        self.set_attempt(Attempt::Ready(Arc::clone(&client), id));
        let (is_shutting_down, mut notice) = watch::channel(false);
        let on_event = |event: Event| {
            if matches!(event, Event::LameDuckMode | Event::Connected) {
                is_shutting_down.send_replace(event == Event::LameDuckMode);
            }
            self.on_event(event, id);
        };
        // [NAT-28] After a notice, the connection stays in use until the next one is open.
        let replacement = async {
            loop {
                // The client reports no event when the announced servers change.
                let has_notice =
                    timeout(DISCOVERY_INTERVAL, notice.wait_for(|it| *it)).await.is_ok();
                discover();
                if has_notice {
                    if let Ok(next) = Connection::open(self, url).await {
                        return Box::new(next);
                    }
                    sleep(RETRY_DELAY_MAX).await;
                }
            }
        };
        tokio::select! {
            next = replacement => return Ending::Replaced(next),
            () = connection.receive(&self.replies, on_event) => self.on_closed(&client),
            () = self.monitor(&client) => {}
        }
        discover();
        Ending::Closed
    }

    fn set_attempt(&self, attempt: Attempt) {
        self.client.send_replace(attempt);
        self.changed.send_replace(());
    }
}

/// Time for the subscriptions of a new connection to reach all servers, before the old one closes.
const OVERLAP: Duration = Duration::from_secs(1);
/// Interval at which a connected link passes the announced servers on to the other links.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before a closed client is replaced. Doubles after each failed attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);
/// Delay after the server has reported its connection limit.
const RETRY_DELAY_AT_LIMIT: Duration = Duration::from_secs(60);

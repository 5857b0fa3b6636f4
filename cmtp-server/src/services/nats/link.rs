//! A NATS connection that always reconnects.
//!
//! async-nats restores a lost connection, and this module replaces a client that has closed
//! permanently. A reply with a header that async-nats can't parse breaks the connection. Each route
//! therefore has its own link, so that a faulty service affects only its own callers.

mod health;

use std::collections::HashSet;
use std::future::ready;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::header::HeaderMap;
use async_nats::{
    Client, ConnectError, ConnectErrorKind, Message, StatusCode, Subject, Subscriber,
};
use bytes::Bytes;
use cmtp_client::bus::{self, BusUrl};
use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::services::nats::endpoint::Place;
use crate::services::nats::keys::{self, Keys};
use crate::services::nats::replies::{Forbidden, Replies, acknowledged};
use crate::services::nats::troubles::Kind;
use crate::services::nats::{BusMetrics, PING_INTERVAL, REPLIES_MAX, Unanswered};

/// A connection to NATS. Dropping it closes the connection.
pub(crate) struct Link {
    line: Arc<Line>,
    _running: AbortOnDropHandle<()>,
}

/// State shared by a link, its background task and the client's event callback.
struct Line {
    place: Place,
    /// The subject that this link carries, or empty for the main connection.
    subject: String,
    /// Whether the subject varies with the target, so that streams can't be looked up in advance.
    is_pattern: bool,
    /// The keys to serve to services. Set only on the main connection.
    keys: Option<Arc<Keys>>,
    prefix: String,
    replies: Arc<Replies>,
    client: watch::Sender<Attempt>,
    /// Notified when the connection is lost or established.
    changed: watch::Sender<()>,
    /// The server denied the inbox subscription, so no replies can arrive. Survives a reconnect.
    is_deaf: AtomicBool,
    /// The server denied the inbox subscription, or reported its subscription limit, on the current
    /// connection.
    is_unheard: AtomicBool,
    /// The server denied the subscription for key requests.
    is_keyless: AtomicBool,
    /// The node forced a reconnect to find out whether its permissions have changed.
    is_looking: AtomicBool,
    /// The server has reached its connection limit.
    is_crowded: AtomicBool,
    /// A connection loss is not logged yet. The message depends on whether all of NATS is down.
    is_unsaid: AtomicBool,
    /// Warnings already logged for the current connection.
    said: Mutex<HashSet<String>>,
    metrics: BusMetrics,
}

/// The state of the latest connection attempt.
enum Attempt {
    Begun,
    Failed,
    /// A client exists, although it may currently be reconnecting.
    Made(Arc<Client>),
}

impl Link {
    /// Starts connecting in the background. `subject` is empty for the main connection.
    pub(super) fn open(
        place: Place,
        subject: &str,
        is_pattern: bool,
        keys: Option<Arc<Keys>>,
        metrics: BusMetrics,
    ) -> Self {
        metrics.links.inc();
        let line = Arc::new(Line::new(place, subject, is_pattern, keys, metrics));
        let running = tokio::spawn(run(Arc::clone(&line)));
        Self { line, _running: AbortOnDropHandle::new(running) }
    }

    /// Returns the client, waiting for a connection attempt in progress. Returns `None` if it
    /// fails.
    pub(crate) async fn client(&self) -> Option<Arc<Client>> {
        if let Attempt::Made(client) = &*self.line.client.borrow() {
            return Some(Arc::clone(client));
        }
        let mut attempts = self.line.client.subscribe();
        match &*attempts.wait_for(|attempt| !matches!(attempt, Attempt::Begun)).await.ok()? {
            Attempt::Made(client) => Some(Arc::clone(client)),
            _ => None,
        }
    }

    /// Returns a receiver that is notified when the connection is lost or established.
    pub(crate) fn changed(&self) -> watch::Receiver<()> {
        self.line.changed.subscribe()
    }

    /// Returns whether the server's connection limit rejected this link, so that another must be
    /// used.
    pub(super) fn is_crowded(&self) -> bool {
        self.line.is_crowded.load(Ordering::Relaxed)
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
    /// Dropping the future frees the reply slot. A reply that arrives later is counted and dropped.
    pub(super) async fn request(
        &self,
        subject: &str,
        headers: HeaderMap,
        payload: Bytes,
    ) -> Result<Message, Unanswered> {
        let client = self.client().await.ok_or(Unanswered::Down)?;
        if client.connection_state() != State::Connected {
            return Err(Unanswered::Down);
        }
        let line = &self.line;
        if line.is_deaf.load(Ordering::Relaxed) {
            return Err(Unanswered::Deaf);
        }
        let mut waiting = line.replies.begin(subject).ok_or(Unanswered::Full)?;
        {
            // The client batches concurrent publishes into one write.
            let (subject, reply) = (subject.to_owned(), waiting.subject());
            let mut publishing = pin!(async {
                if headers.is_empty() {
                    client.publish_with_reply(subject, reply, payload).await
                } else {
                    client.publish_with_reply_and_headers(subject, reply, headers, payload).await
                }
            });
            // If the connection is lost while the client's queue is full, the request was not sent.
            tokio::select! {
                biased;
                published = &mut publishing => published.map_err(Unanswered::from)?,
                _lost = &mut waiting.reply => return Err(Unanswered::Down),
            }
        }
        let message = match (&mut waiting.reply).await {
            Ok(Ok(message)) => message,
            Ok(Err(Forbidden)) => return Err(Unanswered::Forbidden),
            Err(_lost) => return Err(Unanswered::Lost),
        };
        // [NAT-5] A subject without responders fails immediately with 503.
        if message.status == Some(StatusCode::NO_RESPONDERS) {
            return Err(Unanswered::NoResponders);
        }
        match acknowledged(&message) {
            Some(stream) if line.is_recording(&client, &stream, subject).await => {
                Err(Unanswered::Recorded(stream))
            }
            _ => Ok(message),
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.line.metrics.links.dec();
        for kind in [Kind::Connection, Kind::Leaving, Kind::Listening, Kind::Stream] {
            self.line.metrics.troubles.end(kind, &self.line.subject);
        }
    }
}

/// Connects, and replaces the client whenever it closes. Runs until the link is dropped.
async fn run(line: Arc<Line>) {
    let (mut pause, mut url) = (PAUSE_MIN, line.place.url.subscribe());
    loop {
        let reached = url.borrow_and_update().clone();
        match line.connect(&reached).await {
            Ok((client, received, _giving)) => {
                pause = PAUSE_MIN;
                line.client.send_replace(Attempt::Made(Arc::new(client.clone())));
                line.changed.send_replace(());
                tokio::select! {
                    () = receive(received, &line.replies) => line.ended(&client),
                    () = line.tend(&client) => {}
                    _other_url = url.changed() => line.replies.lose(),
                }
                // New requests wait for the next attempt.
                line.client.send_replace(Attempt::Begun);
            }
            Err(error) => {
                line.failed(&error);
                line.client.send_replace(Attempt::Failed);
                let is_crowded = line.is_crowded.load(Ordering::Relaxed);
                pause = if is_crowded { PAUSE_CROWDED } else { (pause * 2).min(PAUSE_MAX) };
            }
        }
        line.changed.send_replace(());
        let _either = timeout(pause, url.changed()).await;
    }
}

/// Delivers replies until the client closes.
async fn receive(mut received: Subscriber, replies: &Replies) {
    while let Some(message) = received.next().await {
        replies.deliver(message);
    }
}

impl Line {
    fn new(
        place: Place,
        subject: &str,
        is_pattern: bool,
        keys: Option<Arc<Keys>>,
        metrics: BusMetrics,
    ) -> Self {
        let prefix = bus::inbox_prefix(place.url.borrow().reveal());
        Self {
            place,
            subject: subject.to_owned(),
            is_pattern,
            keys,
            replies: Arc::new(Replies::new(&prefix, metrics.clone())),
            prefix,
            client: watch::Sender::new(Attempt::Begun),
            changed: watch::Sender::new(()),
            is_deaf: AtomicBool::new(false),
            is_unheard: AtomicBool::new(false),
            is_keyless: AtomicBool::new(false),
            is_looking: AtomicBool::new(false),
            is_crowded: AtomicBool::new(false),
            is_unsaid: AtomicBool::new(false),
            said: Mutex::default(),
            metrics,
        }
    }

    /// Connects and subscribes. Key requests are served until the returned handle is dropped.
    async fn connect(
        self: &Arc<Self>,
        url: &BusUrl,
    ) -> Result<(Client, Subscriber, Option<AbortOnDropHandle<()>>), ConnectError> {
        let name = format!("cmtpd {}", self.subject);
        let client = bus::connect_with(url.reveal(), |options| {
            let line = Arc::downgrade(self);
            let is_tls = self.place.is_tls.load(Ordering::Relaxed);
            let options = if is_tls { options.require_tls(true) } else { options };
            options
                .name(name.trim_end())
                .custom_inbox_prefix(&self.prefix)
                .subscription_capacity(REPLIES_MAX)
                .ping_interval(PING_INTERVAL)
                // After that, `run` takes over. It reports the error and stops when the link is
                // dropped.
                .max_reconnects(RECONNECTS)
                .event_callback(move |event| {
                    if let Some(line) = line.upgrade() {
                        line.hear(event);
                    }
                    ready(())
                })
        });
        let client = client.await?;
        if client.server_info().tls_required {
            self.place.is_tls.store(true, Ordering::Relaxed);
        }
        let unsubscribed = |error| ConnectError::with_source(ConnectErrorKind::Io, error);
        let received = client.subscribe(self.replies.subject()).await.map_err(unsubscribed)?;
        let Some(keys) = &self.keys else { return Ok((client, received, None)) };
        let asks = client.subscribe(keys.subject()).await.map_err(unsubscribed)?;
        let refused = self.metrics.refused_asks.clone();
        let giving = tokio::spawn(keys::give(Arc::clone(keys), client.clone(), asks, refused));
        Ok((client, received, Some(AbortOnDropHandle::new(giving))))
    }
}

/// Number of immediate reconnect attempts that the client makes by itself.
const RECONNECTS: usize = 2;
/// Delay before a closed client is replaced. Doubles after each failed attempt.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Delay after the server has reported its connection limit.
const PAUSE_CROWDED: Duration = Duration::from_secs(60);

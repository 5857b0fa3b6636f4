//! A NATS connection that always reconnects.
//!
//! async-nats restores a lost connection, and this module replaces a client that has closed
//! permanently. A reply with a header that async-nats can't parse breaks the connection. Each route
//! therefore has its own link, so that a faulty service affects only its own callers.

use std::collections::HashSet;
use std::future::ready;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::header::HeaderMap;
use async_nats::{
    Client, ConnectError, ConnectErrorKind, Event, Message, StatusCode, Subject, Subscriber,
};
use bytes::Bytes;
use cmtp_client::bus::{self, BusUrl};
use cmtp_client::printable;
use futures::StreamExt;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::services::nats::keys::{self, Keys};
use crate::services::nats::replies::{Forbidden, Replies, acknowledged};
use crate::services::nats::server_fault::Complaint;
use crate::services::nats::troubles::Kind;
use crate::services::nats::{BusMetrics, PING_INTERVAL, REPLIES_MAX, Unanswered, streams};

/// A connection to NATS. Dropping it closes the connection.
pub(crate) struct Link {
    line: Arc<Line>,
    _running: AbortOnDropHandle<()>,
}

/// The NATS URL and related state, shared by all links.
#[derive(Clone)]
pub(super) struct Place {
    url: Arc<watch::Sender<BusUrl>>,
    /// Set once a server has required TLS. All later connections then require it too.
    is_tls: Arc<AtomicBool>,
    /// Whether any route has a layered service, which needs to request keys.
    is_layered: Arc<AtomicBool>,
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

impl Place {
    pub(super) fn new(url: BusUrl) -> Self {
        Self {
            url: Arc::new(watch::Sender::new(url)),
            is_tls: Arc::default(),
            is_layered: Arc::default(),
        }
    }

    /// Records that layered services need to request keys.
    pub(super) fn keys_are_needed(&self) {
        self.is_layered.store(true, Ordering::Relaxed);
    }

    /// Makes all links reconnect if `url` differs from the current one.
    pub(super) fn change(&self, url: &BusUrl) {
        self.url.send_if_modified(|there| {
            let is_other = there != url;
            if is_other {
                there.clone_from(url);
                self.is_tls.store(false, Ordering::Relaxed);
            }
            is_other
        });
    }
}

impl Link {
    /// Starts connecting in the background.
    pub(super) fn open(
        place: Place,
        (subject, is_pattern): (&str, bool),
        keys: Option<Arc<Keys>>,
        metrics: BusMetrics,
    ) -> Self {
        metrics.links.inc();
        let line = Arc::new(Line::new(place, (subject, is_pattern), keys, metrics));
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
        (subject, is_pattern): (&str, bool),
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

    /// Handles a connection event from the client.
    fn hear(&self, event: Event) {
        match event {
            Event::Connected => self.made(),
            Event::Disconnected => {
                let is_news = !self.is_looking.load(Ordering::Relaxed);
                if is_news {
                    self.metrics.losses.inc();
                    self.said().clear();
                    self.is_unsaid.store(true, Ordering::Relaxed);
                }
                self.lost("the connection was lost", is_news && self.subject.is_empty());
            }
            Event::LameDuckMode => {
                let text = "the bus's server is about to stop, and the connection to it with it";
                if self.metrics.troubles.begin(Kind::Leaving, &self.subject, text) {
                    tracing::warn!("{text}");
                }
            }
            Event::SlowConsumer(_) => {
                self.metrics.dropped.inc();
                self.say_once("more comes from the bus than the node takes: some of it is dropped");
            }
            Event::ServerError(error) => {
                let text = error.to_string();
                self.complained(text.strip_prefix("nats: ").unwrap_or(&text));
            }
            // The client either reconnects or closes.
            Event::ClientError(_) | Event::Draining | Event::Closed => {}
        }
    }

    /// Handles a closed client by failing its pending requests.
    fn ended(&self, client: &Client) {
        if client.connection_state() == State::Connected {
            self.metrics.losses.inc();
            self.is_unsaid.store(true, Ordering::Relaxed);
            self.lost("the client ended", self.subject.is_empty());
        } else {
            self.replies.lose();
        }
    }

    fn failed(&self, error: &ConnectError) {
        // The main connection has no fallback, so for it the limit is an ordinary failure.
        let is_crowded =
            !self.subject.is_empty() && Complaint::read(&error.to_string()) == Complaint::Crowded;
        self.is_crowded.store(is_crowded, Ordering::Relaxed);
        if is_crowded {
            self.say_once(
                "the bus takes no further connection, so that a bad service can cost the callers of others their answers: \
                 allow the node's user one for each subject that routes lead to",
            );
        } else {
            self.lost(&error.to_string(), true);
        }
    }

    fn made(&self) {
        let is_news = !self.is_looking.swap(false, Ordering::Relaxed);
        // If the server still denies a subscription, it reports that again shortly.
        for flag in [&self.is_unheard, &self.is_keyless, &self.is_crowded] {
            flag.store(false, Ordering::Relaxed);
        }
        self.said().clear();
        let troubles = &self.metrics.troubles;
        troubles.end(Kind::Leaving, &self.subject);
        let is_last = troubles.end(Kind::Connection, &self.subject);
        let is_first = self.subject.is_empty() && !troubles.are_of(Kind::Connection);
        if self.is_unsaid.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                "the connection for {} was lost, and with it the answers to what was asked there; it is back. A server that starts \
                 again does that, and a reply with headers that are no plain text",
                self.subject
            );
        } else if is_news && (is_last || is_first) {
            tracing::info!("the bus is connected");
        }
        self.changed.send_replace(());
    }

    /// Records that the connection is down. Logs the cause immediately if `log_now` is set.
    fn lost(&self, why: &str, is_said: bool) {
        // Requests sent on a lost connection will get no reply.
        self.replies.lose();
        let text = format!("bus {}: {}", *self.place.url.borrow(), printable(why));
        let is_new = self.metrics.troubles.begin(Kind::Connection, &self.subject, &text);
        if is_said {
            self.is_unsaid.store(false, Ordering::Relaxed);
            if is_new && self.is_first(&text) {
                tracing::warn!(
                    "the bus is lost, and what goes to it is refused until it is back: {text}"
                );
            }
        }
        self.changed.send_replace(());
    }

    /// Handles an `-ERR` message from the server.
    fn complained(&self, text: &str) {
        match Complaint::read(text) {
            Complaint::Publish(subject) => {
                self.replies.forbid(&subject);
                // A denied JetStream query is reported where it matters.
                if !subject.starts_with("$JS.API.STREAM.") {
                    self.metrics.forbidden.inc();
                    let subject = printable(&subject);
                    self.say_once(&format!(
                        "the bus does not let the node publish to {subject} (permissions violation): allow it to the node's user"
                    ));
                }
            }
            Complaint::Subscription(subject) if self.replies.are_on(&subject) => {
                self.is_deaf.store(true, Ordering::Relaxed);
                self.is_unheard.store(true, Ordering::Relaxed);
                // Requests already sent will get no reply.
                self.replies.lose();
                let (inbox, _) = self.prefix.rsplit_once('.').unwrap_or_default();
                self.unheard(&format!("{inbox}.>"), "no service can answer");
                self.changed.send_replace(());
            }
            // Only a problem if there are layered services, which `monitor` checks shortly.
            Complaint::Subscription(_keys) => self.is_keyless.store(true, Ordering::Relaxed),
            Complaint::Expired => self.lost(text, true),
            Complaint::Full => {
                self.is_unheard.store(true, Ordering::Relaxed);
                let subject = "anything more (maximum subscriptions exceeded)";
                self.unheard(subject, "answers may be missing");
            }
            Complaint::Crowded | Complaint::Other => {
                let text = printable(text);
                self.say_once(&format!("the bus's server says: {text}"));
            }
        }
    }

    fn unheard(&self, subject: &str, so: &str) {
        let text = format!(
            "the bus does not let the node subscribe to {subject} (permissions violation), so that {so}: allow it to the node's user"
        );
        if self.metrics.troubles.begin(Kind::Listening, &self.subject, &text) {
            tracing::error!("{text}");
        }
    }

    /// Checks permissions and streams, which only an operator changes, after each connect and
    /// periodically.
    async fn tend(&self, client: &Client) {
        let (mut changed, mut is_new) = (self.changed.subscribe(), true);
        loop {
            // Give the server time to report denied subscriptions.
            sleep(SETTLED).await;
            if client.connection_state() == State::Connected {
                if !self.is_unheard.load(Ordering::Relaxed) {
                    self.is_deaf.store(false, Ordering::Relaxed);
                    match self.missing_keys() {
                        Some(keys) => self.unheard(&keys, "layered services get no keys"),
                        None => {
                            self.metrics.troubles.end(Kind::Listening, &self.subject);
                        }
                    }
                }
                // A stream created later is detected by its first acknowledgement.
                let is_due = is_new || self.metrics.troubles.are_of(Kind::Stream);
                if is_due && !self.subject.is_empty() && !self.is_pattern {
                    self.look_for_streams(client).await;
                }
            }
            let is_deaf = self.is_deaf.load(Ordering::Relaxed);
            let pause = if is_deaf { LOOK_DEAF } else { LOOK };
            is_new = timeout(pause, changed.changed()).await.is_ok();
            if !is_new && (is_deaf || self.missing_keys().is_some()) {
                // The server does not announce new permissions, so reconnect to test them.
                self.is_looking.store(true, Ordering::Relaxed);
                let _asked = client.force_reconnect().await;
            }
        }
    }

    /// Returns the subject for key requests, if services need it and the subscription was denied.
    fn missing_keys(&self) -> Option<String> {
        let is_missing = self.is_keyless.load(Ordering::Relaxed)
            && self.place.is_layered.load(Ordering::Relaxed);
        self.keys.as_ref().filter(|_| is_missing).map(|keys| keys.subject())
    }

    async fn look_for_streams(&self, client: &Client) {
        let Some(streams) = streams::acknowledging(client, &self.subject).await else { return };
        match streams.first() {
            Some(stream) => self.recorded(stream, &self.subject),
            None => {
                self.metrics.troubles.end(Kind::Stream, &self.subject);
            }
        }
        self.replies.ignore(streams);
    }

    /// Returns whether `stream` really acknowledges requests on `subject`.
    async fn is_recording(&self, client: &Client, stream: &str, subject: &str) -> bool {
        // If the query fails, assume so: a write that no service performed must not appear
        // successful.
        let is_recording = streams::acknowledging(client, subject)
            .await
            .is_none_or(|streams| streams.contains(stream));
        if is_recording {
            self.recorded(stream, subject);
            self.replies.ignore_also(stream.to_owned());
        }
        is_recording
    }

    fn recorded(&self, stream: &str, subject: &str) {
        let (stream, subject) = (printable(stream), printable(subject));
        let text = format!(
            "the JetStream stream {stream} records {subject} and acknowledges each request as if it were the service: set no_ack on the stream"
        );
        if self.metrics.troubles.begin(Kind::Stream, &self.subject, &text) {
            tracing::error!("{text}");
        }
    }

    /// Logs a warning once per connection.
    fn say_once(&self, text: &str) {
        if self.is_first(text) {
            tracing::warn!("{text}");
        }
    }

    fn is_first(&self, text: &str) -> bool {
        let mut said = self.said();
        said.len() < SAID_MAX && said.insert(text.to_owned())
    }

    fn said(&self) -> MutexGuard<'_, HashSet<String>> {
        self.said.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Number of immediate reconnect attempts that the client makes by itself.
const RECONNECTS: usize = 2;
/// Delay before a closed client is replaced. Doubles after each failed attempt.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Delay after the server has reported its connection limit.
const PAUSE_CROWDED: Duration = Duration::from_secs(60);
/// Time for the server to report denied subscriptions.
const SETTLED: Duration = Duration::from_millis(500);
/// Interval between checks of streams and permissions.
const LOOK: Duration = Duration::from_secs(60);
/// Check interval while the inbox is denied. Reconnecting then loses no replies.
const LOOK_DEAF: Duration = Duration::from_secs(5);
/// Maximum number of distinct warnings per connection, since callers may choose subjects.
const SAID_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use async_nats::{ClientError, ServerError};

    use super::*;

    /// Returns the `/healthz` text after `events`, and whether the inbox is denied.
    fn after(events: &[Event]) -> (String, bool) {
        let (place, metrics) = (Place::new("nats://ann:secret@bus".into()), BusMetrics::default());
        let line = Line::new(place, ("svc", false), None, metrics);
        events.iter().for_each(|event| line.hear(event.clone()));
        let is_deaf = line.is_deaf.load(Ordering::Relaxed);
        (line.metrics.troubles.lines().join("\n").replace(&line.prefix, "INBOX"), is_deaf)
    }

    #[test]
    fn each_event_of_the_client_is_taken_for_what_it_is() {
        let says = |text: &str| Event::ServerError(ServerError::Other(text.to_owned()));
        let inbox = "Permissions Violation for Subscription to \"_INBOX.x.*\"";
        let table = [
            (vec![Event::Connected], ""),
            (vec![Event::Disconnected], "bus nats://bus: the connection was lost"),
            (vec![Event::Disconnected, Event::Connected], ""),
            (vec![Event::LameDuckMode], "server is about to stop"),
            (vec![Event::LameDuckMode, Event::Disconnected, Event::Connected], ""),
            (vec![Event::Draining, Event::Closed], ""),
            (vec![Event::SlowConsumer(1)], ""),
            (vec![Event::ClientError(ClientError::MaxReconnects)], ""),
            (vec![Event::ClientError(ClientError::ServerNotInPool)], ""),
            (vec![Event::ClientError(ClientError::Other("IO error".into()))], ""),
            (vec![Event::ServerError(ServerError::AuthorizationViolation)], ""),
            (vec![Event::ServerError(ServerError::SlowConsumer(1))], ""),
            (vec![says("Permissions Violation for Publish to \"svc\"")], ""),
            // Another link's inbox.
            (vec![says(inbox)], ""),
            (vec![says("maximum subscriptions exceeded")], "subscribe to anything more"),
            (
                vec![says("User Authentication Expired")],
                "bus nats://bus: User Authentication Expired",
            ),
            (vec![says("Stale Connection")], ""),
        ];
        for (events, trouble) in table {
            let (troubles, is_deaf) = after(&events);
            assert!(troubles.contains(trouble), "{events:?}: {troubles}");
            assert_eq!((troubles.is_empty(), is_deaf), (trouble.is_empty(), false), "{events:?}");
            assert!(!troubles.contains("secret"), "{troubles}");
        }
    }

    #[test]
    fn a_line_that_hears_no_answers_knows_it() {
        let place = Place::new("nats://bus".into());
        let line = Line::new(place, ("svc", false), None, BusMetrics::default());
        let text =
            format!("Permissions Violation for Subscription to \"{}\"", line.replies.subject());
        line.hear(Event::ServerError(ServerError::Other(text)));
        assert!(line.is_deaf.load(Ordering::Relaxed));
        let troubles = line.metrics.troubles.lines().join("\n");
        assert!(troubles.contains("subscribe to _INBOX.>"), "{troubles}");
        // The inbox name must not be disclosed.
        assert!(!troubles.contains(&line.prefix), "{troubles}");
        // The new connection may be denied too; the server reports that only after connecting.
        line.hear(Event::Connected);
        assert!(line.is_deaf.load(Ordering::Relaxed) && !line.is_unheard.load(Ordering::Relaxed));
    }
}

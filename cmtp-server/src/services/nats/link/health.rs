//! Health of a link: connection events, permission errors, and streams that capture requests.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{Client, ConnectError, Event};
use cmtp_client::printable;
use tokio::time::{sleep, timeout};

use crate::services::nats::link::Line;
use crate::services::nats::server_fault::Complaint;
use crate::services::nats::streams;
use crate::services::nats::troubles::Kind;

impl Line {
    /// Handles a connection event from the client.
    pub(super) fn hear(&self, event: Event) {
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
    pub(super) fn ended(&self, client: &Client) {
        if client.connection_state() == State::Connected {
            self.metrics.losses.inc();
            self.is_unsaid.store(true, Ordering::Relaxed);
            self.lost("the client ended", self.subject.is_empty());
        } else {
            self.replies.lose();
        }
    }

    pub(super) fn failed(&self, error: &ConnectError) {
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
    pub(super) async fn tend(&self, client: &Client) {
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
    pub(super) async fn is_recording(&self, client: &Client, stream: &str, subject: &str) -> bool {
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
    use crate::services::nats::BusMetrics;
    use crate::services::nats::endpoint::Place;

    /// Returns the `/healthz` text after `events`, and whether the inbox is denied.
    fn after(events: &[Event]) -> (String, bool) {
        let (place, metrics) = (Place::new("nats://ann:secret@bus".into()), BusMetrics::default());
        let line = Line::new(place, "svc", false, None, metrics);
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
        let line = Line::new(place, "svc", false, None, BusMetrics::default());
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

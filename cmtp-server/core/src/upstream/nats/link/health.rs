//! Health of a link: connection events and permission errors.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::{ConnectError, Event};
use cmtp_view::printable;
use tokio::time::{sleep, timeout};

use crate::upstream::nats::isolation::{Lane, Subjects};
use crate::upstream::nats::link::LinkState;
use crate::upstream::nats::link::sender::Sender;
use crate::upstream::nats::replies::ConnectionId;
use crate::upstream::nats::server_fault::ServerFault;
use crate::upstream::nats::troubles::TroubleKind;

impl LinkState {
    /// Handles an event of the current connection.
    pub(super) fn on_event(&self, event: Event, connection: ConnectionId) {
        match event {
            Event::Connected => self.on_connected(),
            Event::Disconnected => self.on_lost(connection),
            Event::LameDuckMode => {
                let text = "the NATS server is shutting down and will close the connection";
                if self.metrics.troubles.insert(TroubleKind::Shutdown, &self.prefix, text) {
                    tracing::warn!("{text}");
                }
            }
            Event::SlowConsumer(_) => {
                self.metrics.dropped.inc();
                self.warn_once(
                    "NATS messages arrive faster than the node can read them; some are dropped",
                );
            }
            Event::ServerError(error) => {
                let text = error.to_string();
                self.on_server_error(text.strip_prefix("nats: ").unwrap_or(&text), connection);
            }
            // The client either reconnects or closes.
            Event::ClientError(_) | Event::Draining | Event::Closed => {}
        }
    }

    /// Records the loss of a client that closed without reporting it.
    pub(super) fn on_closed(&self, sender: &Sender) {
        if sender.is_connected() {
            self.on_lost(sender.id);
        }
    }

    pub(super) fn on_connect_error(&self, error: &ConnectError) {
        let cause = error.to_string();
        let is_needed = matches!(self.lane, Lane::MAIN | Lane::INNER_CALLS);
        if is_needed || ServerFault::parse(&cause) != ServerFault::ConnectionLimit {
            return self.mark_down(&cause);
        }
        let text = "NATS connection limit reached, so a faulty service can disrupt other routes: \
                    allow the node's NATS user five connections";
        self.metrics.troubles.warn(TroubleKind::ConnectionLimit, "", text.to_owned());
        if let Some(links) = self.links.upgrade() {
            links.release();
        }
    }

    /// Returns whether the node or the server has announced the loss of the connection.
    pub(super) fn is_loss_expected(&self) -> bool {
        self.is_probing.load(Ordering::Relaxed) || self.is_loss_announced.load(Ordering::Relaxed)
    }

    /// Reports a connection that broke although NATS was up.
    pub(super) fn warn_of_break(&self, suspects: &[Arc<Subjects>]) {
        if suspects.is_empty() {
            return;
        }
        let mut names = Vec::from_iter(suspects.iter().take(NAMES_MAX).map(|it| it.name.as_str()));
        names.extend((suspects.len() > NAMES_MAX).then_some("others"));
        let names = names.join(", ");
        let text = format!(
            "a NATS connection broke during requests on {names}. Likely causes: a reply with a \
             malformed header, such as an error text of several lines; a burst of replies above the \
             server's max_pending; a network fault"
        );
        self.metrics.troubles.warn(TroubleKind::Break, &names, text);
    }

    fn on_lost(&self, connection: ConnectionId) {
        self.replies.fail_reads(connection);
        self.set_settled(false);
        if !self.is_probing.load(Ordering::Relaxed) {
            self.metrics.losses.inc();
            self.logged.lock().clear();
        }
        // The result of the next attempt is logged.
        let text = self.describe("the connection was lost");
        self.metrics.troubles.insert(TroubleKind::Connection, &self.prefix, &text);
    }

    fn on_connected(&self) {
        let is_unplanned = !self.is_probing.swap(false, Ordering::Relaxed);
        // If the server still denies a subscription, it reports that again shortly.
        for flag in
            [&self.is_subscription_denied, &self.is_key_subject_denied, &self.is_loss_announced]
        {
            flag.store(false, Ordering::Relaxed);
        }
        self.set_settled(false);
        self.logged.lock().clear();
        let troubles = &self.metrics.troubles;
        troubles.clear(TroubleKind::Shutdown, &self.prefix);
        let is_last = troubles.clear(TroubleKind::Connection, &self.prefix);
        let is_first = self.lane == Lane::MAIN && !troubles.has(TroubleKind::Connection);
        if is_unplanned && (is_last || is_first) {
            tracing::info!("connected to NATS");
        }
    }

    /// Records and logs that the connection is down.
    fn mark_down(&self, cause: &str) {
        let text = self.describe(cause);
        let is_new = self.metrics.troubles.insert(TroubleKind::Connection, &self.prefix, &text);
        if is_new && self.is_first_warning(&text) {
            tracing::warn!("NATS is unreachable; requests to it fail until it is back: {text}");
        }
    }

    fn describe(&self, cause: &str) -> String {
        format!("bus {}: {}", *self.endpoint.url.borrow(), printable(cause))
    }

    /// Handles an `-ERR` message from the server.
    fn on_server_error(&self, text: &str, connection: ConnectionId) {
        match ServerFault::parse(text) {
            ServerFault::Publish(subject)
                if self.inner_calls.as_ref().is_some_and(|it| it.probe.as_str() == subject) =>
            {
                self.set_settled(true);
            }
            ServerFault::Publish(_reply) if self.inner_calls.is_some() => {
                self.metrics.forbidden.inc();
                let text = "NATS does not let the node reply to inner calls, although they run (permissions \
                            violation): let the node's NATS user publish to the services' inboxes, such as _INBOX.>";
                self.metrics.troubles.warn(TroubleKind::Publish, &self.prefix, text.to_owned());
            }
            ServerFault::Publish(subject) => {
                self.replies.deny(&subject, connection);
                // A denied JetStream query is reported where it matters.
                if !subject.starts_with("$JS.API.STREAM.") {
                    self.metrics.forbidden.inc();
                    let subject = printable(&subject);
                    self.warn_once(&format!(
                        "NATS does not let the node publish to {subject} (permissions violation): grant the permission to the node's NATS user"
                    ));
                }
            }
            ServerFault::Subscription(subject) if self.replies.is_inbox(&subject) => {
                self.is_inbox_denied.store(true, Ordering::Relaxed);
                self.is_subscription_denied.store(true, Ordering::Relaxed);
                // Requests already sent will get no reply.
                self.replies.fail_inbox();
                let (inbox, _) = self.prefix.rsplit_once('.').unwrap_or_default();
                self.report_denied_subscription(&format!("{inbox}.>"), "no service can respond");
                self.changed.send_replace(());
            }
            // Only a problem if there are layered services, which `monitor` checks shortly.
            ServerFault::Subscription(_keys) => {
                self.is_key_subject_denied.store(true, Ordering::Relaxed);
                self.set_settled(true);
            }
            ServerFault::Expired => {
                self.is_loss_announced.store(true, Ordering::Relaxed);
                self.mark_down(text);
            }
            ServerFault::SubscriptionLimit => {
                self.is_subscription_denied.store(true, Ordering::Relaxed);
                let subject = "anything more (maximum subscriptions exceeded)";
                self.report_denied_subscription(subject, "responses may be lost");
            }
            ServerFault::ConnectionLimit | ServerFault::Other => {
                let text = printable(text);
                self.warn_once(&format!("NATS server error: {text}"));
            }
        }
    }

    /// Notes whether the server has handled the subscription for inner calls.
    fn set_settled(&self, is_settled: bool) {
        if let Some(inner_calls) = &self.inner_calls {
            inner_calls.is_settled.send_replace(is_settled);
        }
    }

    fn report_denied_subscription(&self, subject: &str, consequence: &str) {
        let text = format!(
            "NATS does not let the node subscribe to {subject} (permissions violation), so \
             {consequence}: grant the permission to the node's NATS user"
        );
        if self.metrics.troubles.insert(TroubleKind::Subscription, &self.prefix, &text) {
            tracing::error!("{text}");
        }
    }

    /// Checks permissions, which only an operator changes, after each connect and periodically.
    pub(super) async fn monitor(&self, sender: &Sender) {
        let mut changed = self.changed.subscribe();
        loop {
            // Give the server time to report denied subscriptions.
            sleep(SETTLE_TIME).await;
            if sender.is_connected() && !self.is_subscription_denied.load(Ordering::Relaxed) {
                self.is_inbox_denied.store(false, Ordering::Relaxed);
                match self.denied_key_subject() {
                    Some((subject, consequence)) => {
                        self.report_denied_subscription(&subject, consequence);
                    }
                    None => {
                        self.metrics.troubles.clear(TroubleKind::Subscription, &self.prefix);
                    }
                }
            }
            let is_inbox_denied = self.is_inbox_denied.load(Ordering::Relaxed);
            let delay = if is_inbox_denied { CHECK_INTERVAL_DENIED } else { CHECK_INTERVAL };
            let is_new = timeout(delay, changed.changed()).await.is_ok();
            if !is_new && (is_inbox_denied || self.denied_key_subject().is_some()) {
                // The server does not announce new permissions, so reconnect to test them.
                self.is_probing.store(true, Ordering::Relaxed);
                let _reconnected = sender.client.force_reconnect().await;
            }
        }
    }

    /// Returns the subject for key requests or inner calls, if services need it and the subscription was
    /// denied. Also returns the consequence.
    fn denied_key_subject(&self) -> Option<(String, &'static str)> {
        if !self.is_key_subject_denied.load(Ordering::Relaxed) {
            return None;
        }
        if self.inner_calls.is_some() {
            let subject = format!("{}>", cmtp_spec::binding::CALL_SUBJECT_PREFIX);
            return Some((subject, "services cannot make inner calls"));
        }
        let keys = self.keys.as_ref().filter(|_| self.endpoint.is_layered.load(Ordering::Relaxed));
        Some((keys?.subject(), "layered services cannot get keys"))
    }

    /// Logs a warning once per connection.
    fn warn_once(&self, text: &str) {
        if self.is_first_warning(text) {
            tracing::warn!("{text}");
        }
    }

    fn is_first_warning(&self, text: &str) -> bool {
        let mut logged = self.logged.lock();
        logged.len() < WARNINGS_MAX && logged.insert(text.to_owned())
    }
}

/// Time for the server to report denied subscriptions.
const SETTLE_TIME: Duration = Duration::from_millis(500);
/// Interval between checks of permissions.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Check interval while the inbox is denied. Reconnecting then loses no replies.
const CHECK_INTERVAL_DENIED: Duration = Duration::from_secs(5);
/// Maximum number of routes that a warning names.
const NAMES_MAX: usize = 5;
/// Maximum number of distinct warnings per connection, since callers may choose subjects.
const WARNINGS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use async_nats::{ClientError, ServerError};

    use super::*;
    use crate::upstream::nats::BusMetrics;
    use crate::upstream::nats::endpoint::NatsEndpoint;
    use crate::upstream::nats::link::LinkSettings;

    fn link() -> LinkState {
        LinkState::new(LinkSettings {
            lane: Lane::MAIN,
            links: std::sync::Weak::new(),
            endpoint: NatsEndpoint::new("nats://ann:secret@bus".into()),
            keys: None,
            inner_calls: None,
            metrics: BusMetrics::default(),
        })
    }

    /// Returns the `/healthz` text after `events`, and whether the inbox is denied.
    fn after(events: &[Event]) -> (String, bool) {
        let state = link();
        events.iter().for_each(|event| state.on_event(event.clone(), ConnectionId(0)));
        let is_inbox_denied = state.is_inbox_denied.load(Ordering::Relaxed);
        (state.metrics.troubles.lines().join("\n").replace(&state.prefix, "INBOX"), is_inbox_denied)
    }

    #[test]
    fn maps_client_events_to_health_warnings() {
        let server_error = |text: &str| Event::ServerError(ServerError::Other(text.to_owned()));
        let inbox = "Permissions Violation for Subscription to \"_INBOX.x.*\"";
        let table = [
            (vec![Event::Connected], ""),
            (vec![Event::Disconnected], "bus nats://bus: the connection was lost"),
            (vec![Event::Disconnected, Event::Connected], ""),
            (vec![Event::LameDuckMode], "server is shutting down"),
            (vec![Event::LameDuckMode, Event::Disconnected, Event::Connected], ""),
            (vec![Event::Draining, Event::Closed], ""),
            (vec![Event::SlowConsumer(1)], ""),
            (vec![Event::ClientError(ClientError::MaxReconnects)], ""),
            (vec![Event::ClientError(ClientError::ServerNotInPool)], ""),
            (vec![Event::ClientError(ClientError::Other("IO error".into()))], ""),
            (vec![Event::ServerError(ServerError::AuthorizationViolation)], ""),
            (vec![Event::ServerError(ServerError::SlowConsumer(1))], ""),
            (vec![server_error("Permissions Violation for Publish to \"svc\"")], ""),
            // Another link's inbox.
            (vec![server_error(inbox)], ""),
            (vec![server_error("maximum subscriptions exceeded")], "subscribe to anything more"),
            (
                vec![server_error("User Authentication Expired")],
                "bus nats://bus: User Authentication Expired",
            ),
            (vec![server_error("Stale Connection")], ""),
        ];
        for (events, trouble) in table {
            let (troubles, is_inbox_denied) = after(&events);
            assert!(troubles.contains(trouble), "{events:?}: {troubles}");
            assert_eq!(
                (troubles.is_empty(), is_inbox_denied),
                (trouble.is_empty(), false),
                "{events:?}"
            );
            assert!(!troubles.contains("secret"), "{troubles}");
        }
    }

    #[test]
    fn detects_a_denied_inbox() {
        let state = link();
        let text =
            format!("Permissions Violation for Subscription to \"{}\"", state.replies.subject());
        state.on_event(Event::ServerError(ServerError::Other(text)), ConnectionId(0));
        assert!(state.is_inbox_denied.load(Ordering::Relaxed));
        let troubles = state.metrics.troubles.lines().join("\n");
        assert!(troubles.contains("subscribe to _INBOX.>"), "{troubles}");
        // The inbox name must not be disclosed.
        assert!(!troubles.contains(&state.prefix), "{troubles}");
        // The new connection may be denied too; the server reports that only after connecting.
        state.on_event(Event::Connected, ConnectionId(0));
        assert!(
            state.is_inbox_denied.load(Ordering::Relaxed)
                && !state.is_subscription_denied.load(Ordering::Relaxed)
        );
    }
}

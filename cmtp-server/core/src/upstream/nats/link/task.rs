//! The background task that keeps a link connected.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use async_nats::Event;
use cmtp_bus::BusUrl;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::upstream::nats::isolation::Lane;
use crate::upstream::nats::link::connection::Connection;
use crate::upstream::nats::link::{ConnectAttempt, LinkState};

/// The reason that a connection takes no more requests.
enum Disconnect {
    /// The client has closed. If nothing explains the loss, this has the ID of its server.
    Closed(Option<String>),
    UrlChanged,
    /// Its server is shutting down, and this connection takes over.
    Replaced(Box<Connection>),
}

/// Keeps the link connected until it is dropped.
pub(super) async fn run(state: Arc<LinkState>) {
    let mut urls = state.endpoint.url.subscribe();
    let mut draining = JoinSet::new();
    let mut lost_server = None;
    loop {
        let (mut connection, url) = state.connect(&mut urls).await;
        // At the server's connection limit, the client's own attempt fails, because it still holds the
        // broken connection.
        let server = connection.sender.client.server_info().server_id;
        if lost_server.take() == Some(server) && !state.is_down() {
            state.recover(&mut connection, true).await;
        }
        loop {
            let ending = tokio::select! {
                ending = state.serve(&mut connection, &url) => ending,
                _changed = urls.changed() => Disconnect::UrlChanged,
            };
            while draining.try_join_next().is_some() {}
            let replies = Arc::clone(&state.replies);
            match ending {
                Disconnect::Closed(server) => {
                    lost_server = server;
                    break;
                }
                Disconnect::UrlChanged => {
                    draining.spawn(connection.drain(replies, Duration::ZERO));
                    break;
                }
                Disconnect::Replaced(next) => {
                    draining.spawn(connection.drain(replies, OVERLAP));
                    connection = *next;
                }
            }
        }
        // New requests wait for the next attempt.
        state.set_attempt(ConnectAttempt::Pending);
        sleep(with_jitter(RETRY_DELAY_MIN)).await;
    }
}

impl LinkState {
    /// Connects, and retries until that succeeds. Also returns the URL that it used.
    async fn connect(&self, urls: &mut watch::Receiver<BusUrl>) -> (Connection, BusUrl) {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let url = urls.borrow_and_update().clone();
            match Connection::open(self, &url).await {
                Ok(connection) => return (connection, url),
                Err(error) => self.on_connect_error(&error),
            }
            self.set_attempt(ConnectAttempt::Failed);
            delay = (delay * 2).min(RETRY_DELAY_MAX);
            let _either = timeout(with_jitter(delay), urls.changed()).await;
        }
    }

    /// Uses `connection` for new requests until it closes or is replaced.
    async fn serve(&self, connection: &mut Connection, url: &BusUrl) -> Disconnect {
        let sender = Arc::clone(&connection.sender);
        let client = &sender.client;
        let server = connection.server.clone();
        let discover = || self.endpoint.discover(url, &server, &client.server_info());
        discover();
        self.set_attempt(ConnectAttempt::Ready(Arc::clone(&sender)));
        let (is_shutting_down, mut notice) = watch::channel(false);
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
                    sleep(with_jitter(RETRY_DELAY_MAX)).await;
                }
            }
        };
        let lost_server = tokio::select! {
            next = replacement => return Disconnect::Replaced(next),
            lost_server = self.follow(connection, &is_shutting_down) => lost_server,
            () = self.monitor(&sender) => None,
        };
        self.on_closed(&sender);
        discover();
        Disconnect::Closed(lost_server)
    }

    /// Delivers the replies and handles the events of `connection` until its client closes. Returns the
    /// ID of its server, if nothing explains the loss.
    async fn follow(
        &self,
        connection: &mut Connection,
        is_shutting_down: &watch::Sender<bool>,
    ) -> Option<String> {
        let sender = Arc::clone(&connection.sender);
        let mut server_id = sender.client.server_info().server_id;
        let mut is_loss_unexplained = false;
        while let Some(event) = connection.next_event(&self.replies).await {
            match event {
                Event::Disconnected => {
                    is_loss_unexplained = !self.is_loss_expected();
                    self.set_attempt(ConnectAttempt::Pending);
                }
                Event::Connected => {
                    let before = server_id;
                    server_id = sender.client.server_info().server_id;
                    // The client gets one attempt, so NATS was up when the connection broke.
                    if std::mem::take(&mut is_loss_unexplained) {
                        self.recover(connection, before == server_id).await;
                    }
                    is_shutting_down.send_replace(false);
                    self.set_attempt(ConnectAttempt::Ready(Arc::clone(&sender)));
                }
                Event::LameDuckMode => drop(is_shutting_down.send_replace(true)),
                _ => {}
            }
            self.on_event(event, sender.id);
        }
        is_loss_unexplained.then_some(server_id)
    }

    /// [NAT-41] Isolates the routes that may have broken the connection, and fails their writes.
    async fn recover(&self, connection: &mut Connection, is_same_server: bool) {
        let suspects = self.replies.take_suspects();
        self.warn_of_break(&suspects);
        if let Some(links) = self.links.upgrade() {
            links.isolate(self.lane, &suspects);
        }
        // Behind a load balancer, the earlier server may have died, and the replies may still come.
        if is_same_server || self.lane != Lane::MAIN {
            self.replies.abandon_inbox();
            connection.resubscribe(&self.replies).await;
        }
    }
}

/// Returns between half of `delay` and all of it, so that links and nodes do not retry in step.
fn with_jitter(delay: Duration) -> Duration {
    let random = RandomState::new().hash_one(()) as u16;
    delay.mul_f64(1.0 - f64::from(random) / f64::from(u16::MAX) / 2.0)
}

/// Time for the subscriptions of a new connection to reach all servers, before the old one closes.
const OVERLAP: Duration = Duration::from_secs(1);
/// Interval at which a connected link passes the announced servers on to the other links.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before a closed client is replaced. Doubles after each failed attempt.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

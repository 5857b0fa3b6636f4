//! A link's connection to one NATS server.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::{ConnectError, ConnectErrorKind, Event, Subscriber};
use cmtp_bus::{BusServer, BusUrl};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;
use tokio::task::coop::has_budget_remaining;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::upstream::nats::failure::RequestFailure;
use crate::upstream::nats::keys;
use crate::upstream::nats::link::LinkState;
use crate::upstream::nats::link::inflow::Answer;
use crate::upstream::nats::link::sender::Sender;
use crate::upstream::nats::replies::{ConnectionId, Replies};
use crate::upstream::nats::server_fault::ServerFault;

/// A client of one server, subscribed to the link's inbox.
pub(super) struct Connection {
    pub(super) sender: Arc<Sender>,
    pub(super) server: BusServer,
    received: Subscriber,
    /// A lower bound for the number of the client's messages that no longer wait in `received`.
    handled: u64,
    events: mpsc::UnboundedReceiver<Event>,
    /// Serves key requests on the main link, and inner calls on theirs.
    _server: Option<AbortOnDropHandle<()>>,
}

impl Connection {
    /// Connects to the first of the known servers that accepts.
    pub(super) async fn open(state: &LinkState, url: &BusUrl) -> Result<Self, ConnectError> {
        let _turn = state.endpoint.turn.lock().await;
        let mut servers = state.endpoint.servers(url)?.into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut cause = None;
        loop {
            if let Some(server) = servers.next() {
                attempts.push(Self::open_to(state, url, server));
            }
            let attempt = tokio::select! {
                attempt = attempts.next() => attempt,
                () = sleep(ATTEMPT_DELAY) => continue,
            };
            match attempt {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) if cause.is_none() || is_rejection(&error) => cause = Some(error),
                Some(Err(_unreachable)) => {}
                None => return Err(cause.unwrap_or_else(|| ConnectErrorKind::ServerParse.into())),
            }
        }
    }

    async fn open_to(
        state: &LinkState,
        url: &BusUrl,
        server: BusServer,
    ) -> Result<Self, ConnectError> {
        let (sender, events) = mpsc::unbounded_channel();
        let connecting = server.connect(url, |options| {
            let is_tls = state.endpoint.is_tls.load(Ordering::Relaxed);
            let options = if is_tls { options.require_tls(true) } else { options };
            options
                .name(&state.name)
                .custom_inbox_prefix(&state.prefix)
                .subscription_capacity(REPLIES_MAX)
                .ping_interval(PING_INTERVAL)
                .max_reconnects(RECONNECTS)
                .event_callback(move |event| {
                    let _dropped = sender.send(event);
                    ready(())
                })
        });
        let client = connecting.await?;
        let info = client.server_info();
        if info.tls_required {
            state.endpoint.is_tls.store(true, Ordering::Relaxed);
        }
        // A notice during the handshake causes no event.
        if info.lame_duck_mode {
            let cause = "the server is shutting down";
            return Err(ConnectError::with_source(ConnectErrorKind::Io, cause));
        }
        let unsubscribed = |error| ConnectError::with_source(ConnectErrorKind::Io, error);
        let received = client.subscribe(state.replies.subject()).await.map_err(unsubscribed)?;
        let mut task = None;
        if let Some(keys) = &state.keys {
            let requests = client.subscribe(keys.subject()).await.map_err(unsubscribed)?;
            let rejected = state.metrics.rejected_key_requests.clone();
            let serving = keys::serve(Arc::clone(keys), client.clone(), requests, rejected);
            task = Some(AbortOnDropHandle::new(tokio::spawn(serving)));
        } else if let Some(inner_calls) = &state.inner_calls {
            task = Some(inner_calls.subscribe(&client).await.map_err(unsubscribed)?);
        }
        let id = ConnectionId(state.connections.fetch_add(1, Ordering::Relaxed));
        let sender = Arc::new(Sender::new(id, client));
        Ok(Self { sender, server, received, handled: 0, events, _server: task })
    }

    /// Delivers replies until the next event. Returns `None` once the client has closed.
    pub(super) async fn next_event(&mut self, replies: &Replies) -> Option<Event> {
        let id = self.sender.id;
        let statistics = self.sender.client.statistics();
        let arrived = || statistics.in_messages.load(Ordering::Relaxed);
        let event = loop {
            let next = poll_fn(|context| {
                let before = arrived();
                let next = self.received.poll_next_unpin(context);
                if next.is_pending() && has_budget_remaining() {
                    self.handled = before;
                }
                next
            });
            let message = tokio::select! {
                // The replies that arrived before a loss still count.
                biased;
                Some(message) = next => message,
                Some(event) = self.events.recv() => break Some(event),
                else => break None,
            };
            if let Some(reply) = replies.deliver(message, id) {
                drop(Answer::new(&self.sender, Some(reply)));
            }
            // [NAT-63] The client drops a message only if its queue is full. Its event may come after
            // the end of a stream, or never. A whole queue precedes the gap, so this check is in time.
            self.handled += 1;
            if self.handled.is_multiple_of(BACKLOG_INTERVAL)
                && arrived().saturating_sub(self.handled) + 2 * BACKLOG_INTERVAL
                    >= REPLIES_MAX as u64
            {
                replies.cut_streams(id, RequestFailure::Overflow);
            }
        };
        if matches!(event, None | Some(Event::Disconnected)) {
            replies.cut_streams(id, RequestFailure::ConnectionLost);
        }
        event
    }

    /// Subscribes to the current inbox of `replies` in place of the earlier one.
    pub(super) async fn resubscribe(&mut self, replies: &Replies) {
        // Both fail only if the client has closed, which `next_event` reports.
        let _closed = self.received.unsubscribe().await;
        if let Ok(received) = self.sender.client.subscribe(replies.subject()).await {
            self.received = received;
        }
    }

    /// Closes a replaced connection once `overlap` has passed and its requests have ended.
    pub(super) async fn drain(mut self, replies: Arc<Replies>, overlap: Duration) {
        let sender = Arc::downgrade(&self.sender);
        let unused = async {
            sleep(overlap).await;
            while sender.strong_count() > 1 {
                sleep(DRAIN_INTERVAL).await;
            }
        };
        // Its events no longer describe the link.
        let closed = async { while self.next_event(&replies).await.is_some() {} };
        tokio::select! {
            () = closed => {}
            () = unused => {}
        }
    }
}

/// Returns whether a server rejected the node, which says more than that another is unreachable.
fn is_rejection(error: &ConnectError) -> bool {
    error.kind() == ConnectErrorKind::AuthorizationViolation
        || ServerFault::parse(&error.to_string()) == ServerFault::ConnectionLimit
}

/// A dead server is detected after three intervals, which is within `service-deadline`.
const PING_INTERVAL: Duration = Duration::from_secs(8);
/// Capacity of a subscription's queue, beyond which messages are dropped. At 16 per request in
/// flight, only a flood of unsolicited replies, or of chunks, fills it. Memory is allocated on demand.
const REPLIES_MAX: usize = 16 * cmtp_spec::limits::IN_FLIGHT_MAX as usize;
/// Messages between two checks whether that queue is nearly full.
const BACKLOG_INTERVAL: u64 = 1024;
/// Reconnect attempts that the client makes by itself before it closes. Zero would mean no limit.
///
/// [NAT-27] It discards its write buffer then, so it sends nothing twice.
const RECONNECTS: usize = 1;
/// Time after which the next server is tried too. An address that drops packets would otherwise
/// take 5 of the 10 seconds of a server's default notice.
const ATTEMPT_DELAY: Duration = Duration::from_millis(500);
/// Interval between checks whether a replaced connection is still in use.
const DRAIN_INTERVAL: Duration = Duration::from_millis(100);

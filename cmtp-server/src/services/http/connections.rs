//! Connections to one service, which are used again.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cmtp_spec::limits;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::time::{Instant, timeout};

use crate::services::http::failure::Failure;
use crate::services::http::server::{Sender, Server};
use crate::services::service::Call;
use crate::share::pot::{Account, Kind, Portion, Pot};

/// The connections of a route's service.
pub(super) struct Connections {
    pub(super) server: Server,
    /// What the operator calls the route.
    name: String,
    idle: Mutex<Vec<Idle>>,
    room: Pot,
    /// Whether the log says that it can't be reached.
    is_missed: AtomicBool,
}

/// One on which nothing is under way.
struct Idle {
    sender: Sender,
    /// When its last answer ended.
    since: Instant,
}

/// An answer whose body is still to come, and the connection on which it comes.
pub(super) struct Exchange {
    pub(super) response: Response<Incoming>,
    pub(super) held: Held,
}

/// A connection that is in use.
pub(super) struct Held {
    sender: Sender,
    connections: Arc<Connections>,
    _room: Portion<'static>,
}

impl Connections {
    pub(super) fn new(server: Server, name: String) -> Self {
        let room = Pot::new(Kind::Service, limits::ROUTE_CONNECTIONS);
        Self { server, name, idle: Mutex::default(), room, is_missed: AtomicBool::new(false) }
    }

    /// Sends a request, and waits until its answer begins.
    pub(super) async fn send(
        self: &Arc<Self>,
        mut request: Request<Full<Bytes>>,
        call: &Call<'_>,
        account: &Arc<Account>,
    ) -> Result<Exchange, Failure> {
        let (is_write, begun) = (call.target.is_write(), Instant::now());
        // [LIM-15] An address gets its share of the connections. Giving up early lets the caller know that nothing was sent.
        let room = timeout(call.time_left / 2, self.room.place(account)).await;
        let room = room.map_err(|_elapsed| Failure::Full)?;
        let time_left = call.time_left.saturating_sub(begun.elapsed());
        let exchange = |response, sender| Exchange {
            response,
            held: Held { sender, connections: Arc::clone(self), _room: room },
        };
        // [HTP-9] A write goes out on a connection that answered just now, or on a new one.
        let most = if is_write { WRITE_IDLE } else { READ_IDLE };
        while let Some(mut sender) = self.take(most) {
            let again = (!is_write).then(|| request.clone());
            match sender.try_send_request(request).await {
                Ok(response) => return Ok(exchange(response, sender)),
                // What is given back was not begun to be sent. A read may be sent again where the service closed the connection.
                Err(mut error) => {
                    let unsent = error.take_message();
                    let failure = Failure::from(error.into_error());
                    let again = again.filter(|_| failure == Failure::Lost);
                    request = unsent.or(again).ok_or(failure)?;
                }
            }
        }
        let mut sender = self.connect(time_left).await?;
        match sender.try_send_request(request).await {
            Ok(response) => Ok(exchange(response, sender)),
            Err(error) if error.message().is_some() => Err(Failure::Unreachable),
            Err(error) => Err(error.into_error().into()),
        }
    }

    /// Connects, and leaves time to say that it can't be done: what was not sent had no effect.
    async fn connect(&self, time_left: Duration) -> Result<Sender, Failure> {
        let connecting = timeout(CONNECT_MAX.min(time_left / 2), self.server.connect());
        let connected =
            connecting.await.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
        let was_missed = self.is_missed.swap(connected.is_err(), Ordering::Relaxed);
        match &connected {
            Err(error) if !was_missed => {
                tracing::warn!(route = self.name, %error, "the service can't be reached");
            }
            Ok(_) if was_missed => tracing::info!(route = self.name, "the service is back"),
            _ => {}
        }
        connected.map_err(|_logged| Failure::Unreachable)
    }

    /// The connection that answered last, if that is not longer ago.
    fn take(&self, most: Duration) -> Option<Sender> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // They stand in the order in which they answered, and services close them in that order, too.
        let is_over = |idle: &&Idle| idle.sender.is_closed() || idle.since.elapsed() >= READ_IDLE;
        let over = idle.iter().take_while(is_over).count();
        idle.drain(..over);
        idle.pop_if(|idle| idle.since.elapsed() < most).map(|idle| idle.sender)
    }
}

impl Held {
    /// Keeps the connection for the next request; its answer was read to the end.
    pub(super) async fn give_back(mut self) {
        let since = Instant::now();
        // A server may answer without having read the request, and never take another.
        if !matches!(timeout(SETTLE, self.sender.ready()).await, Ok(Ok(()))) {
            return;
        }
        let mut idle = self.connections.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // Answers leave by the batch, so that as many requests come at once as were under way.
        if (idle.len() as u64) < limits::ROUTE_CONNECTIONS {
            idle.push(Idle { sender: self.sender, since });
        }
    }
}

/// Half of what HTP-9 allows: a write is on its way for some time, too, and services close idle connections after a second or later.
const WRITE_IDLE: Duration = Duration::from_millis(500);
const READ_IDLE: Duration = Duration::from_secs(30);
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// For a connection to be ready again, which it is at once.
const SETTLE: Duration = Duration::from_millis(20);

//! A pool of connections to one HTTP service.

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

use crate::services::service::Call;
use crate::services::upstream::http::failure::HttpFailure;
use crate::services::upstream::http::server::{Sender, Server};
use crate::share::pool::{Account, Kind, Portion, ResourcePool};

/// The connection pool of one route.
pub(super) struct Connections {
    pub(super) server: Server,
    /// The route's pattern, for log messages.
    name: String,
    idle: Mutex<Vec<IdleConnection>>,
    slots: ResourcePool,
    /// Whether the service has been logged as unreachable.
    is_unreachable: AtomicBool,
}

/// An idle connection.
struct IdleConnection {
    sender: Sender,
    /// The time at which its last response ended.
    since: Instant,
}

/// A response whose body has not been read yet, and its connection.
pub(super) struct HttpExchange {
    pub(super) response: Response<Incoming>,
    pub(super) lease: Lease,
}

/// A connection that is in use.
pub(super) struct Lease {
    sender: Sender,
    connections: Arc<Connections>,
    _permit: Portion<'static>,
}

impl Connections {
    pub(super) fn new(server: Server, name: String) -> Self {
        let slots = ResourcePool::new(Kind::Service, limits::ROUTE_CONNECTIONS);
        Self { server, name, idle: Mutex::default(), slots, is_unreachable: AtomicBool::new(false) }
    }

    /// Sends a request and waits for the head of its response.
    pub(super) async fn send(
        self: &Arc<Self>,
        mut request: Request<Full<Bytes>>,
        call: &Call<'_>,
        account: &Arc<Account>,
    ) -> Result<HttpExchange, HttpFailure> {
        let (is_write, started) = (call.target.is_write(), Instant::now());
        // [LIM-15] An address gets its share of the connections. Giving up early lets the caller know that nothing was sent.
        let permit = timeout(call.time_left / 2, self.slots.acquire_slot(account)).await;
        let permit = permit.map_err(|_elapsed| HttpFailure::Full)?;
        let time_left = call.time_left.saturating_sub(started.elapsed());
        let exchange = |response, sender| HttpExchange {
            response,
            lease: Lease { sender, connections: Arc::clone(self), _permit: permit },
        };
        // [HTP-9] A write uses a new connection, or one that responded very recently.
        let max_idle = if is_write { WRITE_IDLE } else { READ_IDLE };
        while let Some(mut sender) = self.take(max_idle) {
            let retry = (!is_write).then(|| request.clone());
            match sender.try_send_request(request).await {
                Ok(response) => return Ok(exchange(response, sender)),
                // A returned request was never sent, so it can be retried. A read is also retried
                // if the service closed the connection.
                Err(mut error) => {
                    let unsent = error.take_message();
                    let failure = HttpFailure::from(error.into_error());
                    let retry = retry.filter(|_| failure == HttpFailure::Lost);
                    request = unsent.or(retry).ok_or(failure)?;
                }
            }
        }
        let mut sender = self.connect(time_left).await?;
        match sender.try_send_request(request).await {
            Ok(response) => Ok(exchange(response, sender)),
            Err(error) if error.message().is_some() => Err(HttpFailure::Unreachable),
            Err(error) => Err(error.into_error().into()),
        }
    }

    /// Connects within half of the time left, so that the caller can still learn that nothing was
    /// sent.
    async fn connect(&self, time_left: Duration) -> Result<Sender, HttpFailure> {
        let connecting = timeout(CONNECT_TIMEOUT.min(time_left / 2), self.server.connect());
        let connected =
            connecting.await.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
        let was_unreachable = self.is_unreachable.swap(connected.is_err(), Ordering::Relaxed);
        match &connected {
            Err(error) if !was_unreachable => {
                tracing::warn!(route = self.name, %error, "the service is unreachable");
            }
            Ok(_) if was_unreachable => {
                tracing::info!(route = self.name, "the service is reachable again")
            }
            _ => {}
        }
        connected.map_err(|_logged| HttpFailure::Unreachable)
    }

    /// Takes the most recently used connection, if it has been idle for less than `max_idle`.
    fn take(&self, max_idle: Duration) -> Option<Sender> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // The list is sorted oldest first, which is also the order in which services close them.
        let is_stale =
            |idle: &&IdleConnection| idle.sender.is_closed() || idle.since.elapsed() >= READ_IDLE;
        let stale = idle.iter().take_while(is_stale).count();
        idle.drain(..stale);
        idle.pop_if(|idle| idle.since.elapsed() < max_idle).map(|idle| idle.sender)
    }
}

impl Lease {
    /// Returns the connection to the pool. Its response must have been read to the end.
    pub(super) async fn release(mut self) {
        let since = Instant::now();
        // A server may respond without reading the whole request, and never accept another.
        if !matches!(timeout(READY_TIMEOUT, self.sender.ready()).await, Ok(Ok(()))) {
            return;
        }
        let mut idle = self.connections.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // Responses leave in batches, so the next burst of requests is as large as the last one.
        if (idle.len() as u64) < limits::ROUTE_CONNECTIONS {
            idle.push(IdleConnection { sender: self.sender, since });
        }
    }
}

/// Maximum idle time before a write: half of what HTP-9 allows, to leave time for transit. Services
/// close idle connections after one second or more.
const WRITE_IDLE: Duration = Duration::from_millis(500);
const READ_IDLE: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for a connection to become ready again, which is normally immediate.
const READY_TIMEOUT: Duration = Duration::from_millis(20);

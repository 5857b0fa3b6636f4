//! Load balancing and connection pooling for the upstreams of one route.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cmtp_spec::limits;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HOST};
use hyper::{Response, Version};
use tokio::time::{Instant, timeout, timeout_at};

use crate::services::upstream::http::failure::HttpFailure;
use crate::services::upstream::http::health::Health;
use crate::services::upstream::http::server::{HttpRequest, Sender, Server};
use crate::share::pool::{Account, Kind, Portion, ResourcePool};

/// The upstreams of one route, which take turns.
pub(super) struct Connections {
    upstreams: Vec<Arc<Upstream>>,
    turn: AtomicUsize,
    slots: ResourcePool,
    /// [DOR-8] A door has the users of many addresses.
    door_slots: ResourcePool,
}

/// One server and its idle connections.
struct Upstream {
    server: Server,
    /// The route's pattern, for log messages.
    route: String,
    idle: Mutex<Vec<IdleConnection>>,
    health: Mutex<Health>,
}

/// An idle connection.
struct IdleConnection {
    sender: Sender,
    /// The time at which its last response ended.
    since: Instant,
}

/// The limits on sending one request.
#[derive(Clone, Copy)]
pub(super) struct SendOptions {
    /// Whether the request may be sent again after it reached a server.
    pub(super) is_repeatable: bool,
    pub(super) is_of_door: bool,
    pub(super) deadline: Instant,
    /// Whether the caller chose the deadline, so that missing it says nothing about the server.
    pub(super) is_callers_deadline: bool,
}

/// A response whose body has not been read yet, and its connection.
pub(super) struct HttpExchange {
    pub(super) response: Response<Incoming>,
    pub(super) lease: Lease,
}

/// A connection that is in use.
pub(super) struct Lease {
    sender: Sender,
    upstream: Arc<Upstream>,
    is_reusable: bool,
    _permit: Portion<'static>,
}

/// An attempt that got no response.
struct FailedAttempt {
    failure: HttpFailure,
    /// The request, if it may be sent again.
    retry: Option<Box<HttpRequest>>,
}

impl Connections {
    pub(super) fn new(servers: Vec<Server>, route: &str) -> Self {
        let upstreams = servers.into_iter().map(|server| {
            let (idle, health) = Default::default();
            Arc::new(Upstream { server, route: route.to_owned(), idle, health })
        });
        let slots = ResourcePool::new(Kind::Service, limits::ROUTE_CONNECTIONS);
        let door_slots = ResourcePool::new(Kind::Service, limits::DOOR_STREAMS);
        Self { upstreams: upstreams.collect(), turn: AtomicUsize::new(0), slots, door_slots }
    }

    /// Sends a request and waits for the head of its response. A request without `host` gets that
    /// of the upstream.
    pub(super) async fn send(
        &self,
        mut request: HttpRequest,
        options: SendOptions,
        account: &Arc<Account>,
    ) -> Result<HttpExchange, HttpFailure> {
        // Giving up after half of the time left lets the caller learn that nothing was sent.
        let half = || options.deadline.saturating_duration_since(Instant::now()) / 2;
        // [LIM-15] An address gets its share of the connections.
        let slots = if options.is_of_door { &self.door_slots } else { &self.slots };
        let permit = timeout(half(), slots.acquire_slot(account)).await;
        let permit = permit.map_err(|_elapsed| HttpFailure::Full)?;
        let has_host = request.headers().contains_key(HOST);
        let is_last = request.headers().contains_key(CONNECTION);
        let has_body = !request.body().is_end_stream();
        let mut last = HttpFailure::Unreachable;
        for upstream in self.in_order() {
            if !has_host {
                request.headers_mut().insert(HOST, upstream.server.host.clone());
            }
            match upstream.send(request, options, CONNECT_TIMEOUT.min(half())).await {
                Ok((response, sender)) => {
                    // A server that rejects a request often leaves its body unread.
                    let is_reusable = !is_last && (!has_body || response.status().is_success());
                    let lease = Lease {
                        sender,
                        upstream: Arc::clone(upstream),
                        is_reusable,
                        _permit: permit,
                    };
                    return Ok(HttpExchange { response, lease });
                }
                // [HTP-14] If a connection fails, a node MUST try the other upstreams.
                Err(FailedAttempt { failure, retry }) => {
                    (request, last) = (*retry.ok_or(failure)?, failure);
                }
            }
        }
        Err(last)
    }

    pub(super) fn are_all_paused(&self) -> bool {
        self.upstreams.iter().all(|upstream| upstream.health().is_paused(Instant::now()))
    }

    /// Returns the upstreams in the order in which to try them. Paused ones come last.
    fn in_order(&self) -> Vec<&Arc<Upstream>> {
        let (now, turn) = (Instant::now(), self.turn.fetch_add(1, Ordering::Relaxed));
        let (paused, mut order): (Vec<_>, Vec<_>) =
            self.upstreams.iter().partition(|upstream| upstream.health().is_paused(now));
        let first = turn.checked_rem(order.len()).unwrap_or_default();
        order.rotate_left(first);
        order.extend(paused);
        order
    }
}

impl Upstream {
    /// Sends a request on an idle connection, or else on a new one.
    async fn send(
        &self,
        mut request: HttpRequest,
        options: SendOptions,
        connect_timeout: Duration,
    ) -> Result<(Response<Incoming>, Sender), FailedAttempt> {
        // [HTP-9] A write uses a new connection, or one that responded very recently.
        let max_idle = if options.is_repeatable { READ_IDLE } else { WRITE_IDLE };
        let version = request.version();
        while let Some(mut sender) = self.take(version, max_idle) {
            match self.send_on(&mut sender, request, options).await {
                Ok(response) => return Ok((response, sender)),
                // The server may just have closed an idle connection.
                Err(FailedAttempt { retry: Some(retry), .. }) => request = *retry,
                Err(failed) => return Err(self.count_lost(failed, options)),
            }
        }
        let Some(mut sender) = self.connect(version, connect_timeout).await else {
            return Err(FailedAttempt {
                failure: HttpFailure::Unreachable,
                retry: Some(request.into()),
            });
        };
        let response = self.send_on(&mut sender, request, options).await;
        Ok((response.map_err(|failed| self.count_lost(failed, options))?, sender))
    }

    async fn send_on(
        &self,
        sender: &mut Sender,
        request: HttpRequest,
        options: SendOptions,
    ) -> Result<Response<Incoming>, FailedAttempt> {
        let may_retry = options.is_repeatable || request.version() == Version::HTTP_2;
        let copy = may_retry.then(|| request.clone());
        let Ok(sent) = timeout_at(options.deadline, sender.send(request)).await else {
            return Err(FailedAttempt { failure: HttpFailure::TimedOut, retry: None });
        };
        let mut error = match sent {
            Ok(response) => {
                if self.health().responded() {
                    let (route, upstream) = (&self.route, &self.server.origin);
                    tracing::info!(route, upstream, "the service is reachable again");
                }
                return Ok(response);
            }
            Err(error) => error,
        };
        // A returned request was never sent.
        if let Some(unsent) = error.take_message() {
            return Err(FailedAttempt {
                failure: HttpFailure::Unreachable,
                retry: Some(copy.unwrap_or(unsent).into()),
            });
        }
        let failure = HttpFailure::from(error.into_error());
        let is_safe = failure == HttpFailure::Unreachable
            || failure == HttpFailure::Lost && options.is_repeatable;
        Err(FailedAttempt { failure, retry: copy.filter(|_| is_safe).map(Box::new) })
    }

    fn count_lost(&self, failed: FailedAttempt, options: SendOptions) -> FailedAttempt {
        // A caller must not be able to pause a healthy upstream.
        let is_callers_fault = failed.failure == HttpFailure::NotHttp2
            || failed.failure == HttpFailure::TimedOut && options.is_callers_deadline;
        if !is_callers_fault && self.health().lost(Instant::now()) {
            let (route, upstream) = (&self.route, &self.server.origin);
            tracing::warn!(route, upstream, "the service does not respond");
        }
        failed
    }

    async fn connect(&self, version: Version, limit: Duration) -> Option<Sender> {
        let connected = timeout(limit, self.server.connect(version)).await;
        let connected = connected.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
        if let Err(error) = &connected
            && self.health().pause(Instant::now())
        {
            let (route, upstream) = (&self.route, &self.server.origin);
            tracing::warn!(route, upstream, %error, "the service is unreachable");
        }
        connected.ok()
    }

    fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the most recently used connection, if it has been idle for less than `max_idle`.
    fn take(&self, version: Version, max_idle: Duration) -> Option<Sender> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // The list is sorted oldest first, which is also the order in which services close them.
        let is_stale =
            |idle: &&IdleConnection| idle.sender.is_closed() || idle.since.elapsed() >= READ_IDLE;
        let stale = idle.iter().take_while(is_stale).count();
        idle.drain(..stale);
        let latest = idle.iter().rposition(|idle| idle.sender.version() == version)?;
        (idle[latest].since.elapsed() < max_idle).then(|| idle.remove(latest).sender)
    }
}

impl Lease {
    /// Returns the scheme and authority of the upstream.
    pub(super) fn origin(&self) -> &str {
        &self.upstream.server.origin
    }

    /// Returns the connection to the pool. Its response must have been read to the end.
    pub(super) async fn release(mut self) {
        if !self.is_reusable {
            return;
        }
        let since = Instant::now();
        // A server may respond without reading the whole request, and never accept another.
        if !matches!(timeout(READY_TIMEOUT, self.sender.ready()).await, Ok(Ok(()))) {
            return;
        }
        let mut idle = self.upstream.idle.lock().unwrap_or_else(PoisonError::into_inner);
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

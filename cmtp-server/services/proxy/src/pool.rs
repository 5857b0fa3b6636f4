//! One upstream: its health, and the attempt to send it a request.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::check::Check;
use crate::failure::HttpFailure;
use crate::health::Health;
use crate::idle::{IdleConnection, IdlePool, Miss, Need};
use crate::metrics::Meters;
use crate::protocol::Protocol;
use crate::server::{HttpRequest, NewConnection, Sender, Server, restore};
use crate::tls;

/// One server and its idle connections.
pub(super) struct Upstream {
    pub(super) server: Server,
    /// The route's pattern, for log messages.
    route: String,
    /// The addresses of a host name's server, for log messages.
    pub(super) address: Option<String>,
    is_retired: AtomicBool,
    idle: IdlePool,
    health: Mutex<Health>,
    meters: Meters,
}

/// The head of a response, and its connection.
pub(super) struct Sent {
    pub(super) response: Response<Incoming>,
    pub(super) sender: Sender,
    /// Whether only this caller could have used the connection.
    pub(super) was_owned: bool,
}

/// The limits on one attempt.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) protocol: Protocol,
    /// Whether the request may be sent again after it reached the server.
    pub(super) is_repeatable: bool,
    pub(super) needs_new_connection: bool,
    pub(super) connect_timeout: Duration,
    /// Whether the caller's deadline has shortened `connect_timeout`.
    pub(super) is_callers_connect_timeout: bool,
    /// `None` for a duplex call, whose time the pipeline limits.
    pub(super) deadline: Option<Instant>,
    /// Whether the caller chose the deadline, so that missing it says nothing about the server.
    pub(super) is_callers_deadline: bool,
    /// A hash of the caller's identity.
    pub(super) owner: u64,
    /// Whether only this caller may use an HTTP/1.1 connection afterwards.
    pub(super) would_be_owned: bool,
}

/// An attempt that got no response.
pub(super) struct FailedAttempt {
    pub(super) failure: HttpFailure,
    /// The request, if it may be sent again.
    pub(super) retry: Option<Box<HttpRequest>>,
    /// The protocol in which the same upstream may accept `retry`. This happens at most twice for a request:
    /// a read that an idle connection has lost takes a new one, and [`Protocol::Negotiated`] is left for good.
    pub(super) again_in: Option<Protocol>,
}

/// A request that waits for its response. Dropping it counts the request as unanswered.
struct Waiting<'a> {
    /// `None` once the server has reacted.
    upstream: Option<&'a Arc<Upstream>>,
    protocol: Protocol,
    since: Instant,
    has_timed_out: bool,
    /// Whether the upstream may still be waiting for input, so that its silence means nothing.
    is_duplex: bool,
}

impl Upstream {
    pub(super) fn new(server: Server, route: &str, meters: Meters) -> Self {
        Self {
            address: server.endpoint.as_ref().map(ToString::to_string),
            server: server.with_own_tickets(),
            route: route.to_owned(),
            is_retired: AtomicBool::new(false),
            idle: IdlePool::default(),
            health: Mutex::default(),
            meters,
        }
    }

    /// Closes the idle connections and ends the checks. Requests in flight continue.
    pub(super) fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
        self.idle.close();
    }

    /// Whether it gets requests only if no other upstream works.
    pub(super) fn is_fallback(&self) -> bool {
        self.server.endpoint.as_ref().is_some_and(|it| it.is_fallback)
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    /// Sends a request on an idle connection, or else on a new one.
    pub(super) async fn send(
        self: &Arc<Self>,
        mut request: HttpRequest,
        attempt: Attempt,
    ) -> Result<Sent, FailedAttempt> {
        let miss = loop {
            let need = Need {
                protocol: self.server.fallback.narrow(attempt.protocol),
                is_repeatable: attempt.is_repeatable,
                caller: attempt.owner,
            };
            let taken = if attempt.needs_new_connection {
                Err(Miss::NoneIdle)
            } else {
                self.idle.take(need)
            };
            let IdleConnection { mut sender, owner, .. } = match taken {
                Ok(connection) => connection,
                Err(miss) => break miss,
            };
            match self.send_on(&mut sender, false, request, attempt).await {
                Ok(response) => return Ok(Sent { response, sender, was_owned: owner.is_some() }),
                Err(FailedAttempt {
                    failure: HttpFailure::Unreachable,
                    retry: Some(unsent),
                    ..
                }) => request = *unsent,
                // The server may only have closed an idle connection.
                Err(failed) if failed.retry.is_some() => {
                    let again_in = failed.again_in.or(Some(attempt.protocol));
                    return Err(FailedAttempt { again_in, ..failed });
                }
                Err(failed) => return Err(self.count(failed, attempt)),
            }
        };
        let has_other_callers = matches!(miss, Miss::Owned);
        if has_other_callers {
            self.meters.unshared.inc();
        }
        if has_other_callers && attempt.would_be_owned && self.idle.is_crowded() {
            request.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        } else if !request.headers().contains_key(CONNECTION) {
            self.idle.make_room();
        }
        tokio::select! {
            biased;
            sent = Box::pin(self.send_on_new(request, attempt)) => sent,
            never = self.free_a_worker() => never,
        }
    }

    /// Closes idle connections while a new one is slow to respond, and never returns. A server may have a fixed
    /// number of workers, each of which stays with its connection. A freed one may take another waiting connection.
    async fn free_a_worker<T>(&self) -> T {
        let mut wait = WORKER_WAIT;
        loop {
            sleep(wait).await;
            wait = WORKER_WAIT_MAX.min(2 * wait);
            self.idle.close_oldest();
        }
    }

    async fn send_on_new(
        self: &Arc<Self>,
        request: HttpRequest,
        attempt: Attempt,
    ) -> Result<Sent, FailedAttempt> {
        let NewConnection { mut sender, is_unconfirmed } = match self
            .server
            .connect_for(&request, attempt.protocol, attempt.connect_timeout)
            .await
        {
            Ok(connection) => connection,
            Err(error) => {
                let failure = HttpFailure::of_connect(&error);
                // A caller must not be able to pause a healthy upstream.
                let is_callers_fault = failure == HttpFailure::Tls(tls::OTHER_PROTOCOL)
                    || error.kind() == ErrorKind::TimedOut && attempt.is_callers_connect_timeout;
                match is_callers_fault {
                    true => self.meters.calls.failed(),
                    false => self.count_unreachable(&HttpFailure::describe_connect(&error)),
                }
                return Err(FailedAttempt::new(failure, Some(request)));
            }
        };
        let response = self.send_on(&mut sender, is_unconfirmed, request, attempt).await;
        let response = response.map_err(|failed| {
            if failed.again_in.is_some() { failed } else { self.count(failed, attempt) }
        })?;
        Ok(Sent { response, sender, was_owned: false })
    }

    async fn send_on(
        self: &Arc<Self>,
        sender: &mut Sender,
        is_unconfirmed: bool,
        request: HttpRequest,
        attempt: Attempt,
    ) -> Result<Response<Incoming>, FailedAttempt> {
        let protocol = sender.protocol();
        let copy = (attempt.is_repeatable || protocol != Protocol::Http1)
            .then(|| copy_of(&request))
            .flatten();
        let mut waiting = Waiting {
            upstream: Some(self),
            protocol,
            since: Instant::now(),
            has_timed_out: false,
            is_duplex: attempt.deadline.is_none(),
        };
        let sent = match attempt.deadline {
            Some(deadline) => timeout_at(deadline, sender.send(request)).await,
            None => Ok(sender.send(request).await),
        };
        let Ok(sent) = sent else {
            waiting.has_timed_out = true;
            return Err(FailedAttempt::new(HttpFailure::TimedOut, None));
        };
        waiting.upstream = None;
        let mut error = match sent {
            Ok(response) => {
                self.meters.calls.responded(response.status().as_u16(), waiting.since.elapsed());
                self.update(Health::responded);
                return Ok(response);
            }
            Err(error) => error,
        };
        let (failure, request) = match error.take_message() {
            // A returned request was never sent.
            Some(unsent) => {
                (HttpFailure::Unreachable, Some(copy.unwrap_or_else(|| restore(unsent))))
            }
            None => (sender.failure(error.into_error(), is_unconfirmed), copy),
        };
        let is_lost = matches!(failure, HttpFailure::Lost | HttpFailure::NeedsHttp1);
        let retry = request.filter(|_| failure.is_unsent() || is_lost && attempt.is_repeatable);
        // [HTP-57] nginx may refuse the first stream of every connection, if it has a body.
        let falls_back = protocol == Protocol::Negotiated
            && retry.is_some()
            && matches!(failure, HttpFailure::Unreachable | HttpFailure::NeedsHttp1);
        let again_in = falls_back.then_some(Protocol::PrefersHttp1);
        Err(FailedAttempt { again_in, ..FailedAttempt::new(failure, retry) })
    }

    fn count(&self, failed: FailedAttempt, attempt: Attempt) -> FailedAttempt {
        let now = Instant::now();
        match failed.failure {
            HttpFailure::Tls(_) => {
                self.count_unreachable(&failed.failure.refusal(false).detail);
                return failed;
            }
            // A caller must not be able to pause a healthy upstream.
            HttpFailure::NotHttp2 | HttpFailure::NeedsHttp1 | HttpFailure::HeadersTooLarge => {}
            // The service may have given up on a caller that sent its input too slowly.
            HttpFailure::Lost if attempt.deadline.is_none() => {}
            HttpFailure::TimedOut if attempt.is_callers_deadline => {}
            HttpFailure::TimedOut => self.health().timed_out(now),
            failure => {
                if self.update(|health| health.lost(now)) {
                    let error = failure.refusal(false).detail;
                    tracing::warn!(
                        route = self.route,
                        upstream = self.server.name,
                        address = self.address,
                        error,
                        "the service does not respond"
                    );
                }
            }
        }
        self.meters.calls.failed();
        failed
    }

    fn count_unreachable(&self, error: &str) {
        self.meters.calls.failed();
        if self.update(|health| health.unreachable(Instant::now())) {
            tracing::warn!(route = self.route, upstream = self.server.name, address = self.address, %error, "the service is unreachable");
        }
    }

    /// Records the result of a [`Check`].
    pub(super) fn checked(&self, result: Result<(), String>, is_last: bool) {
        if self.update(|health| health.checked(result.is_ok(), is_last, Instant::now()))
            && let Err(error) = result
        {
            tracing::warn!(route = self.route, upstream = self.server.name, address = self.address, %error, "the service fails its health check");
        }
    }

    /// Changes the health and reports a recovery. Returns whether the upstream now starts failing.
    fn update(&self, change: impl FnOnce(&mut Health)) -> bool {
        let mut health = self.health();
        let was_failing = health.is_failing();
        change(&mut health);
        if health.is_failing() == was_failing || self.is_retired() {
            return false;
        }
        if was_failing {
            tracing::info!(
                route = self.route,
                upstream = self.server.name,
                address = self.address,
                "the service is reachable again"
            );
        }
        !was_failing
    }

    pub(super) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock()
    }

    /// Adds a connection whose response has been read to the idle ones.
    pub(super) async fn put(&self, mut sender: Sender, owner: Option<u64>, has_failed: bool) {
        let since = Instant::now();
        // A server may respond without reading the whole request, and never accept another.
        if matches!(timeout(READY_TIMEOUT, sender.ready()).await, Ok(Ok(()))) {
            self.idle.put(IdleConnection { sender, since, owner, has_failed });
        }
    }
}

impl FailedAttempt {
    fn new(failure: HttpFailure, retry: Option<HttpRequest>) -> Self {
        Self { failure, retry: retry.map(Box::new), again_in: None }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let Some(upstream) = self.upstream else { return };
        if !self.has_timed_out {
            upstream.meters.calls.cancelled();
        }
        if self.since.elapsed() >= UNANSWERED_AFTER
            && !self.is_duplex
            && let Ok(runtime) = Handle::try_current()
            && upstream.health().unanswered()
        {
            runtime.spawn(
                Check { path: None, protocol: self.protocol }.repeat(Arc::downgrade(upstream)),
            );
        }
    }
}

/// Returns a copy of a request, unless its body is streamed.
fn copy_of(request: &HttpRequest) -> Option<HttpRequest> {
    let mut copy = HttpRequest::new(request.body().try_clone()?);
    copy.method_mut().clone_from(request.method());
    copy.uri_mut().clone_from(request.uri());
    copy.headers_mut().clone_from(request.headers());
    Some(copy)
}

/// A quicker service keeps all its connections, and a slower one loses little with a new one.
const WORKER_WAIT: Duration = Duration::from_millis(100);
const WORKER_WAIT_MAX: Duration = Duration::from_secs(2);
/// Maximum wait for a connection to become ready again, which is normally immediate.
const READY_TIMEOUT: Duration = Duration::from_millis(20);
/// The shortest wait that says anything about the server.
const UNANSWERED_AFTER: Duration = Duration::from_millis(250);

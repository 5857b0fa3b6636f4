//! Load balancing and failover among the upstreams of one service.

mod group;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_codec::http::ApiName;
use cmtp_server_core::config::{HttpRoute, HttpRouteError, HttpServer, UpstreamSettings};
use cmtp_server_store::share::pool::{Account, Kind, Portion, ResourcePool};
use cmtp_spec::limits;
use futures::future::join_all;
use hyper::body::{Body, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderName, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use tokio::time::{Instant, timeout};

pub(super) use self::group::Group;
use crate::check::Check;
use crate::failure::HttpFailure;
use crate::gate::Gate;
use crate::metrics::UpstreamMetrics;
use crate::pool::{Attempt, FailedAttempt, Sent, Upstream};
use crate::protocol::{Protocol, fits_http2};
use crate::server::{HttpRequest, Sender, Server};
use crate::upload::PendingSuccess;

/// The upstreams of one service.
pub(super) struct Connections {
    pub(super) settings: UpstreamSettings,
    /// The protocol of requests other than gRPC calls and WebSockets.
    pub(super) protocol: Protocol,
    groups: Vec<Arc<Group>>,
    turn: AtomicUsize,
    /// The affinity of the next session. It wraps around.
    sessions: AtomicU8,
    slots: ResourcePool,
    /// [DOR-8] A door has the users of many addresses.
    door_slots: ResourcePool,
    /// Conversations must not use up the connections of other calls.
    duplex_slots: ResourcePool,
}

/// The limits on sending one request.
#[derive(Clone, Copy)]
pub(super) struct SendOptions<'a> {
    pub(super) protocol: Protocol,
    /// Whether the request may be sent again after it reached a server.
    pub(super) is_repeatable: bool,
    pub(super) is_of_door: bool,
    /// Whether input follows, so that `deadline` limits only the wait for a connection.
    pub(super) is_duplex: bool,
    pub(super) deadline: Instant,
    /// Whether the caller chose the deadline, so that missing it says nothing about the server.
    pub(super) is_callers_deadline: bool,
    /// The caller's identity, if the route is sticky.
    pub(super) affinity: Option<&'a [u8]>,
    /// A hash of the caller's identity.
    pub(super) owner: u64,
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
    /// The only caller that may use the connection next, if it is not for all.
    owner: Option<u64>,
    has_failed: bool,
    /// Set if the response depends on the rest of an upload.
    pub(super) success: Option<PendingSuccess>,
    _permit: Portion<'static>,
}

impl Connections {
    /// Reads the route's certificates. `pattern` is its target.
    pub(super) fn open(
        route: &HttpRoute,
        servers: &[HttpServer],
        pattern: &str,
        metrics: &UpstreamMetrics,
    ) -> Result<Self, HttpRouteError> {
        let protocol = Protocol::of_route(route);
        // Only the route's first service is checked, because a prefix's service may lack the health path.
        let check = match &route.upstreams().health {
            Some(path) if servers == route.services()[0] => {
                Some(Check { path: Some(path.clone()), protocol })
            }
            _ => None,
        };
        let api = route.api().map_or(pattern, ApiName::as_str);
        let groups = Server::all_of(route, servers)?.into_iter().map(|server| {
            let name = server.name.clone();
            metrics.add(api, &name, |meters| Group::new(server, pattern, meters, check.clone()))
        });
        Ok(Self {
            settings: route.upstreams().clone(),
            protocol,
            groups: groups.collect(),
            turn: AtomicUsize::new(0),
            sessions: AtomicU8::new(0),
            slots: ResourcePool::new(Kind::Service, limits::ROUTE_CONNECTIONS),
            door_slots: ResourcePool::new(Kind::Service, limits::DOOR_STREAMS),
            duplex_slots: ResourcePool::new(Kind::Service, limits::DUPLEX_CONNECTIONS),
        })
    }

    /// Starts the route's health checks, and the lookups of its host names. They end with the route.
    pub(super) fn start_checks(&self) {
        self.groups.iter().for_each(Group::start);
    }

    /// Sends a request and waits for the head of its response. A request without `host` gets that
    /// of the upstream.
    pub(super) async fn send(
        &self,
        mut request: HttpRequest,
        options: SendOptions<'_>,
        account: &Arc<Account>,
    ) -> Result<HttpExchange, HttpFailure> {
        let SendOptions { deadline, is_callers_deadline, is_duplex, .. } = options;
        // Giving up after half of the time left lets the caller learn that nothing was sent.
        let half = || deadline.saturating_duration_since(Instant::now()) / 2;
        // [LIM-15] An address gets its share of the connections.
        let slots = match (is_duplex, options.is_of_door) {
            (true, _) => &self.duplex_slots,
            (false, true) => &self.door_slots,
            (false, false) => &self.slots,
        };
        let permit = timeout(half(), slots.acquire_slot(account)).await;
        let permit = permit.map_err(|_elapsed| HttpFailure::Full)?;
        let has_host = request.headers().contains_key(HOST);
        // [DUP-15] Input goes on a new connection, which is not used again.
        let is_last = is_duplex
            || self.settings.keepalive == Some(false)
            || logs_in_connection(request.headers(), &AUTHORIZATION);
        // [HTP-56] HTTP/2 is of use only if another request may follow.
        let mut protocol = match options.protocol {
            Protocol::Negotiated if is_last || !fits_http2(&request) => Protocol::PrefersHttp1,
            other => other,
        };
        let asks_to_close = request.headers().contains_key(CONNECTION);
        let has_body = !request.body().is_end_stream();
        let may_leave_body = self.settings.keepalive.is_none();
        let mut untried = self.in_order(options.affinity);
        let mut last = HttpFailure::Unreachable;
        let mut tried = Vec::new();
        let mut has_looked_up = false;
        let untried_now = |tried: &[Arc<Upstream>]| {
            let is_untried = |new: &Arc<Upstream>| {
                !new.is_retired() && !tried.iter().any(|it| Arc::ptr_eq(it, new))
            };
            self.upstreams().into_iter().filter(is_untried).collect()
        };
        while let Some(upstream) = untried.pop_front() {
            // DNS dropped this address during an earlier attempt, and another server may have it now.
            if upstream.is_retired() {
                untried = untried_now(&tried);
                continue;
            }
            if !has_host {
                request.headers_mut().insert(HOST, upstream.server.host.clone());
            }
            // [HTP-36] A read that was sent is repeated at most once, on a new connection.
            let was_sent = !last.is_unsent();
            let attempt = Attempt {
                protocol,
                is_repeatable: options.is_repeatable && !was_sent,
                needs_new_connection: was_sent || is_duplex,
                connect_timeout: CONNECT_TIMEOUT.min(half()),
                is_callers_connect_timeout: is_callers_deadline && half() < CONNECT_TIMEOUT,
                deadline: (!is_duplex).then_some(deadline),
                is_callers_deadline,
                owner: options.owner,
                would_be_owned: may_leave_body && has_body && !is_duplex,
            };
            match upstream.send(request, attempt).await {
                Ok(Sent { response, sender, was_owned }) => {
                    // [HTP-29] HTTP/2 cannot take a body for a request.
                    let is_http1 = sender.protocol() == Protocol::Http1;
                    let is_last = is_last || is_http1 && asks_to_close;
                    // A server that rejects a request often leaves its body unread.
                    let is_reusable = !is_last
                        && (!has_body || response.status().is_success())
                        && !logs_in_connection(response.headers(), &WWW_AUTHENTICATE);
                    // [HTP-24] An unread body would become the start of another caller's request. A
                    // later success shows that none is left.
                    let may_be_unread = has_body || was_owned && !response.status().is_success();
                    let owner =
                        (is_http1 && may_leave_body && may_be_unread).then_some(options.owner);
                    let lease = Lease {
                        sender,
                        upstream,
                        is_reusable,
                        owner,
                        has_failed: response.status() == StatusCode::INTERNAL_SERVER_ERROR,
                        success: None,
                        _permit: permit,
                    };
                    return Ok(HttpExchange { response, lease });
                }
                // [HTP-14] If a connection fails, a node MUST try the other upstreams.
                Err(FailedAttempt { failure, retry, again_in }) => {
                    request = *retry.ok_or(failure)?;
                    last = if was_sent { last } else { failure };
                    if let Some(next) = again_in {
                        protocol = next;
                        untried.push_front(upstream);
                    } else {
                        tried.push(upstream);
                    }
                    // A restarted container may have a new address.
                    if untried.is_empty() && !has_looked_up {
                        has_looked_up = true;
                        let lookups = join_all(self.groups.iter().map(|it| it.look_up()));
                        let _or_slow = timeout(LOOKUP_WAIT.min(half()), Box::pin(lookups)).await;
                        untried = untried_now(&tried);
                    }
                }
            }
        }
        Err(last)
    }

    /// Returns an affinity for a new session, if there are several upstreams.
    pub(super) fn next_affinity(&self) -> Option<u8> {
        let is_needed = self.upstreams().len() > 1;
        is_needed.then(|| self.sessions.fetch_add(1, Ordering::Relaxed))
    }

    pub(super) fn are_all_failing(&self) -> bool {
        self.groups.iter().all(|group| group.is_failing())
    }

    pub(super) fn are_all_unusable(&self) -> bool {
        self.groups.iter().all(|group| group.is_unusable())
    }

    fn upstreams(&self) -> Vec<Arc<Upstream>> {
        let mut all = Vec::new();
        self.groups.iter().for_each(|group| group.list(&mut all));
        all
    }

    /// Returns the upstreams in the order in which to try them. Fallbacks follow the others, and paused
    /// ones come last.
    fn in_order(&self, affinity: Option<&[u8]>) -> VecDeque<Arc<Upstream>> {
        let now = Instant::now();
        let mut order = self.upstreams();
        if let Some(caller) = affinity {
            // Rendezvous hashing: the order survives a restart, and a failure moves only the callers
            // of that upstream. Timeouts alone move nobody.
            order.sort_by_cached_key(|upstream| {
                let rank = |name: &str| Digest::of(&[name.as_bytes(), &[0], caller].concat()).0;
                let ranks = (rank(&upstream.server.name), upstream.address.as_deref().map(rank));
                (upstream.health().loses_sessions(now), upstream.is_fallback(), ranks)
            });
            return order.into();
        }
        let paused: Vec<_> = order.extract_if(.., |it| it.health().is_paused(now)).collect();
        let mut fallbacks: Vec<_> = order.extract_if(.., |it| it.is_fallback()).collect();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        for tier in [&mut order, &mut fallbacks] {
            let first = turn.checked_rem(tier.len()).unwrap_or_default();
            tier.rotate_left(first);
        }
        order.extend(fallbacks);
        order.extend(paused);
        order.into()
    }
}

impl Lease {
    /// Returns the scheme and authority of the upstream.
    pub(super) fn origin(&self) -> &str {
        &self.upstream.server.origin
    }

    pub(super) const fn gate(&self) -> Option<&Gate> {
        self.sender.gate()
    }

    /// Finishes an upload, or returns the connection to the pool. `body` must have been read to the end.
    pub(super) async fn release(self, body: Incoming) -> Result<(), HttpFailure> {
        // Drop the body, which would keep an HTTP/2 connection open.
        drop(body);
        if let Some(success) = self.success {
            success.confirm().await?;
            self.sender.close().await;
        } else if self.is_reusable {
            self.upstream.put(self.sender, self.owner, self.has_failed).await;
        }
        Ok(())
    }
}

/// [HTP-35] Whether the header `name` mentions a scheme that logs in the connection, so that the
/// next request on it would be served as the same user.
fn logs_in_connection(headers: &HeaderMap, name: &HeaderName) -> bool {
    let values = headers.get_all(name).into_iter();
    let mut words = values.flat_map(|it| it.as_bytes().split(|byte| b" \t,".contains(byte)));
    // Some servers compare only the start of a scheme's name.
    words.any(|word| {
        let starts_with =
            |it: &&[u8]| word.get(..it.len()).is_some_and(|own| own.eq_ignore_ascii_case(it));
        CONNECTION_SCHEMES.iter().any(starts_with)
    })
}

const CONNECTION_SCHEMES: [&[u8]; 3] = [b"ntlm", b"nego", b"kerberos"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum wait for new addresses, after all known ones have failed.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);

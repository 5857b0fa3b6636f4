//! The part of a listener that all of its APIs share, and the first and last step of each request.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::ErrorLog;
use cmtp_client_door::{Problem, Responder, respond};
use cmtp_server_store::test_hooks;
use cmtp_server_store::weak_map::WeakMap;
use cmtp_spec::binding;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access_log;
use crate::in_process::Current;
use crate::listener::certificates::Certificates;
use crate::listener::metrics::Metrics;
use crate::listener::proxy_protocol::Header;
use crate::listener::tunnel::{self, Handover, no_tunnel};
use crate::site::{AuthState, Site, Visit};
use crate::users::cors::Cors;
use crate::users::forwarded::{Balancers, ClientInfo};
use crate::users::limits::UserLimits;
use crate::users::queue::Backlog;
use crate::users::rejections::Rejections;
use crate::users::strangers::{AllApis, Conduct, KeyCheck, Stranger, Strangers};

/// The APIs behind a listener. Every method is quick, and gives the state that is in force now.
pub trait Sites: Debug + Send + Sync {
    /// Returns the site for the value of a `Host` header.
    fn find(&self, host: Option<&str>) -> Result<Host, Problem>;

    /// Returns the node that a tunnel reaches under this `Host`.
    ///
    /// [TUN-10] The console's port and a shared door have no tunnel.
    fn find_node(&self, _host: Option<&str>) -> Result<Arc<Current>, Problem> {
        Err(no_tunnel())
    }

    /// Returns whether tunnels are on, also on a member that does not lead.
    fn has_tunnel(&self) -> bool {
        false
    }

    fn all(&self) -> Vec<Arc<Site>>;

    /// Returns whether any site has an API key with this hash.
    fn has_key(&self, hash: &str) -> bool {
        self.all().iter().any(|site| site.authenticator.has_key(hash))
    }

    fn balancers(&self) -> Arc<Balancers>;

    /// Returns a future that waits until a stop delay begins, and gives its length.
    fn stop_delay(&self) -> BoxFuture<'static, Duration>;

    /// Returns the limits of each user, whose rate also applies to the strangers of each address.
    fn limits(&self) -> UserLimits;

    /// Returns the reason that the node cannot serve calls, if there is one.
    fn trouble(&self) -> Option<String>;
}

/// The site behind a host name.
#[derive(Clone, Debug)]
pub enum Host {
    Api(Arc<Site>),
    Console(Arc<dyn ConsoleSite>),
}

/// The part of a listener that responds to a request.
enum Destination {
    Site(Host),
    Tunnel(Arc<Current>),
}

/// The console, as a listener sees it. It responds by itself, and forwards nothing to an API.
///
/// The console is built on the gateway, so the gateway knows it only by this trait.
pub trait ConsoleSite: Debug + Send + Sync {
    /// Responds to `request`, and records in `visit` whether the caller was authenticated.
    fn respond<'a>(
        &'a self,
        request: Request,
        visit: &'a mut Visit<'_>,
    ) -> BoxFuture<'a, Result<Response, Problem>>;
}

/// The connections, certificates, metrics and logs of one listener.
#[derive(Debug)]
pub struct Frontend {
    pub(super) sites: Arc<dyn Sites>,
    pub(super) certificates: Arc<Certificates>,
    pub(super) metrics: Metrics,
    pub(super) errors: ErrorLog,
    /// The rejections that are part of normal operation.
    expected: ErrorLog,
    strangers: Strangers,
    backlog: Backlog,
    /// Keeps a reload that has read older files from finishing last.
    reloading: Mutex<()>,
    /// Whether file descriptors are left to a journal in this process.
    pub(super) spares_descriptors: bool,
    /// Each connection holds a reference to the value of its address.
    pub(super) addresses: WeakMap<IpAddr, ()>,
    /// The requests that have a body, until their response begins.
    pub(super) uploads: TaskTracker,
    /// Cancelled when a stop begins, even if it has a delay.
    pub(super) leaving: CancellationToken,
    /// Closes the connections that have outlasted a stop delay, once they are idle. `closing` cancels it too.
    pub(super) retiring: CancellationToken,
    /// Cancelled when the listener stops accepting connections.
    pub(super) stop: CancellationToken,
    /// Cancelled a moment later, when it closes its idle connections.
    pub(super) closing: CancellationToken,
}

/// The connection of a request.
#[derive(Clone)]
pub(super) struct ConnectionInfo {
    pub(super) peer: IpAddr,
    pub(super) has_tls: bool,
    /// The PROXY header, if `peer` had to send one.
    pub(super) header: Option<Header>,
    pub(super) rejections: Rejections,
    pub(super) conduct: Arc<Conduct>,
    pub(super) handover: Handover,
}

impl Frontend {
    pub fn new(sites: Arc<dyn Sites>, certificates: Arc<Certificates>) -> Self {
        let closing = CancellationToken::new();
        Self {
            sites,
            certificates,
            metrics: Metrics::default(),
            errors: ErrorLog::new(|line| tracing::warn!("{line}")),
            expected: ErrorLog::new(|line| tracing::debug!("{line}")),
            strangers: Strangers::default(),
            backlog: Backlog::default(),
            reloading: Mutex::default(),
            spares_descriptors: false,
            addresses: WeakMap::default(),
            uploads: TaskTracker::new(),
            leaving: CancellationToken::new(),
            retiring: closing.child_token(),
            stop: CancellationToken::new(),
            closing,
        }
    }

    /// Rejects connections that would leave a journal too few file descriptors.
    pub fn beside_journal(self) -> Self {
        Self { spares_descriptors: true, ..self }
    }

    /// Stops accepting connections when `other` does.
    pub fn stopping_with(self, other: &Self) -> Self {
        Self { stop: other.stop.child_token(), ..self }
    }

    pub fn stop(&self) {
        self.leaving.cancel();
        self.stop.cancel();
    }

    /// Returns the reason that no call can succeed, if there is one.
    pub(crate) fn trouble(&self) -> Option<String> {
        let stopping = self.leaving.is_cancelled().then(|| "the gateway is stopping".to_owned());
        stopping.or_else(|| self.sites.trouble()).or_else(|| self.own_trouble())
    }

    /// Like `Self::trouble`, without the state of the node.
    pub fn own_trouble(&self) -> Option<String> {
        let keys = || self.sites.all().iter().find_map(|site| site.authenticator.trouble());
        self.certificates.trouble().or_else(keys)
    }

    /// Returns the faults that affect only some users.
    pub fn warnings(&self) -> Vec<String> {
        self.sites.all().iter().filter_map(|site| site.authenticator.warning()).collect()
    }

    /// Returns a sentence for each site whose file of API keys is lost, unreadable or invalid.
    pub fn rejected_key_files(&self) -> Vec<String> {
        let sites = self.sites.all();
        let mut all = Vec::from_iter(sites.iter().filter_map(|it| it.authenticator.trouble()));
        all.sort_unstable();
        all
    }

    pub(super) async fn respond(
        self: Arc<Self>,
        connection: ConnectionInfo,
        mut request: Request,
    ) -> Response {
        let client = connection.client(request.headers_mut(), &self.sites.balancers());
        let ConnectionInfo { has_tls, header, rejections, conduct, handover, .. } = connection;
        let stranger = Stranger {
            all: &self.strangers,
            apis: &*self,
            conduct: &conduct,
            address: client.address,
        };
        if request.uri().path() == HEALTH {
            drop(request);
            let health = stranger.count_success().await.map(|()| self.health_response(false));
            return rejections.limit(health.into_response());
        }
        let measured = self.metrics.start();
        let _upload = (!request.body().is_end_stream()).then(|| self.uploads.token());
        let responder = Responder::begin(&mut request);
        let is_http1 = request.version() != Version::HTTP_2;
        let mut line = access_log::start(&mut request, client.ip, client.is_https);
        let mut visit = Visit {
            client,
            stranger,
            rejections: &rejections,
            backlog: &self.backlog,
            stop: &self.stop,
            is_grpc: responder.is_grpc(),
            line: &mut line,
            auth_state: AuthState::Unknown,
            inline_proof: None,
            realm: None,
            resource: None,
        };
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
        let mut errors = &self.errors;
        let site = match header {
            // [DOR-39] If calls worked, nobody would notice that clients can send a header of their own.
            Some(Header::Missing) => Err(no_proxy_header(client.ip)),
            // The connection is older than the reload that has ended plain HTTP.
            _ if !has_tls && !self.certificates.is_plain() => Err(needs_tls()),
            _ if request.uri().path() == binding::TUNNEL_PATH => {
                let node = self.sites.find_node(host);
                // [TUN-17] A client tries every member to find the leader.
                if node.as_ref().is_err_and(|it| it.status() == StatusCode::SERVICE_UNAVAILABLE) {
                    errors = &self.expected;
                }
                node.map(Destination::Tunnel)
            }
            _ => self.sites.find(host).map(Destination::Site),
        };
        let mut opened = None;
        let (result, cors) = match site {
            Ok(Destination::Tunnel(current)) => {
                let upgraded = tunnel::upgrade(&request, client, &current);
                let response = upgraded.map(|(response, tunnel)| {
                    opened = Some(tunnel);
                    response
                });
                (response, Cors::Off)
            }
            Ok(Destination::Site(Host::Console(console))) => {
                visit.line.set_api(binding::CONSOLE_API);
                (console.respond(request, &mut visit).await, Cors::Off)
            }
            Ok(Destination::Site(Host::Api(site))) => {
                if let Some(api) = site.gateway.api_name() {
                    visit.line.set_api(api.as_str());
                }
                let cors = site.cors(&request, client);
                (site.respond(request, &cors, &mut visit).await, cors)
            }
            Err(problem) => (Err(problem), Cors::Off),
        };
        let Visit { auth_state, realm, resource, .. } = visit;
        let result = count(stranger, auth_state, result).await;
        let status = result.as_ref().map_or_else(Problem::status, Response::status);
        measured.finish(status);
        access_log::set_result(&mut line, &result);
        let is_rejected = result.is_err();
        let mut response = respond(&responder, errors, result);
        if let Some(tunnel) = opened.filter(|_| !is_rejected) {
            handover.put(tunnel, line);
            return response;
        }
        if is_rejected && response.status() == StatusCode::UNAUTHORIZED {
            if let Some(realm) = realm {
                realm.offer(response.headers_mut());
            }
            if let Some(resource) = resource {
                resource.add_to_challenge(response.headers_mut());
            }
        }
        // A cache would give one caller's 404 for a proof to its owner.
        if is_rejected {
            response
                .headers_mut()
                .insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        cors.add_to(response.headers_mut());
        // A client that is told so does not send its next request into a closing connection.
        if is_http1 && self.leaving.is_cancelled() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let is_limited = is_rejected || auth_state != AuthState::User;
        access_log::finish(line, if is_limited { rejections.limit(response) } else { response })
    }

    /// Reads the files of the API keys and the certificates.
    pub fn reload(&self) {
        let _alone = self.reloading.lock();
        self.sites.all().iter().for_each(|site| site.maintain());
        self.certificates.reload();
    }

    /// Follows the API keys and the certificates. Never returns.
    pub(super) async fn maintain(&self) {
        let mut reported = Vec::new();
        loop {
            self.reload();
            let warnings = self.certificates.warnings();
            for warning in warnings.iter().filter(|it| !reported.contains(*it)) {
                tracing::warn!("{warning}");
            }
            reported = warnings;
            sleep(INTERVAL).await;
            test_hooks::delay_task().await;
        }
    }
}

impl AllApis for Frontend {
    fn limits(&self) -> UserLimits {
        self.sites.limits()
    }

    fn key_check(&self) -> KeyCheck {
        let sites = Arc::clone(&self.sites);
        Box::new(move |hash| sites.has_key(hash))
    }
}

impl ConnectionInfo {
    fn client(&self, headers: &mut HeaderMap, balancers: &Balancers) -> ClientInfo {
        match self.header {
            // A plain listener is behind a proxy that terminates TLS.
            Some(Header::Client(address)) if balancers.has(self.peer) => {
                ClientInfo::of(address, true, headers, &[])
            }
            // [DOR-39] A reload may have removed the proxy since it has sent its header.
            Some(_) => ClientInfo::of(self.peer, self.has_tls, headers, &[]),
            None => ClientInfo::of(self.peer, self.has_tls, headers, balancers.http_proxies()),
        }
    }
}

fn needs_tls() -> Problem {
    let detail = "this port no longer serves plain HTTP; connect again with https://".to_owned();
    Problem::new(StatusCode::BAD_REQUEST, detail)
}

fn no_proxy_header(proxy: IpAddr) -> Problem {
    let detail = format!(
        "the proxy {proxy} has sent no PROXY header; make it send one, or turn off proxy-protocol"
    );
    Problem::new(StatusCode::BAD_REQUEST, detail)
}

/// [DOR-28] Counts the response to a request that was not authenticated.
async fn count(
    stranger: Stranger<'_>,
    auth_state: AuthState,
    result: Result<Response, Problem>,
) -> Result<Response, Problem> {
    let counted = match (auth_state, &result) {
        (AuthState::User, _) => Ok(()),
        (_, Ok(_)) => stranger.count_success().await,
        // A load balancer tries another node after a 503, but not after a 429.
        (_, Err(problem)) if problem.status().is_server_error() => {
            stranger.count_error().or(Ok(()))
        }
        (AuthState::Challenged, Err(_)) => stranger.count_challenge(),
        (AuthState::Unknown, Err(_)) => stranger.count_error(),
    };
    counted.and(result)
}

const INTERVAL: Duration = Duration::from_millis(500);
/// The health check for a load balancer, which needs no credentials.
const HEALTH: &str = "/.cmtp/healthz";

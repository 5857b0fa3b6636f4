//! Forwarding of HTTP requests to a node, under the door's persona.

use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::{Arc, Weak};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use cmtp_client_core::evidence::EvidenceSource;
use cmtp_client_core::https::HttpsNode;
use cmtp_client_core::in_process::ErrorLog;
use cmtp_client_core::{Channel, LogBroken};
use cmtp_codec::http::ApiName;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::backend::Backend;
use crate::backend::local::LocalNode;
use crate::backend::remote::RemoteNode;
use crate::backend::routes::RoutesError;
use crate::call::{CallDetails, CallResponse};
use crate::config::{ApiConfig, GatewayConfig};
use crate::context::Context;
use crate::mapping::api::ApiProxy;
use crate::mapping::grpc;
use crate::mapping::https::HttpsProxy;
use crate::mapping::reflection;
use crate::mapping::responder::{Responder, respond};
use crate::mapping::targets::call_target;
use crate::memory::Memory;
use crate::problem::Problem;
use crate::proofs::ProofStore;
use crate::recent::Recent;
use crate::scope::Scope;
use crate::server::guard::{self, Policy};
use crate::server::hop;
use crate::server::websocket;
use crate::upkeep::{ProofUpkeep, Upkeep};
use crate::user::{ClientAddress, Share, User};
use crate::warnings::Warnings;

/// An HTTP gateway to one node.
///
/// The path of an HTTP request names a target, such as `/0xS:echo`. The gateway checks the target
/// against its [`Scope`], sends the request on its [`Channel`], and returns the verified response
/// with a `cmtp-message-id` header. Its own errors are `application/problem+json` (RFC 9457).
///
/// A path such as `/@bank/0xS:rates` names a target at a peer of the node.
///
/// With [`GatewayConfig::api`], the path is instead that of the API, and passes unchanged.
///
/// The router does not authenticate HTTP clients, so each acts with the channel's identity. A node's
/// HTTPS listener authenticates its users first, and then uses [`Gateway::call_for`].
///
/// ```no_run
/// # mod cmtp_client { pub use cmtp_client_core::*; pub use cmtp_client_door as door; }
/// # fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::door::{Gateway, GatewayConfig};
/// use cmtp_codec::Pattern;
///
/// let mut config = GatewayConfig::default();
/// config.scope.write.push(Pattern::parse("0xS:orders:**")?);
/// let router = Gateway::new(channel, config).router(); // Pass it to `axum::serve`.
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Gateway {
    context: Arc<Context>,
    mapping: Mapping,
    recent: Recent,
    allows_cors: bool,
    /// Derives the owner of a proof from its user.
    owners: RandomState,
    /// The API's share of a memory that has several gateways.
    api_memory: Option<Arc<Memory>>,
    upkeep: Option<Upkeep>,
}

/// The way in which a gateway converts requests, with the node that it sends them to.
#[derive(Debug)]
enum Mapping {
    /// Paths are those of one API.
    Api(Arc<ApiProxy>),
    /// Paths name the targets of a node.
    Targets(Box<RemoteNode>),
    /// Paths are those of one API, and the node's HTTPS listener converts each request.
    Https(HttpsProxy),
}

/// The parts in which gateways differ, besides their [`Mapping`].
struct GatewayParts {
    scope: Scope,
    memory: Arc<Memory>,
    api_memory: Option<Arc<Memory>>,
    allows_cors: bool,
    record_recent: bool,
    upkeep: Option<Upkeep>,
    warn: fn(&str),
}

impl Gateway {
    /// Creates a gateway that sends its requests on `channel`.
    pub fn new(channel: Channel, config: GatewayConfig) -> Arc<Self> {
        let GatewayConfig { mut scope, api, peers, record_recent, warn } = config;
        if let Some(api) = &api {
            scope.include_root(&api.name);
        }
        let source = EvidenceSource::Quic(channel.clone());
        let upkeep = api
            .as_ref()
            .map(|api| Upkeep::start(api.upkeep.clone(), &api.proofs.amender(), &source));
        let proofs = api.as_ref().map(|api| Arc::clone(&api.proofs));
        let node = Box::new(RemoteNode::new(channel, peers, proofs));
        let allows_cors = api.as_ref().is_some_and(|api| api.allows_cors);
        let parts = GatewayParts {
            scope,
            memory: Arc::default(),
            api_memory: None,
            allows_cors,
            record_recent,
            upkeep,
            warn,
        };
        Self::assemble(parts, move |context| match api {
            Some(ApiConfig { name, peer, .. }) => {
                let backend = Backend::Remote(node);
                Mapping::Api(Arc::new(ApiProxy { context, backend, name, peer }))
            }
            None => Mapping::Targets(node),
        })
    }

    /// Creates a reverse proxy for the API behind an HTTPS listener. It stores the proof of each call in `proofs`.
    ///
    /// Of `config`, only the scope and the receiver of warnings apply. The door does not know the API's route,
    /// so every `POST` counts as a write. With any `upkeep`, this needs a Tokio runtime.
    pub fn over_https(
        node: HttpsNode,
        proofs: Arc<ProofStore>,
        upkeep: ProofUpkeep,
        config: GatewayConfig,
    ) -> Arc<Self> {
        let GatewayConfig { mut scope, warn, .. } = config;
        scope.include_root(node.api());
        let upkeep = Upkeep::start(upkeep, &proofs.amender(), &EvidenceSource::Https(node.clone()));
        let parts = GatewayParts {
            scope,
            memory: Arc::default(),
            api_memory: None,
            allows_cors: false,
            record_recent: false,
            upkeep: Some(upkeep),
            warn,
        };
        Self::assemble(parts, move |_context| Mapping::Https(HttpsProxy::new(node, proofs)))
    }

    fn assemble(parts: GatewayParts, mapping: impl FnOnce(Arc<Context>) -> Mapping) -> Arc<Self> {
        let GatewayParts { scope, memory, api_memory, allows_cors, record_recent, upkeep, warn } =
            parts;
        let closing = CancellationToken::new();
        Arc::new_cyclic(|this: &Weak<Self>| {
            let context = Arc::new(Context {
                scope,
                memory,
                recent: Recent::new(record_recent),
                warnings: Warnings::new(warn),
                errors: ErrorLog::new(warn),
                tasks: TaskTracker::new(),
                stopping: closing.child_token(),
                closing,
                gateway: this.clone(),
            });
            let mapping = mapping(Arc::clone(&context));
            let recent = context.recent.handle();
            Self {
                recent,
                context,
                mapping,
                allows_cors,
                owners: RandomState::new(),
                api_memory,
                upkeep,
            }
        })
    }

    /// Checks that the node offers the API of [`GatewayConfig::api`] to this caller, if there is
    /// one.
    ///
    /// # Errors
    /// [`RoutesError`] gives the cause and the fix. Requests fail with it too.
    pub async fn check_api(&self) -> Result<(), RoutesError> {
        match &self.mapping {
            Mapping::Api(api) if api.peer.is_none() => api.backend.check_api(&api.name).await,
            _ => Ok(()),
        }
    }

    /// Returns the latest exchanges. It is empty unless [`GatewayConfig::record_recent`] is set.
    pub const fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Returns a router that forwards every path to the node, with the checks of
    /// [`guard`](guard::guard). Use it on a Unix socket, where `Host` is a placeholder.
    pub fn router(self: &Arc<Self>) -> Router {
        self.router_with(Policy { accepts_any_label: true, has_page: !self.has_api() })
    }

    /// Like [`Gateway::router`], for a TCP port on the loopback interface: `Host` must be
    /// `localhost` or a loopback address.
    pub fn loopback_router(self: &Arc<Self>) -> Router {
        self.router_with(Policy { accepts_any_label: false, has_page: false })
    }

    /// Forwards a request that was made in this process. Its `Host` and `Origin` are not checked.
    pub async fn call(self: &Arc<Self>, mut http: Request) -> Response {
        let responder = Responder::begin(&mut http);
        let result = self.forward(CallDetails::default(), http).await;
        responder.finish(self, result.map(|it| it.http))
    }

    /// Creates the share of the user that `key` stands for. Use it for all of their requests.
    pub fn share(&self, key: impl Hash) -> Share {
        let memory = self.context.memory.child(self.api_memory.clone());
        Share { memory, owner: self.owners.hash_one(key).max(1) }
    }

    /// Forwards a request to the API on behalf of `user`.
    ///
    /// The caller has authenticated the user, and has checked `Host` and `Origin` as it needs. Use a
    /// [`Responder`] before and after.
    ///
    /// # Errors
    /// The door or the node rejected the request.
    pub async fn call_for(
        self: &Arc<Self>,
        user: User,
        http: Request,
    ) -> Result<Response, Problem> {
        let address = http.extensions().get::<ClientAddress>().copied();
        let details = CallDetails { user: Some(user), address, ..CallDetails::default() };
        Ok(self.call_with(details, http).await?.http)
    }

    /// Checks that the node is reachable, and accepts this gateway as a shared door of its API.
    ///
    /// # Errors
    /// [`RoutesError`] gives the cause and the fix.
    pub async fn check_door(&self) -> Result<(), RoutesError> {
        match &self.mapping {
            Mapping::Api(api) => api.backend.check_door(&api.name).await,
            Mapping::Targets(_) => Err(RoutesError::Unsupported),
            Mapping::Https(_) => Ok(()),
        }
    }

    /// Checks that the node's operator has not removed the user `id` of this shared door.
    ///
    /// # Errors
    /// The user was removed, or the door has never reached the node.
    pub async fn check_user(&self, id: &str) -> Result<(), Problem> {
        match &self.mapping {
            Mapping::Api(api) => api.backend.check_user(id).await,
            Mapping::Targets(node) => node.check_user(id).await,
            Mapping::Https(_) => Ok(()),
        }
    }

    /// Returns `false` only if the node tells this shared door that its operator has removed nobody.
    pub async fn may_have_removals(&self) -> bool {
        match &self.mapping {
            Mapping::Api(api) => api.backend.may_have_removals().await,
            Mapping::Targets(node) => node.may_have_removals().await,
            Mapping::Https(_) => true,
        }
    }

    /// Checks that the gateway could store a small proof.
    ///
    /// # Errors
    /// The disk is full, or the directory is not writable.
    pub fn check_space(&self) -> Result<(), Problem> {
        match &self.mapping {
            Mapping::Api(api) => api.backend.check_space(0),
            Mapping::Targets(_) | Mapping::Https(_) => Ok(()),
        }
    }

    /// Returns whether the API's route leaves requests from other sites' pages to the API.
    pub async fn leaves_cors_to_api(&self) -> bool {
        let Mapping::Api(api) = &self.mapping else { return false };
        api.handles_cors().await
    }

    /// Cuts all WebSockets and full-duplex gRPC calls, which may never end by themselves. Call this when
    /// a graceful stop begins.
    pub fn end_conversations(&self) {
        self.context.stopping.cancel();
    }

    /// Ends all streamed responses, and waits until the exchanges in flight are over and their
    /// proofs are stored. New requests are rejected with 503. The latest proofs then get up to five seconds
    /// for their [`ProofUpkeep`](super::ProofUpkeep).
    pub async fn close(&self) {
        self.context.closing.cancel();
        self.context.tasks.close();
        self.context.tasks.wait().await;
        if let Some(upkeep) = &self.upkeep {
            upkeep.finish().await;
        }
    }

    /// Logs a connection that the listener has rejected, within the rate limit of the gateway's
    /// log.
    pub fn log_rejection(&self, message: &str) {
        self.context.errors.log(|| message.to_owned());
    }

    const fn has_api(&self) -> bool {
        !matches!(self.mapping, Mapping::Targets(_))
    }

    fn router_with(self: &Arc<Self>, policy: Policy) -> Router {
        let respond = move |State(gateway): State<Arc<Self>>, http| gateway.respond(http, policy);
        Router::new().fallback(respond).with_state(Arc::clone(self))
    }

    async fn respond(self: Arc<Self>, mut http: Request, policy: Policy) -> Response {
        let responder = Responder::begin(&mut http);
        let checked = match guard::check(http.uri(), http.headers(), policy) {
            // [DUP-20] Browsers apply no CORS to a WebSocket, so the API could not decide.
            Err(foreign)
                if foreign.status() == StatusCode::FORBIDDEN
                    && !websocket::is_requested(http.headers()) =>
            {
                self.check_cors(foreign).await
            }
            checked => checked,
        };
        let result = match checked {
            Ok(()) => self.forward(CallDetails::default(), http).await.map(|it| it.http),
            Err(problem) => Err(problem),
        };
        let mut response = responder.finish(&self, result);
        if !self.has_api() {
            guard::add_default_headers(response.headers_mut());
        }
        response
    }

    /// Overrules the rejection of another site's page if both the route and the door's user agree.
    /// The page calls with that user's identity, so the node's operator cannot decide alone.
    async fn check_cors(&self, foreign: Problem) -> Result<(), Problem> {
        if !self.has_api() {
            return Err(foreign);
        }
        if self.allows_cors && self.leaves_cors_to_api().await {
            return Ok(());
        }
        let detail = format!(
            "{foreign}; to leave that to the API, its route needs cors = true, and the door --cors"
        );
        Err(Problem::new(foreign.status(), detail))
    }

    async fn forward(
        self: &Arc<Self>,
        details: CallDetails,
        mut http: Request,
    ) -> Result<CallResponse, Problem> {
        let has_user = details.user.is_some();
        hop::check_headers(http.headers())?;
        if has_user {
            hop::check_host(&http)?;
        }
        hop::check_transfer_coding(http.headers())?;
        if websocket::is_requested(http.headers()) {
            let unsupported = |cause| Err(websocket::unsupported().because(cause));
            if !self.has_api() {
                return unsupported("start a door for one API with --for API");
            }
            if !websocket::is_websocket(http.extensions()) {
                return unsupported("a handshake is a GET over HTTP/1.1, without a body");
            }
        }
        if self.has_api()
            && let Some(response) = hop::answer_options(&mut http)
        {
            return Ok(response.into());
        }
        if self.context.closing.is_cancelled() {
            return Err(Problem::unavailable("the door is stopping"));
        }
        match &self.mapping {
            Mapping::Api(api) if reflection::is_reflection(&http) => {
                Ok(reflection::reflect(Arc::clone(api), details, http).into())
            }
            Mapping::Api(api) => api.forward(details, http).await,
            Mapping::Targets(_) if has_user => {
                Err(Problem::bad_gateway("a shared door needs an API"))
            }
            Mapping::Targets(_) if grpc::is_call(&http) => {
                let detail = "gRPC needs a door for one API; start it with --for API";
                Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail))
            }
            Mapping::Targets(node) => {
                Box::pin(call_target(&self.context, node, http)).await.map(CallResponse::from)
            }
            Mapping::Https(https) => {
                Box::pin(https.forward(&self.context, http)).await.map(CallResponse::from)
            }
        }
    }

    /// Returns the first inconsistency found in the node's log, if any. From then on, requests fail
    /// with 502.
    pub fn broken_log(&self) -> Option<&LogBroken> {
        match &self.mapping {
            Mapping::Api(api) => api.backend.broken_log(),
            Mapping::Targets(node) => node.broken_log(),
            Mapping::Https(_) => None,
        }
    }
}

#[doc(hidden)]
impl Gateway {
    /// Creates a gateway for the users of the API `name`, inside the node itself. It shares its limit of
    /// memory with `sibling`.
    pub fn in_node(node: Arc<dyn LocalNode>, name: ApiName, sibling: Option<&Self>) -> Arc<Self> {
        let mut scope = Scope { read: Vec::new(), write: vec![name.below().clone()] };
        scope.include_root(&name);
        let parts = GatewayParts {
            scope,
            memory: sibling.map(|it| Arc::clone(&it.context.memory)).unwrap_or_default(),
            api_memory: Some(Memory::of_api()),
            allows_cors: false,
            record_recent: false,
            upkeep: None,
            warn: GatewayConfig::default().warn,
        };
        let backend = Backend::Local(node);
        Self::assemble(parts, move |context| {
            Mapping::Api(Arc::new(ApiProxy { context, backend, name, peer: None }))
        })
    }

    /// Like [`Gateway::call_for`], with everything that a listener knows about the call.
    ///
    /// # Errors
    /// The door or the node rejected the request.
    pub async fn call_with(
        self: &Arc<Self>,
        details: CallDetails,
        http: Request,
    ) -> Result<CallResponse, Problem> {
        self.forward(details, http).await.map_err(Problem::for_user)
    }

    /// Returns the name of its API, if it has one.
    pub fn api_name(&self) -> Option<&ApiName> {
        match &self.mapping {
            Mapping::Api(api) => Some(&api.name),
            Mapping::Targets(_) => None,
            Mapping::Https(https) => Some(https.api_name()),
        }
    }
}

impl AsRef<ErrorLog> for Gateway {
    fn as_ref(&self) -> &ErrorLog {
        &self.context.errors
    }
}

impl Responder {
    /// Logs an error of the door or the node, and returns the response to send.
    pub fn finish(&self, gateway: &Gateway, result: Result<Response, Problem>) -> Response {
        respond(self, &gateway.context.errors, result)
    }
}

//! The reverse proxy, which calls HTTP, gRPC and MCP services. See `cmtp-spec/spec/26-http.md`.
//!
//! This file and `api.rs` check and map a request. Once it is authorized, `phases.rs` calls the service:
//! `services.rs` and `connections.rs` select an upstream, and `pool.rs` sends the request to it.
//!
//! This crate uses the server's core and store, and the client's door. It does not accept callers'
//! connections, which is the gateway's job.
//!
//! Start from [`HttpService`], the service of one route, and from [`UpstreamMetrics`].

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

mod api;
mod body;
mod buffers;
mod check;
mod connections;
mod cork;
mod duplex;
mod echo;
mod external;
mod failure;
mod gate;
mod grpc;
mod health;
mod idle;
mod location;
mod mcp;
mod metrics;
mod overrides;
mod own_headers;
mod phases;
mod pool;
mod protocol;
mod request;
mod response;
mod reuse;
mod server;
mod services;
mod signature;
mod socket;
mod task;
mod tickets;
mod tls;
mod upload;
mod websocket;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use aws_lc_rs::hmac;
use cmtp_codec::PublicKey;
use cmtp_codec::http::DoorUser;
use cmtp_codec::input::is_duplex;
use cmtp_policy::Readings;
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::{
    ApiSettings, Config, HttpRoute, HttpRouteError, RouteConfig, SharedEndpoint,
};
use cmtp_server_core::service::Call;
use cmtp_server_core::service::fields::{NOT_AN_API, check_not_expected};
use cmtp_server_core::service::input::{DuplexKind, DuplexSettings};
use cmtp_server_core::service::plan::{
    CheckedHead, Handling, Head, Needs, OnStop, Plan, PlanRequest, Planner,
};
use cmtp_server_core::upstream::api::client_address;
use cmtp_server_core::upstream::caller::ascii;
use cmtp_server_core::upstream::external::check_no_token;
use cmtp_server_core::upstream::fields::{bad, literal};
use cmtp_server_core::upstream::headers::HeaderFilter;
use cmtp_server_store::node_keys::{HttpSigner, NodeKeys};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{BusAuth, binding};
use hyper::Method;
use hyper::header::{ACCEPT_ENCODING, HeaderMap, HeaderName, HeaderValue};

pub use self::metrics::UpstreamMetrics;
use crate::api::{ApiCall, ApiMapper, BodyRule, CallBody, Mapped};
use crate::connections::Connections;
use crate::duplex::DuplexRoute;
use crate::echo::SentSecrets;
use crate::grpc::GrpcCall;
use crate::mcp::{InSession, SessionKey};
use crate::request::{RequestLine, RequestMapper};
use crate::response::ResponseReader;
use crate::services::Services;
use crate::signature::Signer;
use crate::websocket::Handshake;

/// The service behind an HTTP route.
pub struct HttpService {
    /// The route's pattern, which lets a service check that a request is meant for it.
    name: String,
    node: PublicKey,
    mapper: RequestMapper,
    /// Set for an API route.
    api: Option<ApiMapper>,
    /// Set for an MCP route.
    sessions: Option<SessionKey>,
    /// The endpoints of other MCP routes at this route's servers.
    other_endpoints: Vec<SharedEndpoint>,
    duplex: DuplexRoute,
    services: Services,
    /// Headers with the service's own credentials.
    credentials: Vec<(HeaderName, HeaderValue)>,
    /// Whether each write gets the header `idempotency-key`. Only for a target route.
    adds_key: bool,
    signer: Option<Signer>,
    responses: ResponseReader,
    bus_auth: BusAuth,
    /// Derives the owner of a connection from its caller.
    owners: RandomState,
}

/// A caller's request in HTTP terms, checked but not yet sent.
struct HttpCall<'a> {
    service: &'a HttpService,
    connections: &'a Connections,
    is_repeatable: bool,
    /// Whether the caller chose the deadline. Known once the request runs.
    is_callers_deadline: bool,
    line: RequestLine,
    headers: HeaderMap,
    /// Whether the caller sent `http-path`.
    has_path: bool,
    /// Whether the response's secret headers travel outside its layer.
    hides_secrets: bool,
    kind: CallKind,
    is_of_door: bool,
    is_of_listener: bool,
    /// The identity that selects the upstream of a sticky route or an MCP route.
    affinity: Option<Vec<u8>>,
    /// [HTP-24] The only caller that may use the connection after this request's body, if it is known.
    owner: Option<u64>,
    body_rule: Option<BodyRule>,
    mcp: Option<Box<InSession>>,
    duplex: Option<DuplexSettings>,
}

/// The protocol that a call uses on top of HTTP.
enum CallKind {
    Plain,
    Grpc(GrpcCall),
    WebSocket(Handshake),
}

impl CallKind {
    const fn grpc(&self) -> Option<GrpcCall> {
        if let Self::Grpc(grpc) = self { Some(*grpc) } else { None }
    }

    const fn is_websocket(&self) -> bool {
        matches!(self, Self::WebSocket(_))
    }
}

impl Planner for HttpService {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        let Call { target, origin, .. } = *request.call;
        check_not_expected(target, origin)?;
        let (mut request, readings) = self.prepare(request)?;
        let of_route = match &self.api {
            Some(mapper) => mapper.api.handling(target.is_write(), request.is_repeatable),
            None => Handling {
                on_stop: OnStop::Finish,
                has_secret_fields: self.responses.filter.has_secret_fields(origin),
                ..Handling::default()
            },
        };
        let subject = [&self.name, request.line.method.as_str(), &request.line.path].join(" ");
        let handling = Handling {
            dispatch: Some((subject, self.bus_auth)),
            // [HTP-28] `grpc-timeout` can only shorten the deadline.
            time_max: request.kind.grpc().and_then(GrpcCall::time_left),
            body_check: request.body_rule.take().and_then(|it| it.into_check(origin.data())),
            seals_head: true,
            streams_writes: true,
            reads_ahead: true,
            duplex: request.duplex,
            ..of_route
        };
        let needs = Needs { readings: Some(readings), ..Needs::default() };
        Ok(Plan { needs, ..Plan::new(request, handling) })
    }

    fn check_head(
        &self,
        &Head { target, origin, length }: &Head<'_>,
    ) -> Result<CheckedHead, Refusal> {
        let mut headers = self.responses.filter.head(origin)?;
        let call = ApiCall { target, origin, body: CallBody::Unread { length } };
        let readings = Some(self.map(call, &mut headers)?.readings);
        Ok(CheckedHead { readings, upload_max: self.api().and_then(|api| api.upload_max) })
    }
}

impl HttpService {
    /// Reads the files that the route names. Does not connect yet.
    pub fn open(
        route: &RouteConfig,
        http: &HttpRoute,
        config: &Config,
        keys: &NodeKeys,
        metrics: &UpstreamMetrics,
    ) -> Result<Self, HttpRouteError> {
        let node = keys.public();
        let body_max = config.body_max;
        let secrets = http.secrets()?;
        let credentials = secrets.send.into_iter().filter_map(|(name, value)| {
            // Name and value were validated when they were read.
            let mut value = HeaderValue::from_str(&value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value))
        });
        let credentials = Vec::from_iter(credentials);
        let is_external = http.api_settings().is_some_and(|api| api.is_external);
        let sent = SentSecrets::of(&credentials, http.api_settings());
        let by_secret = |secret: String| {
            Signer::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), node)
        };
        let signer = match secrets.secret {
            None if route.signs => Some(Signer::Key(HttpSigner::of(keys)?)),
            secret => secret.map(by_secret),
        };
        let name = ascii(&route.target.to_string()).into_owned();
        let filter = match http.api_settings() {
            Some(api) => HeaderFilter::of_api(api, route.headers.clone(), signer.is_some()),
            None => HeaderFilter::Target { listed: route.headers.clone() },
        };
        let api = http.api_settings().map(|api| ApiMapper::new(api, http, metrics));
        Ok(Self {
            node,
            mapper: RequestMapper::new(&route.target, http),
            sessions: http
                .api_settings()
                .filter(|api| api.mcp.is_some())
                .map(|api| SessionKey::new(keys, &api.name)),
            other_endpoints: SharedEndpoint::all_behind(config, http),
            credentials,
            adds_key: http.adds_key(),
            duplex: DuplexRoute {
                is_signed: signer.is_some(),
                takes_uploads: http.takes_uploads(),
                body_max,
            },
            signer,
            responses: ResponseReader {
                filter,
                path: http.path().to_owned(),
                body_max,
                refusals_have_no_effect: http.refusals_have_no_effect,
                drops_trailers: http.upstreams().drops_trailers,
                allows_compression: http.send.contains_key(ACCEPT_ENCODING.as_str()),
                is_external,
                sent,
                api: api.as_ref().map(|mapper| Arc::clone(&mapper.api)),
            },
            api,
            bus_auth: http.bus_auth(),
            owners: RandomState::new(),
            services: Services::open(http, &name, metrics)?,
            name,
        })
    }

    /// Starts the route's health checks, if it has any.
    pub fn start_checks(&self) {
        self.services.distinct().for_each(|(_, it)| it.start_checks());
    }

    pub(crate) fn api(&self) -> Option<&ApiSettings> {
        self.api.as_ref().map(|mapper| &mapper.api.settings)
    }

    /// Returns a warning for each service of an API whose upstreams have all failed, and not responded since.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let failing = self.services.distinct().filter(|(_, it)| it.are_all_failing());
        failing.filter_map(|(prefix, _)| {
            let api = self.api()?;
            let place = prefix.map(|it| format!(" at {}", api.prefixes[it].path));
            Some(format!(
                "no upstream of the API {} responds{}",
                api.name,
                place.unwrap_or_default()
            ))
        })
    }

    /// Whether all upstreams of some service have failed, and none is due for another attempt.
    pub fn is_unusable(&self) -> bool {
        self.services.distinct().any(|(_, it)| it.are_all_unusable())
    }

    fn map(&self, call: ApiCall<'_>, headers: &mut HeaderMap) -> Result<Mapped, Refusal> {
        let ApiCall { target, origin, .. } = call;
        match (&self.api, literal(origin, binding::HTTP_PATH)?) {
            (Some(api), Some(path)) => api.map(call, path, headers, &self.services),
            (Some(api), None) => api.map(call, &self.mapper.path(target)?, headers, &self.services),
            // [HTP-4]
            (None, Some(_)) => Err(bad(NOT_AN_API)),
            (None, None) => {
                let line = self.mapper.map(target, origin)?;
                Ok(Mapped {
                    line,
                    readings: Readings::default(),
                    grpc: None,
                    body_rule: None,
                    prefix: None,
                })
            }
        }
    }

    /// Maps a request to HTTP, and returns it with the other targets that must be authorized for
    /// it.
    fn prepare(&self, request: &PlanRequest<'_>) -> Result<(HttpCall<'_>, Readings), Refusal> {
        let PlanRequest { call: &Call { target, origin, .. }, secrets, door_user: user, .. } =
            *request;
        let address = client_address(request)?;
        let mut headers = self.responses.filter.request(origin, secrets)?;
        let data = origin.data().map_or(&[][..], |body| body);
        let body = CallBody::Whole(data);
        let Mapped { line, readings, grpc, mut body_rule, prefix } =
            self.map(ApiCall { target, origin, body }, &mut headers)?;
        if !matches!(body_rule, Some(BodyRule::Mcp(_))) {
            for endpoint in self.other_endpoints.iter().filter(|it| it.prefix == prefix) {
                let base = self.api.as_ref().map_or("", |it| it.base_path.as_str());
                mcp::check_outside(endpoint, &format!("{base}{}", line.path))?;
            }
        }
        let connections = self.services.of(prefix);
        if let Some(mapper) = &self.api {
            mapper.api.add_headers(&mut headers, request, address)?;
        }
        self.responses.sent.prevent_compression(&mut headers);
        let caller = user.map_or(&origin.actor.0[..], str::as_bytes);
        let knows_caller = request.is_in_node && self.api().is_some_and(|it| it.checks_credentials);
        let mut mcp = match (&mut body_rule, &self.sessions) {
            (Some(BodyRule::Mcp(check)), Some(key)) => {
                if self.api().and_then(|it| it.resumes_mcp) != Some(true) {
                    mcp::remove_last_event(&mut headers);
                }
                if !knows_caller
                    && request.outer_caller.is_none()
                    && request.user_decision.is_some_and(ListenerPolicy::decided_alone)
                {
                    mcp::check_ends_session(&line.method, &headers)?;
                }
                let tasks = (!knows_caller).then(|| key.tasks(caller));
                Some(Box::new(check.enter(key.owner(caller), tasks, &mut headers, data)?))
            }
            _ => None,
        };
        if self.responses.is_external {
            // The pipeline has made this check already, but a name may have changed its target since.
            check_no_token(origin, request.issuers)?;
            external::remove_credentials(
                &mut headers,
                !self.credentials.is_empty(),
                request.issuers,
            );
        }
        let hides_secrets = self.responses.filter.hides_secrets(origin);
        let api = self.api();
        let duplex = match api {
            Some(api) if is_duplex(origin) => {
                Some(self.duplex.check(api, target, origin, grpc.is_some())?)
            }
            _ => None,
        };
        let kind = match (duplex.map(|it| it.kind), grpc) {
            (Some(DuplexKind::WebSocket), _) => CallKind::WebSocket(Handshake::new(&mut headers)?),
            (_, Some(grpc)) => CallKind::Grpc(grpc),
            (_, None) => CallKind::Plain,
        };
        let affinity = connections.settings.is_sticky.then(|| match (user, address) {
            (Some(DoorUser::ANONYMOUS), Some(address)) => address.to_string().into_bytes(),
            (Some(user), _) => user.as_bytes().to_vec(),
            (None, _) => origin.actor.0.to_vec(),
        });
        let affinity = affinity.or_else(|| {
            if let Some(of_session) = mcp.as_mut()?.affinity(|| connections.next_affinity()) {
                return Some(vec![of_session]);
            }
            // [MCP-19] A name that all users share would put the route's whole load on one upstream.
            let is_shared = knows_caller || user == Some(DoorUser::ANONYMOUS);
            (!is_shared || mcp::mentions_task(data)).then(|| caller.to_vec())
        });
        // [ISS-26] The account with which the caller logged in, unless a door names a user.
        if let Some(user) =
            request.login_user.and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok())
        {
            headers.entry(binding::USER_HEADER).or_insert(user);
        }
        // The HTTPS listener passes on each anonymous caller's address. A separate door does not.
        let is_known = user != Some(DoorUser::ANONYMOUS) || request.is_in_node;
        let owner = is_known.then(|| self.owners.hash_one((origin.actor.0, user, request.address)));
        let request = HttpCall {
            service: self,
            connections,
            // [HTP-14] A node MUST NOT repeat a `POST`, even as a read.
            is_repeatable: !target.is_write() && line.method != Method::POST && duplex.is_none(),
            is_callers_deadline: false,
            line,
            headers,
            has_path: origin.literal(binding::HTTP_PATH).is_some(),
            hides_secrets,
            kind,
            is_of_door: user.is_some(),
            is_of_listener: request.is_in_node,
            affinity,
            owner,
            body_rule,
            mcp,
            duplex,
        };
        Ok((request, readings))
    }
}

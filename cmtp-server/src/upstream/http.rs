//! The reverse proxy, which calls HTTP and gRPC services. See `cmtp-spec/spec/26-http.md`.
//!
//! `api.rs` maps the request, `connections.rs` selects an upstream, and `pool.rs` sends the request to it.

mod api;
mod body;
mod check;
mod connections;
mod duplex;
mod echo;
pub(crate) mod external;
mod failure;
mod grpc;
mod headers;
mod health;
mod identified;
mod location;
mod mcp;
mod metrics;
mod overrides;
mod pool;
mod request;
mod response;
mod reuse;
mod server;
mod signature;
mod socket;
mod tls;
mod trace;
mod upload;
mod values;
mod websocket;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::Bytes;
use cmtp_codec::http::{DoorUser, header_name, with_hyphens};
use cmtp_codec::input::{InputLength, is_duplex};
use cmtp_codec::{Digest, Field, Layer, PublicKey};
use cmtp_policy::Readings;
use cmtp_spec::{BusAuth, FieldIndex, binding, http_headers};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hyper::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, TE,
    TRANSFER_ENCODING, VIA,
};
use hyper::{Method, Request, StatusCode, Version};
use tokio::time::Instant;

pub(crate) use self::metrics::UpstreamMetrics;
use crate::clock;
use crate::config::{ApiSettings, HttpRoute, HttpRouteError, IdempotencyKey, RouteConfig};
use crate::node_keys::NodeKeys;
use crate::refusal::Refusal;
use crate::service::fields::{NOT_AN_API, check_not_expected};
use crate::service::input::{DuplexKind, DuplexSettings, Input};
use crate::service::plan::{
    self, Bodies, CheckedHead, Context, Extras, Handling, Head, Needs, OnStop, Outcome, Plan,
    Planner, Running, Work,
};
use crate::service::{Call, Reply};
use crate::share::pool::Portion;
use crate::telemetry::ClientSpan;
use crate::upstream::caller::{CallerHeaders, ascii};
use crate::upstream::http::api::{ApiCall, ApiMapper, BodyRule, CallBody, Mapped};
use crate::upstream::http::connections::{Connections, HttpExchange, SendOptions};
use crate::upstream::http::duplex::{DuplexRoute, RequestBody};
use crate::upstream::http::echo::SentSecrets;
use crate::upstream::http::grpc::GrpcCall;
use crate::upstream::http::headers::{HeaderFilter, ValueBuffer};
use crate::upstream::http::identified::UserHeader;
use crate::upstream::http::mcp::{InSession, SessionKey};
use crate::upstream::http::request::{RequestLine, RequestMapper, bad, literal};
use crate::upstream::http::response::{RequestInfo, ResponseReader};
use crate::upstream::http::reuse::{METHODS_WITH_BODY, allows_reuse};
use crate::upstream::http::signature::Signer;
use crate::upstream::http::upload::StreamedBody;
use crate::upstream::http::values::ValueFields;
use crate::upstream::http::websocket::Handshake;

/// The service behind an HTTP route.
pub(crate) struct HttpService {
    /// The route's pattern, which lets a service check that a request is meant for it.
    name: String,
    node: PublicKey,
    mapper: RequestMapper,
    /// Set for an API route.
    api: Option<ApiMapper>,
    /// Set for an MCP route.
    sessions: Option<SessionKey>,
    duplex: DuplexRoute,
    connections: Connections,
    /// The route's time for a response. A shorter one is the caller's choice.
    timeout: Duration,
    /// Headers with the service's own credentials.
    credentials: Vec<(HeaderName, HeaderValue)>,
    signer: Option<Signer>,
    responses: ResponseReader,
    bus_auth: BusAuth,
    /// Derives the owner of a connection from its caller.
    owners: RandomState,
}

/// A caller's request in HTTP terms, checked but not yet sent.
struct HttpRequest<'a> {
    service: &'a HttpService,
    is_repeatable: bool,
    line: RequestLine,
    headers: HeaderMap,
    /// Whether the caller sent `http-path`.
    has_path: bool,
    /// Whether the response's secret headers travel outside its layer.
    hides_secrets: bool,
    grpc: Option<GrpcCall>,
    is_of_door: bool,
    is_of_listener: bool,
    /// The identity that selects the upstream of a sticky route.
    affinity: Option<Vec<u8>>,
    /// [HTP-24] The only caller that may use the connection after this request's body, if it is known.
    owner: Option<u64>,
    body_rule: Option<BodyRule>,
    mcp: Option<Box<InSession>>,
    duplex: Option<DuplexSettings>,
    handshake: Option<Handshake>,
}

impl Planner for Arc<HttpService> {
    fn plan(&self, request: &plan::Request<'_>) -> Result<Plan<'_>, Refusal> {
        let Call { target, origin, .. } = *request.call;
        check_not_expected(target, origin)?;
        let (mut request, readings) = self.prepare(request)?;
        let is_write = target.is_write();
        let on_stop = match self.api() {
            Some(api) if is_write && !api.finishes_writes => OnStop::Cancel,
            Some(_) if request.is_repeatable => OnStop::Repeat,
            _ => OnStop::Finish,
        };
        let body_max = self.api().and_then(|api| api.journal_body_max).filter(|_| !is_write);
        let subject = [&self.name, request.line.method.as_str(), &request.line.path].join(" ");
        let handling = Handling {
            dispatch: Some((subject, self.bus_auth)),
            // [HTP-28] `grpc-timeout` can only shorten the deadline.
            time_max: request.grpc.and_then(GrpcCall::time_left),
            bodies: body_max.map_or(Bodies::Whole, Bodies::HashesAbove),
            body_check: request.body_rule.take().and_then(|it| it.into_check(origin.data())),
            on_stop,
            seals_head: true,
            streams_writes: true,
            reads_ahead: true,
            duplex: request.duplex,
            ..Handling::default()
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

impl Work for HttpRequest<'_> {
    fn run<'a>(
        mut self: Box<Self>,
        Context { call, budget, input, span, .. }: Context<'a, '_>,
    ) -> Running<'a>
    where
        Self: 'a,
    {
        Box::pin(async move {
            let mut extras = Extras::default();
            let method = if self.handshake.is_some() { "GET" } else { self.line.method.as_str() };
            let mut span = ClientSpan::start_http(span, method, call.origin, call.time_left);
            if !self.service.responses.is_external {
                trace::name_span(&mut self.headers, &self.line.query, &span);
            }
            let reply = self.service.send(*self, input, call, budget, &mut extras, &mut span).await;
            span.end(reply.as_ref().err());
            Ok(Outcome { reply, extras })
        })
    }
}

impl HttpService {
    /// Reads the files that the route names. Does not connect yet.
    pub(crate) fn open(
        route: &RouteConfig,
        http: &HttpRoute,
        body_max: u64,
        keys: &NodeKeys,
        metrics: &UpstreamMetrics,
    ) -> Result<Self, HttpRouteError> {
        let node = keys.public();
        let secrets = http.secrets()?;
        let credentials = secrets.send.into_iter().filter_map(|(name, value)| {
            // Name and value were validated when they were read.
            let mut value = HeaderValue::from_str(&value).ok()?;
            value.set_sensitive(true);
            Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value))
        });
        let credentials = Vec::from_iter(credentials);
        let is_external = http.api.as_ref().is_some_and(|api| api.is_external);
        let sent = if is_external { SentSecrets::of(&credentials) } else { SentSecrets::default() };
        let by_secret = |secret: String| {
            Signer::Secret(hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()), node)
        };
        let signer = match secrets.secret {
            None if route.signs => Some(Signer::Key(keys.http_key()?)),
            secret => secret.map(by_secret),
        };
        let name = ascii(&route.target.to_string()).into_owned();
        let filter = match &http.api {
            Some(api) => HeaderFilter::Api {
                secrets: api.secrets.clone(),
                not_secret: api.not_secret.clone(),
                trusted: route.headers.clone(),
                is_signed: signer.is_some(),
                passes_key: api.idempotency_key.passes(true),
            },
            None => HeaderFilter::Target { listed: route.headers.clone() },
        };
        Ok(Self {
            node,
            mapper: RequestMapper::new(&route.target, http),
            api: http.api.as_ref().map(|api| ApiMapper::new(api, http)),
            sessions: http
                .api
                .as_ref()
                .filter(|api| api.mcp.is_some())
                .map(|api| SessionKey::new(keys, &api.name)),
            credentials,
            duplex: DuplexRoute {
                is_upgraded: keys.takes_duplex(),
                is_signed: signer.is_some(),
                takes_uploads: http.takes_uploads(),
                body_max,
            },
            signer,
            timeout: route.timeout,
            responses: ResponseReader {
                filter,
                path: http.path.clone(),
                body_max,
                refusals_have_no_effect: http.refusals_have_no_effect,
                is_external,
                sent,
                user: http
                    .api
                    .as_ref()
                    .filter(|api| api.checks_credentials)
                    .map(|api| UserHeader::new(api.name.as_str())),
                values: http
                    .api
                    .as_ref()
                    .and_then(|api| ValueFields::new(&api.listed, api.name.as_str(), metrics)),
            },
            bus_auth: http.bus_auth(),
            owners: RandomState::new(),
            connections: Connections::open(http, &name, metrics)?,
            name,
        })
    }

    /// Starts the route's health checks, if it has any.
    pub(crate) fn start_checks(&self) {
        self.connections.start_checks();
    }

    pub(crate) fn api(&self) -> Option<&ApiSettings> {
        self.api.as_ref().map(|api| &api.settings)
    }

    /// Whether all upstreams have failed, and none has responded since.
    pub(crate) fn is_failing(&self) -> bool {
        self.connections.are_all_failing()
    }

    /// Whether all upstreams have failed, and none is due for another attempt.
    pub(crate) fn is_unusable(&self) -> bool {
        self.connections.are_all_unusable()
    }

    fn map(&self, call: ApiCall<'_>, headers: &mut HeaderMap) -> Result<Mapped, Refusal> {
        let ApiCall { target, origin, .. } = call;
        match (&self.api, literal(origin, binding::HTTP_PATH)?) {
            (Some(api), Some(path)) => api.map(call, path, headers),
            (Some(api), None) => api.map(call, &self.mapper.path(target)?, headers),
            // [HTP-4]
            (None, Some(_)) => Err(bad(NOT_AN_API)),
            (None, None) => {
                let line = self.mapper.map(target, origin)?;
                Ok(Mapped { line, readings: Readings::default(), grpc: None, body_rule: None })
            }
        }
    }

    /// Maps a request to HTTP, and returns it with the other targets that must be authorized for
    /// it.
    fn prepare(&self, request: &plan::Request<'_>) -> Result<(HttpRequest<'_>, Readings), Refusal> {
        let plan::Request { call: &Call { target, origin, .. }, secrets, door_user: user, .. } =
            *request;
        let address = api::client_address(request)?;
        let mut headers = self.responses.filter.request(origin, secrets)?;
        let body = CallBody::Whole(origin.data().map_or(&[], |body| body));
        let Mapped { line, readings, grpc, body_rule } =
            self.map(ApiCall { target, origin, body }, &mut headers)?;
        if let Some(api) = &self.api {
            api.identify(&mut headers, request)?;
            api.pass_address(&mut headers, address);
        }
        let mcp = match (&body_rule, &self.sessions) {
            (Some(BodyRule::Mcp(check)), Some(key)) => {
                let owner = key.owner(user.map_or(&origin.actor.0[..], str::as_bytes));
                Some(Box::new(check.enter(owner, &mut headers)?))
            }
            _ => None,
        };
        if self.responses.is_external {
            // The pipeline has made this check already, but a name may have changed its target since.
            external::check_no_token(origin, request.issuers)?;
            external::remove_credentials(
                &mut headers,
                !self.credentials.is_empty(),
                request.issuers,
            );
        }
        let hides_secrets = self.api.is_some() || origin.literal(binding::HTTP_SECRETS).is_some();
        let api = self.api();
        let duplex = api.filter(|_| is_duplex(origin));
        let duplex =
            duplex.map(|api| self.duplex.check(api, target, origin, grpc.is_some())).transpose()?;
        let handshake = duplex.filter(|it| it.kind == DuplexKind::WebSocket);
        let handshake = handshake.map(|_| Handshake::new(&mut headers)).transpose()?;
        let affinity = self.connections.settings.is_sticky.then(|| match (user, address) {
            (Some(DoorUser::ANONYMOUS), Some(address)) => address.to_string().into_bytes(),
            (Some(user), _) => user.as_bytes().to_vec(),
            (None, _) => origin.actor.0.to_vec(),
        });
        // [ISS-26] The account with which the caller logged in, unless a door names a user.
        if let Some(user) = request.login_user.and_then(|it| HeaderValue::from_str(it).ok()) {
            headers.entry(binding::USER_HEADER).or_insert(user);
        }
        // The listener's connection has the address of each anonymous caller, but a separate door's has not.
        let is_known = user != Some(DoorUser::ANONYMOUS) || request.is_in_node;
        let owner = is_known.then(|| self.owners.hash_one((origin.actor.0, user, request.address)));
        let request = HttpRequest {
            service: self,
            // [HTP-14] A node MUST NOT repeat a `POST`, even as a read.
            is_repeatable: !target.is_write() && line.method != Method::POST && duplex.is_none(),
            line,
            headers,
            has_path: origin.literal(binding::HTTP_PATH).is_some(),
            hides_secrets,
            grpc,
            is_of_door: user.is_some(),
            is_of_listener: request.is_in_node,
            affinity,
            owner,
            body_rule,
            mcp,
            duplex,
            handshake,
        };
        Ok((request, readings))
    }

    /// Sends the request, and charges its connection and response to the account of `budget`.
    async fn send(
        &self,
        request: HttpRequest<'_>,
        mut input: Option<Input>,
        call: &Call<'_>,
        budget: &mut Portion<'_>,
        extras: &mut Extras,
        span: &mut ClientSpan,
    ) -> Result<Reply, Refusal> {
        let is_write = call.target.is_write();
        let HttpRequest {
            mut line,
            mut headers,
            has_path,
            hides_secrets,
            grpc,
            is_of_door,
            is_of_listener,
            affinity,
            owner,
            is_repeatable,
            handshake,
            mut mcp,
            ..
        } = request;
        let replaced = self.replaced_field(call.origin)?;
        if let Some(mcp) = &mut mcp {
            Box::pin(mcp.wait_for_turn()).await?;
        }
        let is_duplex = input.is_some();
        let handshake = handshake.and_then(|handshake| Some((handshake, input.take()?)));
        if handshake.is_some() {
            line.method = Method::GET;
        }
        if let Some(api) = &self.api {
            api.add_base_path(&mut line, &mut headers)?;
        }
        let body = call.origin.data().cloned().unwrap_or_default();
        if let Some(grpc) = grpc {
            grpc.update_timeout(&mut headers);
        }
        if self.responses.values.is_some() {
            // [CLM-1] The node does not decompress a body.
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        self.add_own_headers(&mut headers, call, &line, &body);
        if !has_path {
            // Unless the caller requested an encoding, it may be unable to decode one.
            headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        }
        let is_grpc = grpc.is_some();
        let settings = &self.connections.settings;
        // [HTP-25] A node MUST send a gRPC call over HTTP/2.
        let is_http2 = (is_grpc || settings.is_http2) && handshake.is_none();
        if is_grpc {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
        // [DUP-15] A service that ignores a streamed body might take it for the next request.
        let may_reuse =
            !is_duplex && settings.keepalive.unwrap_or(owner.is_some() || body.is_empty());
        let offload = &budget.account().offload;
        let stays_open = is_http2 || may_reuse && allows_reuse(&line.method, &body, offload).await;
        if handshake.is_some() {
            Handshake::add_headers(&mut headers);
        } else if !stays_open {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        let (body, unsent) = match input {
            Some(input) => {
                let length = InputLength::of(call.origin).and_then(|it| it.0);
                announce_input(&mut headers, length, is_http2);
                let (body, unsent) = StreamedBody::new(input, length);
                // A gRPC service may end a call at any time, and a read has no effect to lose.
                (RequestBody::Streamed(body), (is_write && !is_grpc).then_some(unsent))
            }
            None => (RequestBody::Whole(body), None),
        };
        let host = headers.get(HOST).or_else(|| headers.get(api::FORWARDED_HOST)).cloned();
        let mut request = Request::new(body);
        *request.method_mut() = line.method.clone();
        *request.version_mut() = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        *request.uri_mut() = line.uri.clone();
        *request.headers_mut() = headers;
        let deadline = Instant::now() + call.time_left;
        let is_callers_deadline = call.time_left < self.timeout;
        let options = SendOptions {
            is_repeatable,
            is_of_door,
            is_duplex,
            deadline,
            is_callers_deadline,
            affinity: affinity.as_deref(),
            owner: owner.unwrap_or_default(),
        };
        let info = RequestInfo {
            line: &line,
            replaced: replaced.as_ref(),
            host: host.as_ref().and_then(|host| host.to_str().ok()),
            is_write,
            is_grpc,
            has_path,
            hides_secrets,
            is_of_listener,
            deadline,
        };
        let note = |HttpExchange { response, lease }: &HttpExchange| {
            // The route's base path may have a secret, as that of a webhook does.
            let path = self.api.as_ref().map_or(&*line.path, |it| it.without_base_path(&line.path));
            span.set_response(lease.origin(), path, response.status().as_u16());
        };
        let mut reply = match (
            self.connections.send(request, options, budget.account()).await.inspect(note),
            handshake,
        ) {
            (Ok(mut exchange), Some((handshake, input)))
                if exchange.response.status() == StatusCode::SWITCHING_PROTOCOLS =>
            {
                self.responses.remove_unfit(exchange.response.headers_mut());
                let own = self.responses.own_fields(
                    exchange.lease.origin(),
                    exchange.response.headers(),
                    info,
                );
                let opening = handshake.open(exchange, input, &self.responses.filter, extras);
                Box::pin(opening).await.map(|mut reply| {
                    reply.fields.extend(own);
                    reply
                })
            }
            // [DUP-17] The service has taken the handshake for a plain `GET`.
            (Ok(exchange), Some(_))
                if exchange.response.status() < StatusCode::BAD_REQUEST
                    && self.api.as_ref().is_some_and(|api| !api.accepts("GET")) =>
            {
                Err(Refusal::bad_response(
                    "the service did not accept the WebSocket, and the route's methods lack GET",
                ))
            }
            (Ok(mut exchange), _) => {
                let status = exchange.response.status();
                if let Some(mcp) = &mcp {
                    mcp.bind(exchange.response.headers_mut());
                }
                exchange.lease.success = unsent.and_then(|it| it.check_for(status));
                self.responses.read(exchange, info, budget, extras).await.and_then(Reply::checked)
            }
            (Err(failure), _) => Err(failure.refusal(!is_write)),
        };
        if let Some(mcp) = mcp {
            mcp.end_with(&mut reply);
        }
        reply.map_err(|refusal| match grpc {
            Some(grpc) => grpc.explain(refusal),
            None => refusal,
        })
    }

    /// [HTP-6] Returns the key by which the service recognizes a repeated write, if it expects one.
    ///
    /// Proxies that use Go's HTTP client take the header as permission to repeat a request.
    fn idempotency_key(&self, call: &Call<'_>) -> Option<String> {
        // With the caller in it, two callers with the same message id get different keys.
        let id = call.origin.fixed::<16>(FieldIndex::MESSAGE_ID).unwrap_or_default();
        match self.api() {
            None => {
                Some(BASE64URL_NOPAD.encode(&Digest::of(&[&call.caller.0[..], &id].concat()).0))
            }
            Some(api) => (api.idempotency_key == IdempotencyKey::Rewrite(true))
                .then(|| api::idempotency_key(&call.caller.0, HEXLOWER.encode(&id).as_bytes())),
        }
    }

    /// [HTP-51] Returns the field that names the headers of `origin` that [`Self::add_own_headers`] replaces
    /// or removes. It does not compare values, because that would confirm a guessed credential.
    fn replaced_field(&self, origin: &Layer) -> Result<Option<Field>, Refusal> {
        let is_external = self.responses.is_external;
        if self.credentials.is_empty() && !is_external {
            return Ok(None);
        }
        let is_replaced = |name: &&str| {
            let is_alike = |own: &HeaderName| with_hyphens(own.as_str()) == with_hyphens(name);
            self.credentials.iter().any(|(own, _)| is_alike(own))
                || is_external && external::is_internal(name)
        };
        let names: BTreeSet<_> =
            origin.fields().filter_map(header_name).filter(is_replaced).collect();
        let list = Vec::from_iter(names).join(",");
        if list.len() > REPLACED_MAX {
            return Err(bad("the request has too many headers that this route would remove")
                .without_effect());
        }
        Ok(Field::new(binding::REPLACED_FIELD, list).ok().filter(|it| !it.value.is_empty()))
    }

    /// Adds the caller's identity, the signature and the service's credentials.
    fn add_own_headers(
        &self,
        headers: &mut HeaderMap,
        call: &Call<'_>,
        line: &RequestLine,
        body: &Bytes,
    ) {
        // [HTP-6] A node MUST set each of these headers once.
        let caller = CallerHeaders::new(self.node, call);
        let mut values = ValueBuffer::default();
        let mut insert = |name, value: &str| {
            // The values are DIDs, digits and printable ASCII, so this succeeds.
            if let Some(value) = values.copy_of(value.as_bytes()) {
                headers.insert(HeaderName::from_static(name), value);
            }
        };
        caller.for_each(&mut insert);
        insert(http_headers::SERVICE, &self.name);
        insert(http_headers::ORIGIN, HEXLOWER.encode_mut_str(&call.origin_hash.0, &mut [0; 64]));
        if self.responses.is_external {
            external::remove_identity(headers);
        }
        if caller.is_write
            && let Some(Ok(key)) = self.idempotency_key(call).map(HeaderValue::try_from)
        {
            headers.entry(api::IDEMPOTENCY_KEY).or_insert(key);
        }
        // RFC 9110 section 7.6.3. A caller's `via` is signed, so it is extended first.
        if headers.contains_key(VIA) {
            headers.append(VIA, VIA_NODE);
        }
        // The signature must not cover a value that is replaced afterwards.
        for (name, _) in &self.credentials {
            // A service may read other punctuation as `-`, and join both values.
            let is_alike =
                |other: &&HeaderName| with_hyphens(other.as_str()) == with_hyphens(name.as_str());
            for other in headers.keys().filter(is_alike).cloned().collect::<Vec<_>>() {
                headers.remove(other);
            }
        }
        if let Some(signer) = &self.signer {
            // A proxy in front of the service may change `host`, so it is not signed.
            let host = headers.remove(HOST);
            signer.sign(headers, line, body, clock::now()..caller.deadline);
            headers.extend(host.map(|host| (HOST, host)));
        }
        headers.extend(self.credentials.iter().cloned());
        headers.entry(VIA).or_insert(VIA_NODE);
        if body.is_empty() && METHODS_WITH_BODY.contains(&line.method) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
    }
}

/// Replaces the headers that describe a request without a body.
fn announce_input(headers: &mut HeaderMap, length: Option<u64>, is_http2: bool) {
    // The time for the response starts when the input ends.
    headers.remove(http_headers::DEADLINE);
    headers.remove(CONTENT_LENGTH);
    // Without this header, hyper would leave out the body of a `GET`.
    if !is_http2 && length.is_none_or(|it| it == 0) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// The node's entry in the header `via`.
const VIA_NODE: HeaderValue = HeaderValue::from_static("CMTP/0 cmtpd");
/// The maximum length of the field `cmtp-replaced`.
const REPLACED_MAX: usize = 1024;

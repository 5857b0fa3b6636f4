//! The door as a reverse proxy for one API. See `cmtp-spec/spec/26-http.md`.

mod body;
pub(super) mod request;
pub(super) mod response;

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{self, HeaderName, HeaderValue, Method, StatusCode};
use axum::response::IntoResponse;
use cmtp_client_core::Request;
use cmtp_client_core::in_process::{CutCause, LocalHead, Sender, SentId};
use cmtp_codec::PublicKey;
use cmtp_codec::http::{ApiName, DoorUser, Headers, McpCall, McpHead};
use cmtp_spec::{Status, Step};
use futures::future::{Either, FutureExt};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::backend::Backend;
use crate::backend::received::{Received, ReceivedProof};
use crate::backend::relay::Relay;
use crate::backend::routes::{InputKind, Route};
use crate::call::{CallDetails, CallResponse};
use crate::context::Context;
use crate::mapping::api::body::{BodyLimits, CallBody};
use crate::mapping::api::request::ApiRequest;
use crate::mapping::api::response::HttpClient;
use crate::mapping::grpc;
use crate::mapping::headers;
use crate::mapping::mcp;
use crate::mapping::stream::ResponseStream;
use crate::problem::{Problem, http_status};
use crate::recent::Exchange;
use crate::scope::Scope;
use crate::server::websocket;
use crate::user::{ClientAddress, Share};

/// Maps HTTP requests to one API, and its responses back.
#[derive(Debug)]
pub(crate) struct ApiProxy {
    pub(crate) context: Arc<Context>,
    pub(crate) backend: Backend,
    pub(crate) name: ApiName,
    /// The peer of the node that serves the API.
    pub(crate) peer: Option<PublicKey>,
}

/// An HTTP request that has been read, and the resources that it holds.
struct ApiCall {
    head: Parts,
    body: CallBody,
    details: CallDetails,
    share: Share,
    is_grpc: bool,
}

/// Marks the rejection of a request that had no effect, and that newer routes may change.
#[derive(Clone, Copy)]
struct MayBeOutdated;

impl ApiProxy {
    /// Forwards a request to the API, and stores the proof before the response leaves.
    pub(crate) async fn forward(
        self: &Arc<Self>,
        details: CallDetails,
        http: http::Request<Body>,
    ) -> Result<CallResponse, Problem> {
        let has_user = details.user.is_some();
        let is_grpc = grpc::is_call(&http);
        let (mut head, body) = http.into_parts();
        let deadline = if is_grpc { grpc::take_deadline(&mut head)? } else { None };
        let body_max = self.backend.body_max().await?;
        let mut route = self.route(has_user).await?;
        let mut request = self.read(&head, &details, &route, is_grpc)?;
        if let Some(user) = &details.user {
            // An HTTP/2 request without a body has no length. Its denial must reach the journal too.
            let length = if body.is_end_stream() { Some(0) } else { body.size_hint().upper() };
            let ApiRequest { target, headers: Headers { fields, .. }, .. } = &request;
            self.backend.screen(LocalHead { user: &user.identity, target, fields, length })?;
        }
        let own_share = || Share { memory: Arc::clone(&self.context.memory), owner: 0 };
        let share = details.user.as_ref().map_or_else(own_share, |user| user.share.clone());
        let limits = BodyLimits {
            max: body_max,
            memory: &share.memory,
            is_grpc,
            is_searched: request.is_searched,
            wants_proof: details.inline_proof.is_some(),
            errors: &self.context.errors,
        };
        let newer_route = self.newer_route(Arc::clone(&route), has_user);
        let body = tokio::select! {
            biased;
            body = CallBody::read(&head, body, &mut route, newer_route, limits) => body?,
            // The body is not polled while it waits for memory.
            (_, problem) = async { details.invalidated().await } => return Err(problem),
        };
        if body.input.is_some() {
            // The route may be newer.
            request = self.read(&head, &details, &route, is_grpc)?;
        }
        self.backend.check_space(body.whole.len())?;
        let call = Arc::new(ApiCall { head, body, details, share, is_grpc });
        let mut may_repeat = self.peer.is_none();
        loop {
            if let Some(deadline) = deadline {
                grpc::add_timeout(&mut request.headers, deadline)?;
            }
            let response = match request.mcp.take() {
                Some(mcp) => Box::pin(self.send_mcp(&route, request, *mcp, &call)).await?,
                None => self.send(&route, request, Arc::clone(&call)).await?,
            };
            if !may_repeat || response.http.extensions().get::<MayBeOutdated>().is_none() {
                return Ok(response);
            }
            self.backend.forget_route(&route).await;
            route = self.route(has_user).await?;
            request = self.read(&call.head, &call.details, &route, is_grpc)?;
            may_repeat = false;
        }
    }

    /// Returns whether the API's route leaves requests from other sites' pages to the API.
    pub(crate) async fn handles_cors(&self) -> bool {
        let route = self.route(false).await;
        route.is_ok_and(|route| route.api.as_ref().is_some_and(|api| api.cors))
    }

    async fn route(&self, as_door: bool) -> Result<Arc<Route>, Problem> {
        match self.peer {
            Some(_) => Ok(Arc::new(Route::at_peer(&self.name))),
            None => self.backend.api_route(&self.name, as_door).await,
        }
    }

    /// Returns the route as the node has it now, unless `route` is new itself.
    async fn newer_route(&self, route: Arc<Route>, as_door: bool) -> Result<Arc<Route>, Problem> {
        if !self.backend.expire_route(&route).await {
            return Ok(route);
        }
        Box::pin(self.route(as_door)).await
    }

    /// Converts the head of a request, and checks it against the door's scope.
    fn read(
        &self,
        head: &Parts,
        details: &CallDetails,
        route: &Route,
        is_grpc: bool,
    ) -> Result<ApiRequest, Problem> {
        ApiRequest::read(head, details, &self.name, route, is_grpc, self.scope())
    }

    /// Returns the scope that targets must be checked against, if any.
    fn scope(&self) -> Option<&Scope> {
        self.backend.needs_scope_check().then_some(&self.context.scope)
    }

    /// Like [`Self::send`], with the path that the body gives a request to an MCP route.
    async fn send_mcp(
        self: &Arc<Self>,
        route: &Route,
        request: ApiRequest,
        head: McpHead,
        call: &Arc<ApiCall>,
    ) -> Result<CallResponse, Problem> {
        let send = move |named: McpCall| async move {
            let request = request.for_mcp_call(&named, &self.name, self.scope())?;
            self.send(route, request, Arc::clone(call)).await
        };
        let audience = mcp::Audience::of(&call.head, &call.details);
        mcp::forward(head, audience, call.body.whole.clone(), send).await
    }

    /// Sends a request, and returns the response once its proof is stored.
    async fn send(
        self: &Arc<Self>,
        route: &Route,
        ApiRequest { target, mut headers, dropped, .. }: ApiRequest,
        call: Arc<ApiCall>,
    ) -> Result<CallResponse, Problem> {
        let ApiCall { head, body: CallBody { whole: body, input, .. }, details, is_grpc, .. } =
            &*call;
        let user = details.user.as_ref();
        headers.fields.extend(input.as_ref().map(|input| input.length.field()));
        if let Some(user) = user {
            headers.fields.extend(user.fields()?);
        }
        let inline = details.inline_proof.as_ref();
        let sender = user.zip(details.address).map(|(user, ClientAddress(address))| Sender {
            user: Arc::clone(&user.identity),
            address,
            unchecked: details.unchecked.clone().unwrap_or_default(),
            span: details.span,
            wants_frames: inline.is_some(),
        });
        if route.api.as_ref().is_some_and(|api| api.address) {
            headers.fields.extend(details.address.and_then(ClientAddress::field));
        }
        let is_write = target.is_write();
        let cancel = if is_write { route.api.as_ref().and_then(|api| api.cancel) } else { None };
        let departure =
            (cancel == Some(true) || input.is_some() && !is_write).then(CancellationToken::new);
        // The server drops this future once the client has left.
        let client = departure.clone().map(CancellationToken::drop_guard);
        let mut request =
            Request::with_fields(target, headers.fields).valid_for(route.validity(body.len()));
        if !headers.secrets.is_empty() {
            request = request.secrets(headers.secrets);
        }
        if !body.is_empty() {
            request = request.body(body.clone());
        }
        if let Some(peer) = self.peer {
            request =
                request.forwarded_to(peer).map_err(|it| Problem::bad_request(it.to_string()))?;
        }
        let token = match inline {
            Some(inline) => Some(inline.token),
            None => self.backend.link_token(user)?,
        };
        if let Some(token) = token {
            request = request.public_salt(token.salt());
        }
        if let Some(inline) = inline {
            request = request.inline_token(inline.token.0);
        }
        // [DOR-21] The node's own listener signs a read only for an inline proof or a duplex call.
        let must_sign = inline.is_some() || input.is_some();
        let (mut request, signer) = self.backend.prepare(request, body.len(), must_sign).await?;
        if let Some(input) = input {
            input.start(&mut request, signer, self.context.stopping.clone(), details.invalidated());
        }
        let has_task = is_write || input.is_some();
        let cut_cause = CutCause::default();
        let relay = Relay {
            request,
            input: input.as_ref().map(|it| (Arc::clone(it), route.stored_input(it.kind))),
            is_api_post: head.method == Method::POST,
            is_recorded: true,
            method: head.method.clone(),
            is_write,
            is_grpc: *is_grpc,
            is_buffered: false,
            departure,
            cut_cause: cut_cause.clone(),
            must_finish: cancel == Some(false),
        };
        if let Some(SentId(id)) = &details.sent_id {
            id.get_or_init(|| relay.id());
        }
        let proxy = Arc::clone(self);
        // [DOR-12] A whole write gets its response, because its client could not learn the outcome otherwise.
        let invalidation = (!is_write).then(|| details.invalidated());
        let invalidation = async {
            let (reason, problem) = invalidation?.await;
            cut_cause.set(reason);
            Some(problem)
        };
        // Boxed, because each wrapper and each caller would otherwise copy this large future.
        let exchange = self.context.track(Box::pin(async move {
            let mut response = match proxy.exchange(&relay, sender, &call).await {
                Ok(response) => response,
                Err(problem) => CallResponse::from(problem.into_response()),
            };
            response.http = relay.identify(response.http);
            response
        }));
        let exchange = match has_task {
            // A write or a duplex call gets its proof even if the client leaves.
            true => Either::Left(tokio::spawn(exchange)),
            false => Either::Right(exchange.map(Ok)),
        };
        let mut response = tokio::select! {
            biased;
            response = exchange => response.map_err(|panic| {
                Problem::new(StatusCode::INTERNAL_SERVER_ERROR, panic.to_string())
                    .with_unknown_outcome(is_write)
            })?,
            Some(problem) = invalidation => return Err(problem),
        };
        // A stream learns from its body that the client has left.
        drop(client.map(DropGuard::disarm));
        response.link_token = token;
        headers::report_dropped(response.http.headers_mut(), &dropped);
        self.context.warnings.log_dropped(&dropped, "this name is reserved");
        Ok(response)
    }

    /// Relays a request, and converts the response for the client of `call`.
    async fn exchange(
        &self,
        relay: &Relay,
        sender: Option<Sender>,
        call: &ApiCall,
    ) -> Result<CallResponse, Problem> {
        let Context { warnings, recent, .. } = &*self.context;
        let share = &call.share;
        let user = call.details.user.as_ref();
        // The link of such a call would open without any credential.
        let is_open = user.is_some_and(|it| it.identity.id == DoorUser::ANONYMOUS)
            && sender.as_ref().is_none_or(|it| it.unchecked.fingerprint.is_none());
        let received = self.backend.call(relay, sender, share.owner, warnings, recent).await?;
        let journal_index = received.journal_index();
        let is_journaled = journal_index.is_some();
        let identified_user = received.identified_user();
        let secret_sides = is_open.then(|| received.secret_sides(relay.request.origin()));
        let client = call.client(relay);
        // A response without a durable entry proves nothing, and stays plain.
        let inline = if is_journaled { call.details.inline_proof } else { None };
        let mut cut_cause = None;
        let (mut response, has_proof) = match received {
            // [HTP-33] The request may have a secret header as a field, so it must not be stored.
            Received::Complete(complete, _)
                if complete.view().status() == Status::BAD_REQUEST
                    && complete.view().refused_at() == Some(Step::ADMIT) =>
            {
                let mut response =
                    Problem::from_response(complete.view(), relay.is_write).into_response();
                if !complete.view().is_outcome_unknown() {
                    response.extensions_mut().insert(MayBeOutdated);
                }
                (response, is_journaled)
            }
            // [WHD-5] Without a session, the node has not checked whether the path is withheld.
            Received::Complete(complete, ReceivedProof::Whole(_))
                if user.is_some()
                    && complete.view().refused_at() == Some(Step::ADMIT)
                    && [Status::TOKEN_INVALID, Status::IDENTITY_REQUIRED]
                        .contains(&complete.view().status()) =>
            {
                let response = client.complete(complete.view());
                (response.unwrap_or_else(IntoResponse::into_response), is_journaled)
            }
            Received::Complete(complete, proof) => {
                // The node sees only that the input broke off, and the door knows why.
                let failure = || relay.input.as_ref()?.0.failure();
                let explain = |problem| {
                    let is_unknown = relay.is_write && complete.view().is_outcome_unknown();
                    failure().map_or(problem, |it| it.with_unknown_outcome(is_unknown))
                };
                let mut response = client
                    .complete(complete.view())
                    .unwrap_or_else(|problem| explain(problem).into_response());
                if let (Some(inline), ReceivedProof::Whole(frames)) = (inline, &proof) {
                    *response.body_mut() = Body::empty();
                    if !relay.is_write {
                        share.memory.check_share(frames.len())?;
                    }
                    *response.body_mut() = share.memory.charge(frames.clone()).into();
                    response.extensions_mut().insert(inline.framed(complete.view().serve_layer()));
                }
                drop(complete);
                let method = relay.method.as_str();
                let status = response.status().as_u16();
                let recorded = self.backend.store(relay.id(), share.owner, proof).await;
                recent.add(|| {
                    Exchange::new(relay.request.origin(), method, status).with(recorded.recent)
                });
                (response, recorded.has_proof)
            }
            Received::Streamed(chunks, recording) => {
                let layer = chunks.head()?;
                let mut status = http_status(layer.status, false);
                let mut headers = client.headers(layer, chunks.secrets().into_iter());
                let framed = inline.map(|it| Extension(it.framed(Some(layer))));
                let kind = relay.input.as_ref().map(|(input, _)| input.kind);
                if kind == Some(InputKind::WebSocket)
                    && layer.status.0 == StatusCode::SWITCHING_PROTOCOLS
                {
                    status = StatusCode::SWITCHING_PROTOCOLS;
                    websocket::accept(&mut headers);
                }
                let has_proof = recording.has_proof() || is_journaled;
                cut_cause = chunks.cut_cause().cloned();
                let body = ResponseStream::new(&self.context, chunks, recording, relay).into_body();
                ((status, headers, framed, body).into_response(), has_proof)
            }
        };
        // The proof is stored first, because it is evidence against such a node.
        self.backend.check_log_after(relay)?;
        if !has_proof {
            response.headers_mut().insert(PROOF, HeaderValue::from_static("lost"));
        }
        Ok(CallResponse {
            journal_index,
            identified_user,
            secret_sides,
            cut_cause,
            ..CallResponse::from(response)
        })
    }
}

impl ApiCall {
    fn client(&self, relay: &Relay) -> HttpClient<'_> {
        HttpClient {
            head: &self.head,
            share: &self.share,
            is_https: self.details.user.as_ref().is_some_and(|it| it.is_https),
            is_write: relay.is_write,
            is_grpc: relay.is_grpc,
        }
    }
}

/// The header that tells a client that the door could not store the proof.
pub(crate) const PROOF: HeaderName = HeaderName::from_static("cmtp-proof");

//! The door as a reverse proxy for the API behind an HTTPS listener. See `cmtp-spec/spec/40-inline-proofs.md`.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header, request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cmtp_client_core::https::{
    HttpsError, HttpsNode, HttpsRequest, HttpsResponse, HttpsUrl, ProvedResponse, UnprovedResponse,
    known_mcp,
};
use cmtp_client_core::message::response::ResponseView;
use cmtp_codec::Message;
use cmtp_codec::http::{ApiName, McpCall, McpEndpoint, is_reserved, is_signature, strip_origin};
use tokio::time::timeout;

use crate::backend::https_stream::HttpsStream;
use crate::backend::received::{Chunks, announced_length};
use crate::backend::recording::Recording;
use crate::backend::relay::MESSAGE_ID;
use crate::backend::routes::{Route, VALIDITY_MAX};
use crate::call::{CallDetails, CallResponse};
use crate::context::Context;
use crate::mapping::api::PROOF;
use crate::mapping::api::request::ApiRequest;
use crate::mapping::api::response::HttpClient;
use crate::mapping::grpc;
use crate::mapping::headers;
use crate::mapping::mcp::{self, UnprovedDenial};
use crate::mapping::stream::{ResponseStream, StreamedCall};
use crate::memory::Charge;
use crate::problem::{Problem, http_status};
use crate::proofs::ProofStore;
use crate::recent::Exchange;
use crate::server::body::read_body;
use crate::server::websocket;
use crate::user::Share;

/// Passes HTTP requests to a listener, and builds each response from its proof.
#[derive(Clone, Debug)]
pub(crate) struct HttpsProxy {
    node: HttpsNode,
    proofs: Arc<ProofStore>,
    /// The settings to assume for the API's route, which only the node knows.
    route: Arc<Route>,
}

/// An HTTP request that has been read.
struct HttpsCall {
    head: request::Parts,
    url: HttpsUrl,
    body: Bytes,
    charge: Option<Charge>,
    is_write: bool,
}

impl HttpsProxy {
    pub(crate) fn new(node: HttpsNode, proofs: Arc<ProofStore>) -> Self {
        Self { route: Arc::new(Route::at_peer(node.api())), node, proofs }
    }

    pub(crate) fn api_name(&self) -> &ApiName {
        self.node.api()
    }

    /// Forwards a request once, and stores the proof before the response leaves.
    pub(crate) async fn forward(
        &self,
        context: &Arc<Context>,
        http: Request,
    ) -> Result<Response, Problem> {
        if grpc::is_call(&http) || websocket::is_requested(http.headers()) {
            return Err(Problem::new(StatusCode::NOT_IMPLEMENTED, NO_DUPLEX));
        }
        let (mut head, body) = http.into_parts();
        if let Some(endpoint) = known_mcp(&self.node) {
            return Box::pin(self.forward_mcp(context, endpoint, head, body)).await;
        }
        // It would become a slash.
        if head.uri.path().contains('\\') {
            return Err(Problem::bad_request("write a backslash in the path as %5C"));
        }
        let url = self.node.url().with_path(head.uri.path(), head.uri.query());
        // The scope must hold for the path as the program has written it, and as it is sent.
        let read = |head: &request::Parts| {
            let scope = Some(&context.scope);
            ApiRequest::read(
                head,
                &CallDetails::default(),
                self.node.api(),
                &self.route,
                false,
                scope,
            )
        };
        let is_write = read(&head)?.target.is_write();
        if url.path() != head.uri.path() {
            head.uri =
                Uri::try_from(url.path()).map_err(|it| Problem::bad_request(it.to_string()))?;
            read(&head)?;
        }
        if url.path().starts_with("/.cmtp/") {
            return Err(Problem::new(
                StatusCode::NOT_FOUND,
                "the paths below /.cmtp/ belong to the node, and not to the API",
            ));
        }
        let (body, charge) = read_body(body, self.node.body_max(), &context.memory).await?;
        self.send(context, HttpsCall { head, url, body, charge, is_write }).await
    }

    /// [MCP-10] Forwards a request to an MCP route, whose body decides on its target.
    async fn forward_mcp(
        &self,
        context: &Arc<Context>,
        endpoint: &McpEndpoint,
        head: request::Parts,
        body: Body,
    ) -> Result<Response, Problem> {
        let checked = mcp::read_head(endpoint, &head, head.method.as_str(), true)?;
        let audience = mcp::Audience::of(&head, &CallDetails::default());
        let (body, charge) = read_body(body, self.node.body_max(), &context.memory).await?;
        let parsed = body.clone();
        let send = move |call: McpCall| async move {
            let api = self.node.api();
            context.scope.check_path(api, &mcp::target(&call, api)?)?;
            let url =
                self.node.url().with_path(endpoint.server_path(call.path()), head.uri.query());
            let call = HttpsCall { head, url, body, charge, is_write: call.is_write() };
            self.send(context, call).await.map(CallResponse::from)
        };
        Ok(mcp::forward(checked, audience, parsed, send).await?.http)
    }

    async fn send(
        &self,
        context: &Arc<Context>,
        HttpsCall { head, url, body, charge, is_write }: HttpsCall,
    ) -> Result<Response, Problem> {
        self.proofs.check_space(body.len())?;
        let mut request = HttpsRequest::new(head.method.clone(), url);
        let dropped = copy_headers(&head.headers, &mut request.headers);
        map_own_origin(&head.headers, &mut request.headers, &self.node.url().origin());
        request.body = body;
        let this = self.clone();
        let own = Arc::clone(context);
        let exchange = context.track(async move {
            let share = Share { memory: Arc::clone(&own.memory), owner: 0 };
            let client = HttpClient {
                head: &head,
                share: &share,
                is_https: false,
                is_write,
                is_grpc: false,
            };
            let response = this.exchange(&own, request, &client).await;
            drop(charge);
            response
        });
        // A write gets its proof even if the client leaves.
        let mut response = match is_write {
            true => {
                tokio::spawn(exchange).await.map_err(|panic| failure(panic.to_string(), true))??
            }
            false => exchange.await?,
        };
        headers::report_dropped(response.headers_mut(), &dropped);
        context.warnings.log_dropped(&dropped, "this name is reserved");
        Ok(response)
    }

    async fn exchange(
        &self,
        context: &Arc<Context>,
        request: HttpsRequest,
        client: &HttpClient<'_>,
    ) -> Result<Response, Problem> {
        let result = timeout(HEAD_TIMEOUT, self.node.call(request)).await;
        let result = result.unwrap_or_else(|_elapsed| {
            Err(HttpsError::Lost("the node has not responded".to_owned()))
        });
        let (proved, checked) = match result {
            Ok(HttpsResponse::Proved(proved)) => (*proved, Ok(())),
            Ok(HttpsResponse::Unproved(response)) => return Ok(unproved(response)),
            // [INL-5] A client MUST NOT pass such a response on, and SHOULD store its proof.
            Err(HttpsError::Unusable { cause, evidence, .. }) => {
                (*evidence, Err(failure(cause, client.is_write)))
            }
            Err(error) => return Err(problem(&error, client.is_write)),
        };
        context.warnings.check_clock(proved.clock_warning());
        context.warnings.log_added(proved.added_headers());
        let id = HeaderValue::try_from(proved.id().to_string());
        let link = proved.link().and_then(|it| HeaderValue::try_from(it.to_string()).ok());
        let (response, has_proof) = match proved.is_complete() {
            true => self.complete(proved, checked, client).await,
            false => self.stream(context, proved, checked, client).await,
        };
        let mut response = response.unwrap_or_else(IntoResponse::into_response);
        let origin = self.node.url().origin();
        // A program that followed such a link would get no proof.
        client.redirect_links(response.headers_mut(), |url| {
            let rest = url.strip_prefix(&origin)?;
            (rest.is_empty() || rest.starts_with(['/', '?', '#'])).then(|| rest.to_owned())
        });
        response.headers_mut().extend(id.map(|id| (MESSAGE_ID, id)));
        if !has_proof {
            response.headers_mut().insert(PROOF, HeaderValue::from_static("lost"));
            response.headers_mut().extend(link.map(|it| (LINK, it)));
        }
        Ok(response)
    }

    /// Returns the response, and whether its proof is stored.
    async fn complete(
        &self,
        mut proved: ProvedResponse,
        checked: Result<(), Problem>,
        client: &HttpClient<'_>,
    ) -> (Result<Response, Problem>, bool) {
        let Ok(Some(part)) = proved.next().await else {
            return (Err(failure("the response is missing".to_owned(), client.is_write)), false);
        };
        let has_proof = self.proofs.store(proved.id(), 0, part.stored).await;
        let message = Message { links: part.links, interims: Vec::new(), seal: part.seal };
        let view = ResponseView {
            message: &message,
            secrets: proved.secrets(),
            has_unknown_attempt: false,
        };
        (checked.and_then(|()| client.complete(view)), has_proof)
    }

    /// Like [`Self::complete`], for a response with more than one seal.
    async fn stream(
        &self,
        context: &Arc<Context>,
        proved: ProvedResponse,
        checked: Result<(), Problem>,
        client: &HttpClient<'_>,
    ) -> (Result<Response, Problem>, bool) {
        let head = proved.head();
        let proof = self.proofs.begin(proved.id(), 0, announced_length(head)).await;
        let mut recording =
            Recording::new(proof, false).with_extras(self.proofs.amender(), &proved);
        let has_proof = recording.has_proof();
        let status = http_status(head.status, false);
        let headers = client.headers(head, proved.secrets().iter());
        let exchange = Exchange::new(proved.origin(), client.head.method.as_str(), 0);
        let mut stream = HttpsStream::new(proved);
        if let Err(problem) = checked {
            let _first_part = stream.next().await;
            recording.append(stream.take_recorded()).await;
            recording.abandon().await;
            return (Err(problem), has_proof);
        }
        let call = StreamedCall {
            exchange,
            is_write: client.is_write,
            is_grpc: false,
            must_finish: false,
        };
        let body = ResponseStream::new(context, Chunks::Https(Box::new(stream)), recording, call)
            .into_body();
        (Ok((status, headers, body).into_response()), has_proof)
    }
}

/// Copies the headers that are for the API, and returns the names of those that the program may miss.
fn copy_headers(from: &HeaderMap, to: &mut HeaderMap) -> Vec<String> {
    let mut dropped = Vec::new();
    let end_to_end = Vec::from_iter(headers::end_to_end(from).map(|it| it.0));
    for (name, value) in from.iter().filter(|it| end_to_end.contains(&it.0.as_str())) {
        let text = name.as_str();
        if !is_reserved(text) || is_signature(text) || text == "idempotency-key" {
            to.append(name, value.clone());
        } else if text != "host" && !headers::is_for_this_hop(text) {
            dropped.push(text.to_owned());
        }
    }
    dropped.dedup();
    dropped
}

/// Replaces the door's own origin with the `node`'s, as `host` is replaced. An API would otherwise take a
/// form of its own page for one of another site.
fn map_own_origin(from: &HeaderMap, to: &mut HeaderMap, node: &str) {
    let Some(host) = from.get(header::HOST).and_then(|it| it.to_str().ok()) else { return };
    let own = format!("http://{host}");
    for name in [header::ORIGIN, header::REFERER] {
        let rest = to.get(&name).and_then(|it| strip_origin(it.to_str().ok()?, &own));
        if let Some(Ok(value)) = rest.map(|rest| HeaderValue::try_from(format!("{node}{rest}"))) {
            to.insert(name, value);
        }
    }
}

fn unproved(response: UnprovedResponse) -> Response {
    let denial = response.detail().filter(|_| response.status == StatusCode::FORBIDDEN);
    let denial = denial.map(|cause| Extension(UnprovedDenial(cause)));
    let UnprovedResponse { status, headers: from, body, .. } = response;
    let mut headers = HeaderMap::new();
    copy_headers(&from, &mut headers);
    headers.insert(PROOF, HeaderValue::from_static("none"));
    (status, headers, denial, Body::from(body)).into_response()
}

fn problem(error: &HttpsError, is_write: bool) -> Problem {
    match error {
        HttpsError::Usage(cause) => Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("the request was not sent: {cause}"),
        ),
        HttpsError::Untrusted(cause) => Problem::unavailable(cause.clone()),
        error if error.may_have_arrived() => failure(error.to_string(), is_write),
        error => Problem::unavailable(format!("the request was not sent: {error}")),
    }
}

/// [INL-8] Returns the error for a request that the API may have got. No SDK repeats such a write.
fn failure(detail: String, is_write: bool) -> Problem {
    Problem::bad_gateway(detail).with_unknown_outcome(is_write)
}

/// The header with the link to the node's copy of a proof that the door could not store.
const LINK: HeaderName = HeaderName::from_static("cmtp-link");
const NO_DUPLEX: &str = "WebSockets and gRPC need a door to a cmtp:// URL";
/// No route waits longer for its API.
const HEAD_TIMEOUT: Duration = VALIDITY_MAX;

//! The calls to an MCP route, and the errors that its clients can handle. See `cmtp-spec/spec/41-mcp.md`.

use axum::body::Body;
use axum::http::{HeaderValue, Method, StatusCode, header, request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use cmtp_codec::Fqmn;
use cmtp_codec::http::{ApiName, ApiPath, McpCall, McpEndpoint, McpError, McpHead};
use cmtp_spec::remedies;

use crate::call::{CallDetails, CallResponse};
use crate::cause::Cause;
use crate::mapping::headers;
use crate::problem::{Problem, SHOULD_RETRY, http_status};

/// The cause of a node's 403 without a proof, as an extension of the response.
#[derive(Clone)]
pub(crate) struct UnprovedDenial(pub(crate) String);

/// The form of an error for a client of MCP, as an extension of the response.
#[derive(Clone)]
enum Reworded {
    JsonRpc(StatusCode, String),
    /// The client may not end its session.
    NotAllowed,
}

/// Checks a request before its body is read. With `passes_query`, the node checks the query (MCP-21).
pub(crate) fn read_head(
    endpoint: &McpEndpoint,
    head: &request::Parts,
    method: &str,
    passes_query: bool,
) -> Result<McpHead, Problem> {
    let headers = headers::end_to_end(&head.headers);
    let query = head.uri.query().filter(|_| !passes_query);
    endpoint.head(method, head.uri.path(), query, headers).map_err(|it| problem(&it))
}

/// Reads a request's body, and passes its call to `send`, unless it is invalid.
pub(crate) async fn forward<F: Future<Output = Result<CallResponse, Problem>>>(
    mcp: McpHead,
    audience: Audience,
    body: Bytes,
    send: impl FnOnce(McpCall) -> F,
) -> Result<CallResponse, Problem> {
    let call = match body.len() <= PARSED_IN_PLACE_MAX {
        true => mcp.call(&body),
        false => tokio::task::spawn_blocking(move || mcp.call(&body))
            .await
            .map_err(|_stopped| Problem::unavailable("the door is stopping"))?,
    };
    let (mut response, reworded) = match call {
        Ok(call) => {
            let mut response = match send(call.clone()).await {
                Err(problem) if problem.status() == StatusCode::FORBIDDEN => {
                    CallResponse::from(problem.into_response())
                }
                result => result?,
            };
            response.mcp_path = Some(call.path().to_owned());
            let reworded = denial(&response.http).and_then(|cause| match audience.ends_session {
                true => Some(Reworded::NotAllowed),
                false => Some(Reworded::JsonRpc(StatusCode::OK, call.denial(cause)?)),
            });
            (response, reworded)
        }
        Err(error) => {
            let reworded = Reworded::JsonRpc(StatusCode::BAD_REQUEST, error.response());
            (CallResponse::from(problem(&error).into_response()), Some(reworded))
        }
    };
    // [MCP-9] The client of an inline proof would take an unsigned 200 for an unknown outcome.
    if let Some(reworded) = reworded.filter(|_| !audience.wants_proof) {
        response.http.extensions_mut().insert(reworded);
    }
    Ok(response)
}

/// The facts about a request that determine the form of its errors.
#[derive(Clone, Copy)]
pub(crate) struct Audience {
    ends_session: bool,
    wants_proof: bool,
}

impl Audience {
    pub(crate) fn of(head: &request::Parts, details: &CallDetails) -> Self {
        Self {
            ends_session: head.method == Method::DELETE,
            wants_proof: details.inline_proof.is_some(),
        }
    }
}

/// [MCP-5] Returns the target that stands for a call.
pub(crate) fn target(call: &McpCall, api: &ApiName) -> Result<Fqmn, Problem> {
    let path = ApiPath::parse(call.path())
        .map_err(|error| Problem::new(http_status(error.status(), false), error.to_string()))?;
    Ok(path.target(api, call.is_write()))
}

/// [MCP-9] Gives an error the form that [`forward`] has chosen. Logs and metrics have seen the real one by now.
pub(crate) fn finish(mut response: Response) -> Response {
    if !response.status().is_client_error() {
        return response;
    }
    match response.extensions_mut().remove::<Reworded>() {
        Some(Reworded::JsonRpc(status, body)) => {
            *response.status_mut() = status;
            *response.body_mut() = Body::from(body);
            let kind = HeaderValue::from_static("application/json");
            response.headers_mut().insert(header::CONTENT_TYPE, kind);
        }
        Some(Reworded::NotAllowed) => {
            *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
            let allowed = HeaderValue::from_static("GET, POST, OPTIONS");
            response.headers_mut().insert(header::ALLOW, allowed);
        }
        None => {}
    }
    response
}

/// Returns the cause if the node or the door has denied a request. A server's own 403 may ask for a login.
fn denial(response: &Response) -> Option<&str> {
    let extensions = response.extensions();
    let own = extensions.get::<Cause>().map(|it| it.detail.as_str());
    let cause = own.or_else(|| extensions.get::<UnprovedDenial>().map(|it| it.0.as_str()));
    // An earlier attempt may have run the tool, which a plain denial would hide.
    let is_unknown = response.headers().contains_key(SHOULD_RETRY);
    cause.filter(|_| response.status() == StatusCode::FORBIDDEN && !is_unknown)
}

fn problem(error: &McpError) -> Problem {
    let problem = Problem::new(http_status(error.status(), false), error.to_string());
    match problem.with_remedy(remedies::FIX_REQUEST) {
        problem if problem.status() == StatusCode::METHOD_NOT_ALLOWED => {
            problem.allowing("GET, POST, DELETE, OPTIONS")
        }
        problem => problem,
    }
}

/// Parsing more bytes could delay the thread's other requests by a millisecond.
const PARSED_IN_PLACE_MAX: usize = 32 << 10;

//! gRPC through the door: deadlines, trailers and status codes. See `cmtp-spec/spec/26-http.md`.

use std::future::ready;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, request,
};
use axum::response::Response;
use cmtp_codec::http::Headers;
use cmtp_codec::http::grpc::{self, Code};
use cmtp_codec::{Layer, Link};
use cmtp_spec::{Status, Step, binding, limits};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tokio::time::Instant;

use crate::door::error_log::{Cause, ErrorLog};
use crate::door::headers::DROPPED;
use crate::door::problem::{Problem, grpc_status};
use crate::message::response::ResponseView;

/// [HTP-25] Returns whether a request is a gRPC call.
pub(super) fn is_call(request: &Request) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    request.method() == Method::POST
        && content_type.is_some_and(|it| grpc::is_content_type(it.as_bytes()))
}

/// Checks the head of a call, and removes its timeout. Returns the deadline.
pub(super) fn take_deadline(head: &mut request::Parts) -> Result<Option<Instant>, Problem> {
    if head.version != Version::HTTP_2 {
        let detail = "gRPC needs HTTP/2; with curl, pass --http2-prior-knowledge";
        return Err(Problem::new(StatusCode::HTTP_VERSION_NOT_SUPPORTED, detail));
    }
    let Some(timeout) = head.headers.remove(grpc::TIMEOUT) else { return Ok(None) };
    let timeout = grpc::parse_timeout(timeout.as_bytes()).ok_or_else(|| {
        Problem::bad_request("grpc-timeout must be up to 8 digits and a unit, such as 500m")
    })?;
    Ok(Instant::now().checked_add(timeout))
}

/// [HTP-28] Adds the time that is left until `deadline`.
pub(super) fn add_timeout(headers: &mut Headers, deadline: Instant) -> Result<(), Problem> {
    let left = deadline.checked_duration_since(Instant::now()).ok_or_else(|| {
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "the deadline passed before the call was sent")
    })?;
    Ok(headers.push(grpc::TIMEOUT, grpc::format_timeout(left).as_bytes())?)
}

/// Awaits the body of a call, and explains a failure that a full-duplex client causes.
pub(super) async fn read_request<T>(
    reading: impl Future<Output = Result<T, Problem>>,
    errors: &ErrorLog,
    path: &str,
) -> Result<T, Problem> {
    let mut open = OpenRequest { errors, path, since: Some(Instant::now()) };
    let result = reading.await;
    open.since = None;
    result.map_err(|problem| match problem.status() {
        StatusCode::REQUEST_TIMEOUT => {
            let seconds = limits::BODY_TIMEOUT;
            let detail = format!("the request was still open after {seconds} s; {NO_DUPLEX}");
            Problem::new(StatusCode::NOT_IMPLEMENTED, detail)
        }
        _ => problem,
    })
}

/// A request whose body is being read. A client that gives up first sees only its own deadline, so
/// the reason goes to the log.
struct OpenRequest<'a> {
    errors: &'a ErrorLog,
    path: &'a str,
    since: Option<Instant>,
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() >= Duration::from_secs(1)) {
            let path = &self.path[..self.path.floor_char_boundary(200)];
            let message = || format!("{path}: the client left with its request open; {NO_DUPLEX}");
            self.errors.log(message);
        }
    }
}

/// Adds the trailers of `answer` to its response, and restores the HTTP status that gRPC uses.
pub(super) fn complete(mut response: Response, answer: ResponseView<'_>) -> Response {
    let mut layers = answer.message.links.iter().rev().filter_map(Link::layer);
    let mut trailers = trailers(layers.find(|it| matches!(it.step, Step::SERVE | Step::SEGMENT)));
    for (name, value) in answer.secrets() {
        if let Some(Ok(name)) =
            name.strip_prefix(binding::SECRET_TRAILER_PREFIX).map(HeaderName::try_from)
            && let Ok(value) = HeaderValue::from_maybe_shared(value.clone())
        {
            trailers.remove(DROPPED);
            trailers.append(name, value);
        }
    }
    if trailers.contains_key(grpc::STATUS) || response.headers().contains_key(grpc::STATUS) {
        *response.status_mut() = StatusCode::OK;
    }
    // A response with only one block of headers must stay one frame.
    if trailers.is_empty() {
        return response;
    }
    // The stream hides the length, which a client would take for metadata.
    let with_trailers = |body: Body| body.with_trailers(ready(Some(Ok(trailers))));
    response.map(|body| Body::new(StreamBody::new(BodyStream::new(with_trailers(body)))))
}

/// [HTP-26] Returns the trailers in a layer.
pub(super) fn trailers(layer: Option<&Layer>) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    for (name, value) in layer.into_iter().flat_map(grpc::trailers) {
        if let (Ok(name), Ok(value)) =
            (HeaderName::try_from(name), HeaderValue::from_maybe_shared(value))
        {
            trailers.append(name, value);
        }
    }
    trailers
}

/// Returns the trailers for a stream that ended early.
pub(super) fn cut(cause: &str, is_write: bool) -> HeaderMap {
    grpc_status(Code::of_rejection(Status::UNAVAILABLE, is_write), cause)
}

/// [HTP-30] Converts an error of the door or the node to a gRPC status.
pub(super) fn convert_error(mut response: Response) -> Response {
    let Some(Cause { detail, code }) = response.extensions_mut().remove() else { return response };
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
    headers.extend(grpc_status(code, &detail));
    response.map(|_problem| Body::empty())
}

const NO_DUPLEX: &str = "full-duplex streams cannot pass through the door, because a request is \
                         signed as a whole before it is sent";

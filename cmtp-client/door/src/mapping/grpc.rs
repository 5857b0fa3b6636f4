//! gRPC through the door: deadlines, trailers and status codes. See `cmtp-spec/spec/26-http.md`.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, request,
};
use axum::response::Response;
use cmtp_client_core::in_process::ErrorLog;
use cmtp_client_core::message::response::ResponseView;
use cmtp_codec::http::Headers;
use cmtp_codec::http::grpc::{self, Code};
use cmtp_codec::{Layer, Link};
use cmtp_spec::{Status, Step, binding, limits};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use tokio::time::Instant;

use crate::cause::Cause;
use crate::mapping::headers::DROPPED;
use crate::memory::Memory;
use crate::problem::{Problem, grpc_status};
use crate::server::body::{BodyReader, Unread};

/// [HTP-25] Returns whether a request is a gRPC call.
pub(crate) fn is_call(request: &Request) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    request.method() == Method::POST
        && content_type.is_some_and(|it| grpc::is_content_type(it.as_bytes()))
}

/// Checks the head of a call, and removes its timeout. Returns the deadline.
pub(crate) fn take_deadline(head: &mut request::Parts) -> Result<Option<Instant>, Problem> {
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
pub(crate) fn add_timeout(headers: &mut Headers, deadline: Instant) -> Result<(), Problem> {
    let left = deadline.checked_duration_since(Instant::now()).ok_or_else(|| {
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "the deadline passed before the call was sent")
    })?;
    Ok(headers.push(grpc::TIMEOUT, grpc::format_timeout(left).as_bytes())?)
}

/// Reads the body of a call. With `may_stream`, it stops waiting for a client that keeps its request
/// open.
pub(crate) async fn read_request(
    reader: &mut BodyReader,
    max: u64,
    memory: &Arc<Memory>,
    may_stream: bool,
    open: OpenRequest<'_>,
) -> Result<(), Unread> {
    let started = Instant::now();
    let mut until = None;
    let patience = |read: &[u8]| match read.split_first_chunk::<5>() {
        _ if !may_stream => None,
        None if read.is_empty() => Some(started + SILENCE_MAX),
        Some(([_, length @ ..], message))
            if message.len() >= u32::from_be_bytes(*length) as usize =>
        {
            Some(*until.get_or_insert_with(|| Instant::now() + END_DELAY_MAX))
        }
        _ => None,
    };
    let result = reader.read(max, memory, patience).await;
    open.close();
    result.map_err(|unread| match unread {
        Unread::Open(problem) if problem.status() == StatusCode::REQUEST_TIMEOUT => {
            let detail =
                format!("the request was still open after {} s; {NO_DUPLEX}", limits::BODY_TIMEOUT);
            Unread::Open(Problem::new(StatusCode::NOT_IMPLEMENTED, detail))
        }
        unread => unread,
    })
}

/// A request whose body is being read. A client that gives up first sees only its own deadline, so
/// the reason goes to the log.
pub(crate) struct OpenRequest<'a> {
    errors: &'a ErrorLog,
    path: &'a str,
    /// The reason that the route takes no duplex call, if it takes none.
    cause: Option<&'static str>,
    since: Instant,
}

impl<'a> OpenRequest<'a> {
    pub(crate) fn new(errors: &'a ErrorLog, path: &'a str, cause: Option<&'static str>) -> Self {
        Self { errors, path, cause, since: Instant::now() }
    }

    fn close(mut self) {
        self.cause = None;
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        if let Some(cause) = self.cause.filter(|_| self.since.elapsed() >= SILENCE_MAX) {
            let path = &self.path[..self.path.floor_char_boundary(200)];
            let message =
                || format!("{path}: the client left with its request open; {NO_DUPLEX}; {cause}");
            self.errors.log(message);
        }
    }
}

/// Adds the trailers of `answer` to its response, and restores the HTTP status that gRPC uses.
pub(crate) fn complete(mut response: Response, answer: ResponseView<'_>) -> Response {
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
pub(crate) fn trailers(layer: Option<&Layer>) -> HeaderMap {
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
pub(crate) fn cut(cause: &str, is_write: bool) -> HeaderMap {
    grpc_status(Code::of_rejection(Status::UNAVAILABLE, is_write), cause)
}

/// [HTP-30] Converts an error of the door or the node to a gRPC status.
pub(crate) fn convert_error(mut response: Response) -> Response {
    let Some(Cause { detail, code, .. }) = response.extensions_mut().remove() else {
        return response;
    };
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(grpc::CONTENT_TYPE));
    headers.extend(grpc_status(code, &detail));
    response.map(|_problem| Body::empty())
}

const NO_DUPLEX: &str = "full-duplex streams cannot pass here";
/// Time after its head within which a call with one request has begun to send it.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Time after its message within which such a call has ended its request.
const END_DELAY_MAX: Duration = Duration::from_millis(50);

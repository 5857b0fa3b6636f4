//! The access record of an HTTP request, from its head to the end of its response.

use std::error::Error;
use std::iter;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use cmtp_client_core::in_process::{ErrorWord, TraceParent};
use cmtp_client_door::{CallResponse, Problem};
use cmtp_codec::inline;
use cmtp_server_core::telemetry::{AccessRecord, Facts, Subject, shown};
use cmtp_spec::Status;
use hyper::body::{Frame, SizeHint};
use uuid::Uuid;

/// A request body that counts its bytes.
struct CountedRequestBody {
    body: Body,
    bytes: Arc<AtomicU64>,
}

/// A response body that counts its bytes, and writes the record when it is dropped.
struct CountedResponseBody {
    body: Body,
    facts: Box<Facts>,
    /// The value of `content-length`, after which a server does not poll the body again.
    length: Option<u64>,
    /// Whether the body has ended, or the client gets none.
    is_over: bool,
}

/// Starts the record of a request.
pub(crate) fn start(request: &mut Request, from: IpAddr, is_https: bool) -> AccessRecord {
    if !AccessRecord::is_on() {
        return AccessRecord::default();
    }
    let text = |name: &str| request.headers().get(name)?.to_str().ok();
    let subject = Subject::Http {
        method: shown(request.method().as_str()),
        host: text("host").map(shown),
        path: shown(request.uri().path()),
        is_https,
    };
    let traceparent = text(TraceParent::HEADER).and_then(TraceParent::parse);
    let mut facts = Facts::start(from, subject, traceparent);
    let bytes = Arc::new(AtomicU64::new(0));
    facts.request_bytes = Some(Arc::clone(&bytes));
    facts.bytes = Some(0);
    if !request.body().is_end_stream() {
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Body::new(CountedRequestBody { body, bytes });
    }
    AccessRecord::from(facts)
}

/// Writes the record of a request that could not be parsed.
pub(crate) fn write_invalid(from: IpAddr, status: StatusCode) {
    if AccessRecord::is_on() {
        let mut facts = Facts::start(from, Subject::InvalidHttp, None);
        facts.status = status.as_u16();
        facts.bytes = Some(0);
        facts.error = Some(ErrorWord::of_status(Status(status.as_u16())));
    }
}

/// Notes the journal entry and the MCP path of the call whose response the client gets.
pub(crate) fn set_call(record: &mut AccessRecord, response: &CallResponse) {
    let Some(facts) = record.facts() else { return };
    facts.entry = response.journal_index;
    if let Some(mcp_path) = &response.mcp_path
        && let Subject::Http { path, .. } = &mut facts.subject
    {
        *path = shown(mcp_path);
    }
}

/// Notes the result of a request, before it gets the form of the client's protocol.
pub(crate) fn set_result(record: &mut AccessRecord, result: &Result<Response, Problem>) {
    let Some(facts) = record.facts() else { return };
    match result {
        Ok(response) => {
            facts.status = response.status().as_u16();
            facts.error = Problem::word_in(response);
        }
        Err(problem) => {
            facts.status = problem.status().as_u16();
            facts.error = problem.word();
        }
    }
}

/// Passes the record to the body of `response`.
pub(crate) fn finish(record: AccessRecord, response: Response) -> Response {
    let Some(mut facts) = record.into_facts() else { return response };
    let headers = response.headers();
    facts.id =
        headers.get("cmtp-message-id").and_then(|it| Uuid::try_parse_ascii(it.as_bytes()).ok());
    facts.is_inline_proof = headers.contains_key(inline::STATUS_HEADER);
    facts.grpc_status = grpc_status(headers);
    // A WebSocket may stay open for days.
    if facts.status == StatusCode::SWITCHING_PROTOCOLS.as_u16() {
        facts.log("opened");
    }
    let length = headers.get(header::CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    let is_head = matches!(&facts.subject, Subject::Http { method, .. } if method == "HEAD");
    let is_over = is_head || matches!(facts.status, 101 | 204 | 304);
    response.map(|body| Body::new(CountedResponseBody { body, facts, length, is_over }))
}

impl HttpBody for CountedRequestBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.bytes.fetch_add(data_size(&frame).unwrap_or(0), Ordering::Relaxed);
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for CountedResponseBody {
    fn drop(&mut self) {
        if !self.is_over && !self.body.is_end_stream() && self.length != self.facts.bytes {
            self.facts.cut = Some(ErrorWord::ClientLeft);
        }
    }
}

impl HttpBody for CountedResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let size = data_size(&frame);
        *self.facts.bytes.get_or_insert(0) += size.unwrap_or(0);
        match &frame {
            Some(Err(error)) => self.facts.cut = Some(cut_word(error)),
            Some(Ok(frame)) if let Some(trailers) = frame.trailers_ref() => {
                self.facts.grpc_status = grpc_status(trailers);
            }
            _ => {}
        }
        self.is_over |= size.is_none();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

type NextFrame = Option<Result<Frame<Bytes>, axum::Error>>;

fn data_size(frame: &NextFrame) -> Option<u64> {
    Some(frame.as_ref()?.as_ref().ok()?.data_ref()?.len() as u64)
}

fn grpc_status(headers: &HeaderMap) -> Option<u8> {
    headers.get("grpc-status")?.to_str().ok()?.parse().ok()
}

/// Returns the word for an error that has ended a response's body.
fn cut_word(error: &(dyn Error + 'static)) -> ErrorWord {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    causes.find_map(|it| it.downcast_ref::<Problem>()?.word()).unwrap_or(ErrorWord::Incomplete)
}

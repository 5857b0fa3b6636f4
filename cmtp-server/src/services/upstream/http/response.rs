//! Conversion of an HTTP response to a CMTP reply.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_base::entropy;
use cmtp_codec::Field;
use cmtp_spec::{Remedy, Status, limits, remedies};
use futures::stream::{self, StreamExt};
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, LOCATION, RETRY_AFTER};
use tokio::time::{Instant, sleep_until};

use crate::refusal::{Refusal, ServiceResponse};
use crate::services::service::{Reply, Segments};
use crate::services::upstream::http::connections::{HttpExchange, Lease};
use crate::services::upstream::http::failure::HttpFailure;
use crate::services::upstream::http::headers::HeaderFilter;
use crate::share::pool::Portion;

/// Reads the responses of one route.
pub(super) struct ResponseReader {
    /// The route's base path.
    pub(super) path: String,
    pub(super) authority: String,
    pub(super) body_max: u64,
    pub(super) refusals_have_no_effect: bool,
}

/// The parts of a request that affect how its response is read.
#[derive(Clone, Copy)]
pub(super) struct RequestInfo<'a> {
    pub(super) path: &'a str,
    pub(super) is_head: bool,
    pub(super) is_write: bool,
}

impl ResponseReader {
    /// Reads a response to its end, or until it turns out to be a stream.
    pub(super) async fn read(
        &self,
        HttpExchange { response, lease }: HttpExchange,
        filter: &HeaderFilter,
        request: RequestInfo<'_>,
        budget: &mut Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let failed = |failure: HttpFailure| failure.refusal(request.is_write);
        let (head, body) = response.into_parts();
        let status = head.status.as_u16();
        if !(200..600).contains(&status) {
            return Err(failed(HttpFailure::InvalidStatus));
        }
        let mut fields = filter.response(&head.headers);
        self.forward_location(&head.headers, head.status, &mut fields, request.path)
            .map_err(failed)?;
        let is_error = status >= Status::BAD_REQUEST.0;
        let max_len = if is_error { self.body_max.min(ERROR_BODY_MAX) } else { self.body_max };
        let may_stream = !request.is_write && !is_error;
        let read = BodyReader { body, lease, max_len }
            .read(may_stream, is_event_stream(&head.headers), budget)
            .await;
        if is_error {
            // If the body is too long or truncated, the status is still forwarded.
            let body = match read {
                Ok(ResponseBody::Complete(body)) => Some(body),
                _ => None,
            };
            let body = body.filter(|body| !request.is_head && !body.is_empty());
            return Err(self.refusal(
                &head.headers,
                head.status,
                fields,
                body,
                request.is_write,
            )?);
        }
        let reply = Reply { fields, ..Reply::empty(Status(status)) };
        let has_body = !request.is_head && ![204, 304].contains(&status);
        Ok(match read.map_err(failed)? {
            ResponseBody::Complete(body) => Reply { body: has_body.then_some(body), ..reply },
            ResponseBody::Stream(segments) => Reply { segments: Some(segments), ..reply },
        })
    }

    /// [HTP-8] Forwards `location` if it is under the route's base path. A redirect to anywhere
    /// else fails.
    fn forward_location(
        &self,
        headers: &HeaderMap,
        status: StatusCode,
        fields: &mut Vec<Field>,
        request_path: &str,
    ) -> Result<(), HttpFailure> {
        fields.retain(|field| field.name.as_str() != LOCATION.as_str());
        let Some(location) = headers.get(LOCATION) else { return Ok(()) };
        let location = location.to_str().ok();
        match location.and_then(|location| self.resolve_location(location, request_path)) {
            Some(resolved) => fields.extend(Field::new(LOCATION.as_str(), resolved).ok()),
            None if status.is_redirection() => return Err(HttpFailure::ForeignRedirect),
            None => {}
        }
        Ok(())
    }

    /// Returns the path and query of `location`, if it is under the route's base path.
    fn resolve_location(&self, location: &str, request_path: &str) -> Option<String> {
        let is_scheme = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let resolved = match location.split_once("://").filter(|(scheme, _)| is_scheme(scheme)) {
            Some((_, rest)) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                authority.eq_ignore_ascii_case(&self.authority).then(|| path.to_owned())?
            }
            None if location.starts_with("//") => return None,
            None if location.starts_with('/') => location.to_owned(),
            None => {
                let dir = request_path.rsplit_once('/').map_or("", |(dir, _)| dir);
                format!("{dir}/{location}")
            }
        };
        let path = resolved.split(['?', '#']).next().unwrap_or_default();
        // Browsers read `//host` and `/\host` as another host, treat a backslash as a slash, and
        // skip tabs.
        if path.starts_with("//") || path.contains(['\\', '\t']) {
            return None;
        }
        let climbs = path.to_ascii_lowercase().replace("%2e", ".").split('/').any(|it| it == "..");
        let rest = path.strip_prefix(self.path.trim_end_matches('/'))?;
        (!climbs && (rest.is_empty() || rest.starts_with('/'))).then_some(resolved)
    }

    /// [HTP-10] Converts the service's error response.
    fn refusal(
        &self,
        headers: &HeaderMap,
        status: StatusCode,
        fields: Vec<Field>,
        body: Option<Bytes>,
        is_write: bool,
    ) -> Result<Refusal, Refusal> {
        let salt = || {
            let none = |_no_entropy| Refusal::new(Status::INTERNAL_ERROR, "no random numbers");
            entropy::salt().map_err(none)
        };
        // Drop fields that would overflow the layer, so that the caller still gets the error.
        let size: usize = fields.iter().map(|field| field.value.len()).sum();
        let fields =
            if size > HEADERS_MAX || fields.len() > FIELDS_MAX { Vec::new() } else { fields };
        let fields = fields.into_iter().map(|field| Ok((salt()?, field)));
        let fields = fields.collect::<Result<_, Refusal>>()?;
        let body = body.map(|body| Ok::<_, Refusal>((salt()?, body))).transpose()?;
        let code = status.as_u16();
        let wait = headers.get(RETRY_AFTER).and_then(|wait| wait.to_str().ok()?.parse().ok());
        let refusal = Refusal::new(Status(code), format!("the service answers {status}"));
        Ok(Refusal {
            retry_after: wait,
            no_effect: is_write && code < 500 && self.refusals_have_no_effect,
            service_response: Some(Box::new(ServiceResponse { fields, body })),
            ..refusal.with_remedy(remedy(code))
        })
    }
}

/// A response body, either complete or streamed.
enum ResponseBody {
    Complete(Bytes),
    Stream(Segments),
}

/// A response body that is being received.
struct BodyReader {
    body: Incoming,
    lease: Lease,
    /// Maximum size in bytes.
    max_len: u64,
}

impl BodyReader {
    async fn read(
        mut self,
        may_stream: bool,
        is_event_stream: bool,
        budget: &mut Portion<'_>,
    ) -> Result<ResponseBody, HttpFailure> {
        let length = self.body.size_hint().exact();
        if length.is_some_and(|length| length > self.max_len) {
            return Err(HttpFailure::TooLarge);
        }
        let may_stream = may_stream && length.is_none();
        if may_stream && is_event_stream {
            return Ok(ResponseBody::Stream(self.stream(Bytes::new())));
        }
        // [LIM-10] Memory is reserved before the body is read into it.
        let length = length.and_then(|length| usize::try_from(length).ok()).unwrap_or_default();
        reserve(budget, length).await;
        let (mut read, stream_at) =
            (BytesMut::with_capacity(length), Instant::now() + STREAM_AFTER);
        loop {
            let frame = tokio::select! {
                frame = self.body.frame() => frame,
                () = sleep_until(stream_at), if may_stream => {
                    return Ok(ResponseBody::Stream(self.stream(read.freeze())));
                }
            };
            let Some(frame) = frame else { break };
            let data = frame.map_err(|_error| HttpFailure::Truncated)?.into_data();
            // Trailers are dropped.
            let data = data.unwrap_or_default();
            if (read.len() + data.len()) as u64 > self.max_len {
                return Err(HttpFailure::TooLarge);
            }
            reserve(budget, read.len() + data.len()).await;
            read.extend_from_slice(&data);
        }
        self.lease.release().await;
        Ok(ResponseBody::Complete(read.freeze()))
    }

    /// Streams the bytes already received, followed by the rest of the body.
    fn stream(self, received: Bytes) -> Segments {
        let next = |reader: Option<Self>| async {
            let mut reader = reader?;
            match reader.body.frame().await {
                Some(Ok(frame)) => Some((Ok(frame.into_data().unwrap_or_default()), Some(reader))),
                Some(Err(_error)) => Some((Err(HttpFailure::Truncated.refusal(false)), None)),
                None => {
                    reader.lease.release().await;
                    None
                }
            }
        };
        stream::iter([Ok(received)]).chain(stream::unfold(Some(self), next)).boxed()
    }
}

/// Reserves memory for a body that is longer than a segment.
///
/// The wait counts against the deadline. A short body is charged after it was read, so that the outcome of a write is not lost.
async fn reserve(budget: &mut Portion<'_>, bytes: usize) {
    if bytes as u64 > limits::SEGMENT_BYTES_MAX {
        budget.reserve(bytes).await;
    }
}

/// Returns the remedy for a service's status, which differs from that of the node's own status with
/// the same code.
const fn remedy(status: u16) -> Remedy {
    match status {
        401 | 403 | 407 => remedies::ASK_ACCESS,
        408 | 425 | 429 | 503 => remedies::WAIT,
        400..500 => remedies::FIX_REQUEST,
        _ => remedies::ASK_OPERATOR,
    }
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default();
    kind.trim().eq_ignore_ascii_case("text/event-stream")
}

/// Time after which a response of unknown length is treated as a stream.
const STREAM_AFTER: Duration = Duration::from_secs(1);
/// Maximum size of an error body in bytes: enough for an HTML page or a JSON problem document.
const ERROR_BODY_MAX: u64 = 64 * 1024;
/// Maximum size in bytes and number of an error's headers. They share a layer with the node's own
/// fields.
const HEADERS_MAX: usize = limits::LAYER_FRAME_MAX as usize / 4;
const FIELDS_MAX: usize = limits::FIELDS_MAX as usize / 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forwards_only_locations_under_the_route() {
        // [HTP-8]
        let reader = |path: &str| ResponseReader {
            path: path.to_owned(),
            authority: "orders:80".to_owned(),
            body_max: 0,
            refusals_have_no_effect: false,
        };
        let table = [
            ("/v1/orders", "/v1/orders/8?a=b", Some("/v1/orders/8?a=b")),
            ("/v1/orders", "http://Orders:80/v1/orders/8", Some("/v1/orders/8")),
            ("/v1/orders", "/v1/orders", Some("/v1/orders")),
            ("/v1/orders/", "8", Some("/v1/orders/8")),
            ("/", "/login?next=http://a/", Some("/login?next=http://a/")),
            ("/v1/orders", "/v1/orders2", None),
            ("/v1/orders", "/admin", None),
            ("/v1/orders", "/v1/orders/../admin", None),
            ("/v1/orders", "/v1/orders/%2E%2e/admin", None),
            ("/", "http://elsewhere/", None),
            ("/", "//elsewhere/", None),
            ("/", "http://orders:80//elsewhere/", None),
            ("/", "/\\elsewhere/", None),
            ("/", "/\t/elsewhere/", None),
            ("/v1/orders", "/v1/orders/..\\admin", None),
            ("/", "/search?path=a\\b//c", Some("/search?path=a\\b//c")),
            ("/", "http://orders:80@elsewhere/", None),
        ];
        for (path, location, resolved) in table {
            let found = reader(path).resolve_location(location, "/v1/orders/7");
            assert_eq!(found.as_deref(), resolved, "{location} below {path}");
        }
    }
}

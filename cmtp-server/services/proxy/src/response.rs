//! Conversion of an HTTP response to a CMTP reply.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::Field;
use cmtp_codec::http::{Headers, media_type};
use cmtp_server_core::service::Reply;
use cmtp_server_core::service::plan::Extras;
use cmtp_server_core::upstream::api::Api;
use cmtp_server_core::upstream::headers::HeaderFilter;
use cmtp_server_core::upstream::service_error::{ErrorResponse, ServiceError};
use cmtp_server_store::refusal::{Refusal, headers_too_large};
use cmtp_server_store::share::pool::Portion;
use cmtp_spec::{Status, binding};
use hyper::body::Body;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, TRANSFER_ENCODING};
use hyper::http::response::Parts;
use hyper::{Method, StatusCode};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::body::{BodyReader, ResponseBody};
use crate::connections::HttpExchange;
use crate::echo::SentSecrets;
use crate::failure::HttpFailure;
use crate::location::{RouteBase, linked_bases};
use crate::request::RequestLine;
use crate::{external, grpc};

/// Reads the responses of one route.
pub(super) struct ResponseReader {
    pub(super) filter: HeaderFilter,
    /// The route's base path.
    pub(super) path: String,
    pub(super) body_max: u64,
    pub(super) refusals_have_no_effect: bool,
    pub(super) drops_trailers: bool,
    /// Whether the route sends its own `accept-encoding`.
    pub(super) allows_compression: bool,
    /// Whether the service is another party's API.
    pub(super) is_external: bool,
    /// The credentials that the service gets.
    pub(super) sent: SentSecrets,
    pub(super) api: Option<Arc<Api>>,
}

/// The parts of a request that affect how its response is read.
#[derive(Clone, Copy)]
pub(super) struct RequestInfo<'a> {
    pub(super) line: &'a RequestLine,
    /// The field that names the caller's headers that the service did not get.
    pub(super) replaced: Option<&'a Field>,
    /// The caller's `host`, if the service got it.
    pub(super) host: Option<&'a str>,
    pub(super) is_write: bool,
    pub(super) is_grpc: bool,
    /// Whether the caller sent `http-path`.
    pub(super) has_path: bool,
    /// Whether secret headers travel outside the layer.
    pub(super) hides_secrets: bool,
    /// Whether the caller is the node's HTTPS listener.
    pub(super) is_of_listener: bool,
    pub(super) deadline: Instant,
}

impl ResponseReader {
    /// Reads a response to its end, or until it turns out to be a stream.
    pub(super) async fn read(
        &self,
        HttpExchange { response, lease }: HttpExchange,
        request: RequestInfo<'_>,
        budget: &mut Portion<'_>,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let failed = |failure: HttpFailure| failure.refusal(!request.is_write);
        let too_large = |_header| headers_too_large();
        let (mut head, body) = response.into_parts();
        let mut headers = self.headers(&mut head, lease.origin(), request).map_err(failed)?;
        let status = Status(head.status.as_u16());
        let mut error = (status >= Status::BAD_REQUEST)
            .then(|| ServiceError::new(status, head.status.to_string()));
        // [HTP-22] A node MUST stream the response to a write only if the origin has `http-path`.
        let may_stream = error.is_none() && (!request.is_write || request.has_path);
        let has_length = body.size_hint().exact().is_some();
        // A stream has no values, so a slow JSON body gets as much time as one with a length.
        let awaits_values = self.api.as_ref().is_some_and(|api| !api.settings.listed.is_empty())
            && request.has_path
            && has_type(&head.headers, "application/json");
        let stream_at =
            if may_stream { request.stream_at(has_length || awaits_values) } else { None };
        // [DOR-14] A gateway forwards nothing before its seal, so a large body would hide all progress.
        let is_limited = may_stream && request.has_path;
        let max_len = if is_limited { self.body_max.min(STREAM_ABOVE) } else { self.body_max };
        let trailers = HeaderMap::new();
        let now = Instant::now();
        let half_time = now + request.deadline.saturating_duration_since(now) / 2;
        let read_by = request.is_write.then_some(half_time);
        let reader = BodyReader { body, lease, max_len, may_stream, stream_at, read_by, trailers };
        let mut body =
            match may_stream && !has_length && has_type(&head.headers, "text/event-stream") {
                true => Ok(reader.stream([])),
                false => reader.read(budget).await,
            };
        // [HTP-50]
        if matches!(body, Ok(ResponseBody::Stream(..)))
            && !self.allows_compression
            && self.sent.may_hide_in_stream(&head.headers)
        {
            return Err(failed(HttpFailure::Compressed));
        }
        let has_no_body =
            request.line.method == Method::HEAD || head.status == StatusCode::NOT_MODIFIED;
        if (has_no_body || has_length && matches!(body, Ok(ResponseBody::Stream(..))))
            && let Some(length) = head.headers.get(CONTENT_LENGTH)
        {
            let pushed = headers.push(CONTENT_LENGTH.as_str(), length.as_bytes());
            pushed.map_err(too_large)?;
        }
        if request.is_grpc
            && let Ok(ResponseBody::Complete { data, trailers }) = &mut body
        {
            self.sent.remove_from(trailers);
            self.filter.trailers(trailers, &mut headers).map_err(too_large)?;
            self.filter.secret_trailers(trailers, &mut headers).map_err(too_large)?;
            let is_trailers_only = data.is_empty() && trailers.is_empty();
            let last = if is_trailers_only { &head.headers } else { &*trailers };
            error = error.or_else(|| grpc::error_in(last));
        }
        if let (Ok(ResponseBody::Complete { trailers, .. }), None) = (&body, &error)
            && !request.is_grpc
            && !self.drops_trailers
        {
            check_none_lost(trailers, is_essential, HttpFailure::Trailer).map_err(failed)?;
        }
        if let (Some(api), Ok(body), false) = (&self.api, &body, request.is_grpc) {
            let whole = match body {
                ResponseBody::Complete { data, .. } => Some(&data[..]),
                ResponseBody::Stream(..) => None,
            };
            api.add_values(status, &head.headers, whole, &mut headers);
        }
        let Headers { mut fields, secrets, .. } = headers;
        fields.extend((!secrets.is_empty()).then(|| secrets.field()));
        let reply = Reply { fields, ..Reply::empty(status) };
        let drops_trailers = self.drops_trailers;
        let reply = match (body, error) {
            (Ok(ResponseBody::Complete { data, .. }), Some(error)) => {
                Err(self.refusal(error, &head, reply.fields, Ok(data), request)?)
            }
            (Err(failure), Some(error)) => {
                Err(self.refusal(error, &head, reply.fields, Err(failure), request)?)
            }
            (Err(failure), None) => return Err(failed(failure)),
            (Ok(ResponseBody::Complete { data, .. }), None) => {
                let is_echo = self.sent.is_in_body(&data, &head.headers);
                // A success without its body would pass for the service's result.
                if is_echo && !head.status.is_redirection() {
                    return Err(failed(HttpFailure::Echo));
                }
                let has_body = !has_no_body && !is_echo && head.status != StatusCode::NO_CONTENT;
                Ok(Reply { body: has_body.then_some(data), ..reply })
            }
            (Ok(ResponseBody::Stream(received, reader)), _) if request.is_grpc => {
                let filter = self.filter.clone();
                let (sender, receiver) = oneshot::channel();
                extras.trailers = Some(receiver);
                let sent = self.sent.clone();
                let end = move |trailers: &HeaderMap| {
                    let mut trailers = trailers.clone();
                    sent.remove_from(&mut trailers);
                    if !drops_trailers && grpc::error_in(&trailers).is_none() {
                        let is_lost = |name: &str| filter.is_secret(name);
                        check_none_lost(&trailers, is_lost, HttpFailure::SecretTrailer)
                            .map_err(|it| it.refusal(false))?;
                    }
                    grpc::end_stream(&filter, &trailers, sender)
                };
                Ok(Reply {
                    segments: Some(reader.into_segments(received, budget.detach(), end)),
                    ..reply
                })
            }
            (Ok(ResponseBody::Stream(received, reader)), _) => {
                let end = move |trailers: &HeaderMap| {
                    let is_lost = |name: &str| !drops_trailers && is_essential(name);
                    check_none_lost(trailers, is_lost, HttpFailure::Trailer)
                        .map_err(|it| it.refusal(false))
                };
                Ok(Reply {
                    segments: Some(reader.into_segments(received, budget.detach(), end)),
                    ..reply
                })
            }
        };
        extras.secrets = secrets;
        let mut reply = reply?;
        reply.segments = reply.segments.take().map(|it| self.sent.guard(it, !request.is_write));
        Ok(reply)
    }

    /// Checks the head of a response from `origin`, and returns the headers that pass.
    fn headers(
        &self,
        head: &mut Parts,
        origin: &str,
        request: RequestInfo<'_>,
    ) -> Result<Headers, HttpFailure> {
        if !(200..600).contains(&head.status.as_u16()) {
            return Err(HttpFailure::InvalidStatus);
        }
        let mut codings = head.headers.get_all(TRANSFER_ENCODING).iter();
        // RFC 9112 section 6.1: hyper removes only the chunks, and the header does not pass.
        if !codings.all(|it| it.as_bytes().eq_ignore_ascii_case(b"chunked")) {
            return Err(HttpFailure::TransferCoding);
        }
        let is_api = matches!(self.filter, HeaderFilter::Api { .. });
        let base = RouteBase { origin, path: &self.path, request: &request.line.uri };
        if !is_api && base.confine(&mut head.headers) && head.status.is_redirection() {
            return Err(HttpFailure::ForeignRedirect);
        }
        self.remove_unfit(&mut head.headers);
        let mut headers = self.filter.response(&head.headers, request.hides_secrets)?;
        let has_urls = |field: &Field| {
            ["location", "content-location", "link"].contains(&field.name.as_str())
                || self.is_external && field.value.starts_with(b"http")
        };
        let base_path = if is_api { self.path.trim_end_matches('/') } else { "" };
        if headers.fields.iter().any(has_urls) {
            let bases =
                linked_bases(&head.headers, origin, base_path, request.host, self.is_external)
                    .into_iter();
            headers.fields.extend(bases.flat_map(|base| Field::new(binding::HTTP_BASE, base)));
        }
        headers.fields.extend(self.own_fields(origin, &head.headers, request));
        Ok(headers)
    }

    /// [HTP-47] [HTP-50] Removes the headers of a response that no caller may get.
    pub(super) fn remove_unfit(&self, headers: &mut HeaderMap) {
        if self.is_external {
            external::remove_site_rules(headers);
        }
        self.sent.remove_from(headers);
    }

    /// Returns the fields with which the node describes a response from `origin`.
    pub(super) fn own_fields(
        &self,
        origin: &str,
        headers: &HeaderMap,
        request: RequestInfo<'_>,
    ) -> Vec<Field> {
        let upstream = self.is_external.then(|| external::upstream_field(origin)).flatten();
        let user = self.api.as_ref().and_then(|it| it.named_user(headers, request.is_of_listener));
        upstream.into_iter().chain(request.replaced.cloned()).chain(user).collect()
    }

    /// [HTP-10] Converts the service's error response.
    fn refusal(
        &self,
        error: ServiceError,
        head: &Parts,
        fields: Vec<Field>,
        body: Result<Bytes, HttpFailure>,
        request: RequestInfo<'_>,
    ) -> Result<Refusal, Refusal> {
        let body = match body {
            Ok(body) if self.sent.is_in_body(&body, &head.headers) => {
                Err("has the route's credential".to_owned())
            }
            Ok(body) => Ok(body),
            Err(HttpFailure::TooLarge) => Err(format!("exceeds {} bytes", self.body_max)),
            Err(_truncated) => Err("was truncated".to_owned()),
        };
        // [HTP-27] A call may be cancelled at any point.
        let is_cancelled = request.is_grpc && error.status.0 == 499;
        let is_harmless = !is_cancelled && self.refusals_have_no_effect;
        error.with_response(ErrorResponse {
            headers: &head.headers,
            fields,
            body,
            is_write: request.is_write,
            is_harmless,
        })
    }
}

impl RequestInfo<'_> {
    /// Returns the time at which a body that is still incomplete becomes a stream.
    fn stream_at(self, has_length: bool) -> Option<Instant> {
        let wait = match (self.has_path, has_length) {
            (true, false) => STREAM_SOON,
            (true, true) | (false, false) => STREAM_AFTER,
            (false, true) => return None,
        };
        // A response that has begun must not miss the deadline while it is buffered.
        let latest = self.deadline.checked_sub(STREAM_SOON).unwrap_or(self.deadline);
        Some(latest.min(Instant::now() + wait))
    }
}

/// [HTP-54] Fails if a success would lose a trailer. Only the log names it, because an error's text is public.
fn check_none_lost(
    trailers: &HeaderMap,
    is_lost: impl Fn(&str) -> bool,
    failure: HttpFailure,
) -> Result<(), HttpFailure> {
    let lost = trailers.iter().find(|(name, value)| !value.is_empty() && is_lost(name.as_str()));
    let Some((trailer, _)) = lost else { return Ok(()) };
    tracing::warn!(%trailer, "a call has failed, because a trailer of its response cannot pass");
    Err(failure)
}

/// Returns whether a trailer may say more than the time or a checksum of its response.
fn is_essential(name: &str) -> bool {
    !["content-digest", "content-md5", "digest", "repr-digest", "server-timing"].contains(&name)
}

fn has_type(headers: &HeaderMap, wanted: &str) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    media_type(kind.unwrap_or_default()).eq_ignore_ascii_case(wanted)
}

/// Time after which an incomplete response is treated as a stream.
const STREAM_AFTER: Duration = Duration::from_secs(1);
/// The same for a response of unknown length to a gateway, whose clients expect no buffering.
const STREAM_SOON: Duration = Duration::from_millis(50);
/// Maximum size of a complete response to a gateway. It takes 4 seconds at 1 Mbit/s, and the 64
/// requests of a shared door's user fit in 32 MiB.
const STREAM_ABOVE: u64 = 512 << 10;

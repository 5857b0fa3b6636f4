//! Conversion of an HTTP response to a CMTP reply.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_client::entropy;
use cmtp_codec::Field;
use cmtp_spec::{Remedy, Status, limits, remedies};
use futures::stream::{self, StreamExt};
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, LOCATION, RETRY_AFTER};
use tokio::time::{Instant, sleep_until};

use crate::refusal::{Refusal, Said};
use crate::services::http::connections::{Exchange, Held};
use crate::services::http::failure::Failure;
use crate::services::http::headers::Passing;
use crate::services::service::{Reply, Segments};
use crate::share::pot::Portion;

/// Reads the responses of one route.
pub(super) struct Answers {
    /// The route's base path.
    pub(super) path: String,
    pub(super) authority: String,
    pub(super) body_max: u64,
    pub(super) refusals_have_no_effect: bool,
}

/// The parts of a request that affect how its response is read.
#[derive(Clone, Copy)]
pub(super) struct Question<'a> {
    pub(super) path: &'a str,
    pub(super) is_head: bool,
    pub(super) is_write: bool,
}

impl Answers {
    /// Reads a response to its end, or until it turns out to be a stream.
    pub(super) async fn read(
        &self,
        Exchange { response, held }: Exchange,
        passing: &Passing,
        asked: Question<'_>,
        room: &mut Portion<'_>,
    ) -> Result<Reply, Refusal> {
        let failed = |failure: Failure| failure.refusal(asked.is_write);
        let (head, body) = response.into_parts();
        let status = head.status.as_u16();
        if !(200..600).contains(&status) {
            return Err(failed(Failure::NoStatus));
        }
        let mut fields = passing.answer(&head.headers);
        self.place(&head.headers, head.status, &mut fields, asked.path).map_err(failed)?;
        let is_refusal = status >= Status::BAD_REQUEST.0;
        let most = if is_refusal { self.body_max.min(REFUSAL_MAX) } else { self.body_max };
        let may_last = !asked.is_write && !is_refusal;
        let read =
            Reading { body, held, most }.read(may_last, is_events(&head.headers), room).await;
        if is_refusal {
            // If the body is too long or truncated, the status is still forwarded.
            let body = match read {
                Ok(Read::Whole(body)) => Some(body),
                _ => None,
            };
            let body = body.filter(|body| !asked.is_head && !body.is_empty());
            return Err(self.refusal(&head.headers, head.status, fields, body, asked.is_write)?);
        }
        let reply = Reply { fields, ..Reply::empty(Status(status)) };
        let has_body = !asked.is_head && ![204, 304].contains(&status);
        Ok(match read.map_err(failed)? {
            Read::Whole(body) => Reply { body: has_body.then_some(body), ..reply },
            Read::Stream(segments) => Reply { segments: Some(segments), ..reply },
        })
    }

    /// [HTP-8] Forwards `location` if it is under the route's base path. A redirect to anywhere
    /// else fails.
    fn place(
        &self,
        headers: &HeaderMap,
        status: StatusCode,
        fields: &mut Vec<Field>,
        asked: &str,
    ) -> Result<(), Failure> {
        fields.retain(|field| field.name.as_str() != LOCATION.as_str());
        let Some(location) = headers.get(LOCATION) else { return Ok(()) };
        match location.to_str().ok().and_then(|location| self.below(location, asked)) {
            Some(place) => fields.extend(Field::new(LOCATION.as_str(), place).ok()),
            None if status.is_redirection() => return Err(Failure::Elsewhere),
            None => {}
        }
        Ok(())
    }

    /// Returns the path and query of `location`, if it is under the route's base path.
    fn below(&self, location: &str, asked: &str) -> Option<String> {
        let is_scheme = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let place = match location.split_once("://").filter(|(scheme, _)| is_scheme(scheme)) {
            Some((_, rest)) => {
                let (authority, place) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                authority.eq_ignore_ascii_case(&self.authority).then(|| place.to_owned())?
            }
            None if location.starts_with("//") => return None,
            None if location.starts_with('/') => location.to_owned(),
            None => {
                let folder = asked.rsplit_once('/').map_or("", |(folder, _)| folder);
                format!("{folder}/{location}")
            }
        };
        let path = place.split(['?', '#']).next().unwrap_or_default();
        // Browsers read `//host` and `/\host` as another host, treat a backslash as a slash, and
        // skip tabs.
        if path.starts_with("//") || path.contains(['\\', '\t']) {
            return None;
        }
        let climbs = path.to_ascii_lowercase().replace("%2e", ".").split('/').any(|it| it == "..");
        let rest = path.strip_prefix(self.path.trim_end_matches('/'))?;
        (!climbs && (rest.is_empty() || rest.starts_with('/'))).then_some(place)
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
            said: Some(Box::new(Said { fields, body })),
            ..refusal.with_remedy(remedy(code))
        })
    }
}

/// A response body, either complete or streamed.
enum Read {
    Whole(Bytes),
    Stream(Segments),
}

/// A response body that is being received.
struct Reading {
    body: Incoming,
    held: Held,
    /// Maximum size in bytes.
    most: u64,
}

impl Reading {
    async fn read(
        mut self,
        may_last: bool,
        is_events: bool,
        room: &mut Portion<'_>,
    ) -> Result<Read, Failure> {
        let length = self.body.size_hint().exact();
        if length.is_some_and(|length| length > self.most) {
            return Err(Failure::TooLarge);
        }
        let may_last = may_last && length.is_none();
        if may_last && is_events {
            return Ok(Read::Stream(self.stream(Bytes::new())));
        }
        // [LIM-10] Memory is reserved before the body is read into it.
        let length = length.and_then(|length| usize::try_from(length).ok()).unwrap_or_default();
        reserve(room, length).await;
        let (mut read, patience) = (BytesMut::with_capacity(length), Instant::now() + PATIENCE);
        loop {
            let frame = tokio::select! {
                frame = self.body.frame() => frame,
                () = sleep_until(patience), if may_last => {
                    return Ok(Read::Stream(self.stream(read.freeze())));
                }
            };
            let Some(frame) = frame else { break };
            let data = frame.map_err(|_error| Failure::BrokenOff)?.into_data();
            // Trailers are dropped.
            let data = data.unwrap_or_default();
            if (read.len() + data.len()) as u64 > self.most {
                return Err(Failure::TooLarge);
            }
            reserve(room, read.len() + data.len()).await;
            read.extend_from_slice(&data);
        }
        self.held.give_back().await;
        Ok(Read::Whole(read.freeze()))
    }

    /// Streams the bytes already received, followed by the rest of the body.
    fn stream(self, came: Bytes) -> Segments {
        let next = |reading: Option<Self>| async {
            let mut reading = reading?;
            match reading.body.frame().await {
                Some(Ok(frame)) => Some((Ok(frame.into_data().unwrap_or_default()), Some(reading))),
                Some(Err(_error)) => Some((Err(Failure::BrokenOff.refusal(false)), None)),
                None => {
                    reading.held.give_back().await;
                    None
                }
            }
        };
        stream::iter([Ok(came)]).chain(stream::unfold(Some(self), next)).boxed()
    }
}

/// Reserves memory for a body that is longer than a segment.
///
/// The wait counts against the deadline. A short body is charged after it was read, so that the outcome of a write is not lost.
async fn reserve(room: &mut Portion<'_>, bytes: usize) {
    if bytes as u64 > limits::SEGMENT_BYTES_MAX {
        room.reserve(bytes).await;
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

fn is_events(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let kind = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default();
    kind.trim().eq_ignore_ascii_case("text/event-stream")
}

/// Time after which a response of unknown length is treated as a stream.
const PATIENCE: Duration = Duration::from_secs(1);
/// Maximum size of an error body in bytes: enough for an HTML page or a JSON problem document.
const REFUSAL_MAX: u64 = 64 * 1024;
/// Maximum size in bytes and number of an error's headers. They share a layer with the node's own
/// fields.
const HEADERS_MAX: usize = limits::LAYER_FRAME_MAX as usize / 4;
const FIELDS_MAX: usize = limits::FIELDS_MAX as usize / 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_leads_below_its_route_or_nowhere() {
        // [HTP-8]
        let answers = |path: &str| Answers {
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
        for (path, location, place) in table {
            let found = answers(path).below(location, "/v1/orders/7");
            assert_eq!(found.as_deref(), place, "{location} below {path}");
        }
    }
}

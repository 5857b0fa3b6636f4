//! Conversion of CMTP responses for a target to HTTP responses.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::Answer;
use cmtp_client_core::message::response::ResponseView;
use cmtp_codec::http::{is_reserved, is_service_error};
use cmtp_codec::{Field, Layer};
use cmtp_spec::FieldIndex;
use futures::stream;

use crate::backend::received::Chunks;
use crate::backend::routes::Route;
use crate::mapping::headers;
use crate::mapping::location;
use crate::mapping::request::{EXCHANGE, HttpRequest, STATE_TAG};
use crate::memory::Memory;
use crate::problem::{Problem, forbid_retry, http_status, must_not_repeat};

/// Converts a complete response. The HTTP body is the response's body, or the stored exchange if
/// the client requested that.
pub(super) fn whole(
    answer: &Answer,
    http_request: &HttpRequest,
    route: Option<&Route>,
    memory: &Arc<Memory>,
) -> Response {
    let layer = answer.status_details().layer;
    let is_of_service = layer.is_some_and(is_service_error);
    let must_not_repeat = must_not_repeat(answer.view(), http_request.is_write);
    let status = http_status(answer.status(), must_not_repeat);
    let mut headers =
        layer.map(|layer| headers(layer, answer.secrets(), route)).unwrap_or_default();
    location::map_urls(answer, &mut headers);
    if must_not_repeat {
        forbid_retry(&mut headers);
    }
    if http_request.wants_exchange {
        return exchange(status, headers, memory.charge(answer.to_saved().to_stored()));
    }
    // A service's error response to HEAD has a content type but no body.
    let has_content = answer.body().is_some_and(|body| !body.is_empty())
        || headers.contains_key(header::CONTENT_TYPE);
    if answer.is_cut() || !answer.is_success() && !has_content {
        let mut response =
            Problem::from_response(answer.view(), http_request.is_write).into_response();
        if is_of_service {
            headers.remove(header::CONTENT_LENGTH);
            headers.remove(header::CONTENT_ENCODING);
            response.headers_mut().extend(headers);
        }
        return response;
    }
    let tag = headers.get(header::ETAG).and_then(|it| it.to_str().ok());
    if !http_request.is_write
        && answer.is_success()
        && let (Some(tag), Some(known)) = (tag, &http_request.if_none_match)
        && matches_tag(tag, known)
    {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    let body = complete_body(answer.view(), &http_request.method, &mut headers, memory);
    (status, headers, body).into_response()
}

/// Returns the status and headers of a streamed response.
pub(super) fn streamed(
    chunks: &Chunks,
    route: Option<&Route>,
) -> Result<(StatusCode, HeaderMap), Problem> {
    let layer = chunks.head()?;
    let mut headers = headers(layer, chunks.secrets().into_iter(), route);
    // These hold the service's own paths.
    headers.remove(header::LOCATION);
    headers.remove(header::CONTENT_LOCATION);
    Ok((http_status(layer.status, false), headers))
}

/// Returns the body of a complete response, and removes a length from `headers` that the body
/// itself determines.
pub(super) fn complete_body(
    answer: ResponseView<'_>,
    method: &Method,
    headers: &mut HeaderMap,
    memory: &Arc<Memory>,
) -> Body {
    let body = answer.body().filter(|body| !body.is_empty());
    if method != Method::HEAD && answer.status().0 != StatusCode::NOT_MODIFIED {
        headers.remove(header::CONTENT_LENGTH);
    }
    match body {
        Some(body) => Body::from(memory.charge(body)),
        // An empty body would be sent with `Content-Length: 0`.
        None if method == Method::HEAD => {
            Body::from_stream(stream::empty::<Result<Bytes, Infallible>>())
        }
        None => Body::empty(),
    }
}

/// Builds the response whose body is a stored exchange.
fn exchange(status: StatusCode, mut headers: HeaderMap, stored: Bytes) -> Response {
    for name in [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::CONTENT_RANGE] {
        headers.remove(name);
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EXCHANGE));
    headers.insert(STATUS, status.as_u16().into());
    // These statuses allow no body, or make a client discard it.
    let hides_body = status.is_redirection() || [204, 205].contains(&status.as_u16());
    (if hides_body { StatusCode::OK } else { status }, headers, stored).into_response()
}

/// Returns the headers of a response from `route`. An HTTP route has already selected them.
fn headers<'a>(
    layer: &'a Layer,
    secrets: impl Iterator<Item = (&'a str, &'a Bytes)>,
    route: Option<&Route>,
) -> HeaderMap {
    let mut headers = match route {
        Some(route) if route.http => headers::of_service(layer, secrets),
        Some(route) if route.plain_nats => {
            let mut headers = select(layer.fields(), &route.headers);
            headers.extend(headers::of_service(layer, secrets));
            headers
        }
        _ => select(layer.fields(), route.map_or(&[], |route| &route.headers)),
    };
    // A service's response must never run as a page with the door's origin.
    headers.remove(header::CONTENT_SECURITY_POLICY);
    if headers.contains_key(header::VARY) {
        headers.append(header::VARY, HeaderValue::from_static("accept"));
    }
    if let Some(seconds) = layer.number(FieldIndex::RETRY_AFTER) {
        headers.insert(header::RETRY_AFTER, seconds.into());
    }
    headers
}

/// Selects the headers that describe the body or the result, and the `listed` ones.
fn select<'a>(fields: impl Iterator<Item = &'a Field>, listed: &[String]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for field in fields {
        if field.name.index() == Some(FieldIndex::STATE_VERSION) {
            let version = <[u8; 8]>::try_from(&field.value[..]).map_or(0, u64::from_be_bytes);
            if let Ok(tag) = HeaderValue::try_from(format!("{STATE_TAG}{version}\"")) {
                headers.insert(header::ETAG, tag);
            }
        }
        let name = field.name.as_str();
        let is_listed = listed.iter().any(|listed| listed == name) && !is_reserved(name);
        // Invalid values are dropped, which prevents header injection.
        if (is_listed || FORWARDED.iter().any(|forwarded| forwarded == name))
            && let (Ok(name), Ok(value)) =
                (HeaderName::try_from(name), HeaderValue::from_bytes(&field.value))
            && (is_listed || !headers.contains_key(&name))
        {
            headers.append(name, value);
        }
    }
    headers
}

/// Whether `If-None-Match` matches `tag`, by the weak comparison of RFC 9110 section 13.1.2.
fn matches_tag(tag: &str, known: &str) -> bool {
    let strong = |tag: &str| tag.trim().trim_start_matches("W/").to_owned();
    known.trim() == "*" || known.split(',').any(|it| strong(it) == strong(tag))
}

/// The header with the response's own status, if the body is the exchange.
const STATUS: HeaderName = HeaderName::from_static("cmtp-status");
const FORWARDED: [HeaderName; 9] = [
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    header::CONTENT_DISPOSITION,
    header::CONTENT_LOCATION,
    header::CONTENT_RANGE,
    header::ETAG,
    header::LAST_MODIFIED,
    header::LOCATION,
];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn only_content_headers_are_forwarded() {
        let fields = [
            Field::new("content-type", "text/plain").unwrap(),
            Field::new("set-cookie", "a=b").unwrap(),
            Field::new("location", "/a\r\nx-evil: 1").unwrap(),
            Field::new("connection", "close").unwrap(),
            Field::number(FieldIndex::STATE_VERSION, 7),
        ];
        let headers = select(fields.iter(), &[]);
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["content-type"], "text/plain");
        assert_eq!(headers["etag"], "\"state-7\"");
    }

    #[test]
    fn tags_are_compared_as_http_does() {
        for (known, expected) in [
            ("\"a\"", true),
            ("W/\"a\"", true),
            ("\"b\", \"a\"", true),
            ("*", true),
            ("\"b\"", false),
        ] {
            assert_eq!(matches_tag("\"a\"", known), expected, "{known}");
        }
    }
}

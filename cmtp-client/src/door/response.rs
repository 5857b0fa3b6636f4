//! Conversion of CMTP responses to HTTP responses.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_codec::Field;
use cmtp_spec::{FieldIndex, Status};
use futures::stream;

use crate::door::location;
use crate::door::problem::{Problem, http_status};
use crate::door::request::{EXCHANGE, HttpRequest, STATE_TAG};
use crate::message::response::Answer;

/// Converts a complete response. The HTTP body is the response's body, or the stored exchange if
/// the client requested that.
pub(super) fn whole(answer: &Answer, http_request: &HttpRequest) -> Response {
    let is_outcome_unknown = http_request.is_write && answer.is_outcome_unknown();
    let status = http_status(answer.status(), is_outcome_unknown);
    let mut headers = headers(answer.fields());
    headers.extend(location::door_path(answer).map(|path| (header::LOCATION, path)));
    if http_request.wants_exchange {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EXCHANGE));
        headers.remove(header::CONTENT_ENCODING);
        return (status, headers, answer.to_saved().to_stored()).into_response();
    }
    let body = answer.body().filter(|body| !body.is_empty());
    // A service's error response to HEAD has a content type but no body.
    let has_content = body.is_some() || headers.contains_key(header::CONTENT_TYPE);
    if !answer.is_success() && !has_content {
        return Problem::from_response(answer, http_request.is_write).into_response();
    }
    let tag = headers.get(header::ETAG).and_then(|it| it.to_str().ok());
    if !http_request.is_write
        && answer.is_success()
        && let (Some(tag), Some(known)) = (tag, &http_request.if_none_match)
        && matches_tag(tag, known)
    {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }
    let body = match body {
        Some(body) => Body::from(body),
        // The length is unknown. An empty body would be sent with `Content-Length: 0`.
        None if http_request.method == Method::HEAD => {
            Body::from_stream(stream::empty::<Result<Bytes, Infallible>>())
        }
        None => Body::empty(),
    };
    (status, headers, body).into_response()
}

/// Builds the HTTP response for a streamed body.
pub(super) fn streamed<'a>(
    status: Status,
    fields: impl Iterator<Item = &'a Field>,
    body: Body,
) -> Response {
    (http_status(status, false), headers(fields), body).into_response()
}

/// Selects the headers that describe the body or the result. Cookies and connection headers are
/// dropped.
fn headers<'a>(fields: impl Iterator<Item = &'a Field>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for field in fields {
        if field.name.index() == Some(FieldIndex::STATE_VERSION) {
            let version = <[u8; 8]>::try_from(&field.value[..]).map_or(0, u64::from_be_bytes);
            if let Ok(tag) = HeaderValue::try_from(format!("{STATE_TAG}{version}\"")) {
                headers.insert(header::ETAG, tag);
            }
        }
        let name = FORWARDED.iter().find(|name| name.as_str() == field.name.as_str());
        // Invalid values are dropped, which prevents header injection.
        if let (Some(name), Ok(value)) = (name, HeaderValue::from_bytes(&field.value)) {
            headers.entry(name).or_insert(value);
        }
    }
    headers
}

/// Whether `If-None-Match` matches `tag`, by the weak comparison of RFC 9110 section 13.1.2.
fn matches_tag(tag: &str, known: &str) -> bool {
    let strong = |tag: &str| tag.trim().trim_start_matches("W/").to_owned();
    known.trim() == "*" || known.split(',').any(|it| strong(it) == strong(tag))
}

const FORWARDED: [HeaderName; 9] = [
    header::CONTENT_TYPE,
    header::CONTENT_ENCODING,
    header::CONTENT_LANGUAGE,
    header::CONTENT_DISPOSITION,
    header::CONTENT_LOCATION,
    header::CONTENT_RANGE,
    header::ETAG,
    header::LAST_MODIFIED,
    header::RETRY_AFTER,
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
        let headers = headers(fields.iter());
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

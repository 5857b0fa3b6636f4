//! Conversion between HTTP headers and the fields and secrets of a layer.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, Version, header};
use bytes::Bytes;
use cmtp_codec::http::{HeadersTooLarge, header_name, is_reserved, is_signature, link_references};
use cmtp_codec::{Field, Layer};
use cmtp_spec::{binding, limits};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::problem::Problem;

/// Gives a request the headers that it would have in HTTP/1.1 with a relative target.
pub(crate) fn normalize(request: &mut Request) {
    let is_http2 = request.version() == Version::HTTP_2;
    let host = request.uri().authority().and_then(|it| HeaderValue::from_str(it.as_str()).ok());
    let headers = request.headers_mut();
    // RFC 9113 section 8.3.1 and RFC 9112 section 3.2.2. A missing or repeated `Host` stays an error.
    if let Some(host) = host
        && (is_http2 || headers.get_all(header::HOST).iter().count() == 1)
    {
        headers.insert(header::HOST, host);
    }
    if !is_http2 {
        return;
    }
    // RFC 9113 section 8.2.3
    let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().map(|it| it.as_bytes()).collect();
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(header::COOKIE, joined);
    }
}

/// Returns a request's headers, without those that `Connection` names as hop-by-hop.
pub fn end_to_end(headers: &HeaderMap) -> impl Iterator<Item = (&str, &[u8])> {
    let named = headers.get_all(header::CONNECTION).iter().filter_map(|it| it.to_str().ok());
    let named: Vec<_> = named.flat_map(|value| value.split(',')).map(str::trim).collect();
    let all = headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    all.filter(move |(name, _)| !named.iter().any(|named| named.eq_ignore_ascii_case(name)))
}

/// Returns the field for a request's query. Bytes outside ASCII are percent-encoded.
pub(crate) fn query_field(uri: &Uri) -> Result<Option<Field>, Problem> {
    let field = |query| {
        Field::new(binding::HTTP_QUERY, utf8_percent_encode(query, CONTROLS).to_string()).map_err(
            |_too_long| {
                let max = limits::FIELD_VALUE_MAX;
                let detail = format!("the query is longer than {max} bytes; send a body instead");
                Problem::new(StatusCode::URI_TOO_LONG, detail)
            },
        )
    };
    uri.query().map(field).transpose()
}

/// Returns all headers of an HTTP service's response.
pub(crate) fn of_service<'a>(
    layer: &'a Layer,
    secrets: impl Iterator<Item = (&'a str, &'a Bytes)>,
) -> HeaderMap {
    let fields = layer.fields().filter_map(|field| Some((header_name(field)?, &field.value)));
    // The door adds about five headers of its own.
    let mut headers = HeaderMap::with_capacity(24);
    for (name, value) in
        fields.chain(secrets.filter(|(name, _)| !is_reserved(name) || is_signature(name)))
    {
        // Invalid values are dropped, which prevents header injection.
        if let (Ok(name), Ok(value)) =
            (HeaderName::try_from(name), HeaderValue::from_maybe_shared(value.clone()))
        {
            headers.append(name, value);
        }
    }
    headers
}

/// Replaces each URL in the values of the header `name` for which `map` returns another.
pub(crate) fn rewrite_urls(
    headers: &mut HeaderMap,
    name: &HeaderName,
    map: impl Fn(&str) -> Option<String>,
) {
    let rewrite = |value: &HeaderValue| {
        let mut text = std::str::from_utf8(value.as_bytes()).ok()?.to_owned();
        let urls = if name == header::LINK {
            link_references(&text)
        } else {
            Vec::from_iter(Some(0..text.len()))
        };
        for url in urls.into_iter().rev() {
            if let Some(mapped) = map(&text[url.clone()]) {
                text.replace_range(url, &mapped);
            }
        }
        HeaderValue::try_from(text).ok()
    };
    if let header::Entry::Occupied(mut values) = headers.entry(name) {
        for value in values.iter_mut() {
            if let Some(rewritten) = rewrite(value) {
                *value = rewritten;
            }
        }
    }
}

/// Adds the header that names the request headers which the door did not forward.
pub(crate) fn report_dropped(headers: &mut HeaderMap, dropped: &[String]) {
    if !dropped.is_empty()
        && let Ok(names) = HeaderValue::try_from(dropped.join(", "))
    {
        headers.insert(DROPPED, names);
    }
}

/// Returns whether a client would not expect this header to reach a service.
pub(crate) fn is_for_this_hop(name: &str) -> bool {
    HOP_BY_HOP.contains(&name) || name.starts_with("proxy-")
}

impl From<HeadersTooLarge> for Problem {
    fn from(error: HeadersTooLarge) -> Self {
        Self::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, error.to_string())
    }
}

pub(crate) const DROPPED: HeaderName = HeaderName::from_static("cmtp-dropped");
const HOP_BY_HOP: [&str; 8] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

//! The rules of HTTP that every server and proxy must follow for its own hop.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use cmtp_codec::http::check_repeats;

use crate::problem::Problem;
use crate::server::guard::single;

/// RFC 9112 section 3.2: rejects a request without exactly one valid `Host`, which only HTTP/1.0 may
/// omit.
pub(crate) fn check_host(request: &Request) -> Result<(), Problem> {
    match single(request.headers(), &header::HOST)? {
        None if request.version() == Version::HTTP_10 => Ok(()),
        None => Err(Problem::bad_request("the request has no Host header; add one")),
        Some(host) if host.parse::<Authority>().is_ok() && !host.contains('@') => Ok(()),
        Some(_) => Err(Problem::bad_request("the Host header is not a host and a port")),
    }
}

/// Rejects the headers that have no single meaning, or that would be costly to interpret. It comes before
/// any other use of a request's headers.
///
/// # Errors
/// The error names the header.
pub fn check_headers(headers: &HeaderMap) -> Result<(), Problem> {
    if headers.len() > headers.keys_len() {
        let names = headers.iter().map(|(name, _)| name.as_str());
        check_repeats(names).map_err(|error| Problem::bad_request(error.to_string()))?;
    }
    for name in SHORT_LISTS {
        if headers.get_all(&name).iter().map(|it| it.len() + 1).sum::<usize>() > SHORT_LIST_MAX {
            let detail = format!("the header {name} is longer than {SHORT_LIST_MAX} bytes");
            return Err(Problem::new(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, detail));
        }
    }
    Ok(())
}

/// RFC 9112 section 6.1: rejects a coding that the server does not remove, because its header does
/// not pass.
pub(crate) fn check_transfer_coding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(header::TRANSFER_ENCODING).iter();
    if codings.all(|it| it.as_bytes().eq_ignore_ascii_case(b"chunked")) {
        return Ok(());
    }
    let detail =
        "the only supported Transfer-Encoding is chunked; use Content-Encoding to compress";
    Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail))
}

/// Returns the response to an `OPTIONS` request that is meant for the door, or else counts this hop
/// in `Max-Forwards` (RFC 9110 sections 7.6.2 and 9.3.7).
pub(crate) fn answer_options(request: &mut Request) -> Option<Response> {
    if request.method() != Method::OPTIONS {
        return None;
    }
    let forwards = request.headers().get(header::MAX_FORWARDS);
    let forwards = forwards.and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    if request.uri().path() == "*" || forwards == Some(0) {
        return Some(StatusCode::OK.into_response());
    }
    request.headers_mut().insert(header::MAX_FORWARDS, (forwards? - 1).into());
    None
}

/// The headers whose items are compared with all others, or are repeated in a response.
const SHORT_LISTS: [HeaderName; 4] = [
    header::ACCESS_CONTROL_REQUEST_HEADERS,
    header::ACCESS_CONTROL_REQUEST_METHOD,
    header::CONNECTION,
    header::UPGRADE,
];
/// Bytes, which are enough for about 50 names.
pub(crate) const SHORT_LIST_MAX: usize = 1024;

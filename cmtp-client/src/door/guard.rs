//! Protection against DNS rebinding and cross-site requests from browsers.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::door::problem::Problem;

/// Axum middleware that rejects requests for other hosts and from other sites' pages.
///
/// - `Host` must be a loopback address or a name without dots, such as `localhost`. Any other host
///   gets 421, and a missing one 400.
/// - A request with a foreign `Origin` or `Sec-Fetch-Site` gets 403. Navigation to `/` is exempt
///   from the `Sec-Fetch-Site` check.
/// - Responses get headers that prevent caching, content sniffing and scripts, unless the handler
///   has set them.
///
/// [`Gateway::router`](crate::door::Gateway::router) already applies it. Add it to any other routes
/// on the same listener with [`axum::middleware::from_fn`].
pub async fn guard(request: Request, next: Next) -> Response {
    let mut response = match check(request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    let headers = response.headers_mut();
    for (name, value) in DEFAULT_HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn check(uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
    let host = single(headers, &header::HOST)?;
    let host =
        host.ok_or_else(|| Problem::bad_request("the request has no Host header; add one"))?;
    let authority = uri.authority().map_or(host, Authority::as_str);
    if let Some(foreign) = [host, authority].into_iter().find(|host| !is_local(host)) {
        let detail = format!("this door serves only localhost, not {foreign}");
        return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, detail));
    }
    let is_own_page = |origin: &str| {
        origin.strip_prefix("http://").is_some_and(|it| it.eq_ignore_ascii_case(host))
    };
    if single(headers, &header::ORIGIN)?.is_some_and(|origin| !is_own_page(origin)) {
        return Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE));
    }
    // Fetch Metadata: a browser sends no Origin with an image or a link.
    let site = single(headers, &SEC_FETCH_SITE)?;
    // The browser treats the file that `--open` launches as another site. The page at `/` is static
    // and contains no data.
    let opens_page = uri.path() == "/" && single(headers, &SEC_FETCH_DEST)? == Some("document");
    if !opens_page && site.is_some_and(|site| !["same-origin", "none"].contains(&site)) {
        return Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE));
    }
    Ok(())
}

/// Returns the value of a header that may appear at most once.
pub(super) fn single<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let (first, second) = (values.next(), values.next());
    if second.is_some() {
        return Err(Problem::bad_request(format!("duplicate {name} header; send only one")));
    }
    let text = first.map(HeaderValue::to_str).transpose();
    text.map_err(|_other| Problem::bad_request(format!("the {name} header is not ASCII")))
}

/// Whether a `Host` is local: a loopback address, or a single label, which a website can't rebind
/// to this machine.
fn is_local(host: &str) -> bool {
    let Ok(host) = host.parse::<Authority>() else { return false };
    let name = host.host();
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_word =
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    !host.as_str().contains('@') && address.map_or(is_word, |it| it.to_canonical().is_loopback())
}

const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FOREIGN_PAGE: &str =
    "cross-site request rejected; the door serves only programs on this machine";
const DEFAULT_HEADERS: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "private, no-store"),
    (header::VARY, "accept"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // A service's response must never run as a page with the door's origin.
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_hosts_are_accepted() {
        for own in ["d", "localhost", "LOCALHOST:80", "127.0.0.1:8080", "[::1]", "127.9.9.9"] {
            assert!(is_local(own), "{own}");
        }
        for foreign in [
            "evil.example",
            "localhost.evil.example",
            "192.0.2.1",
            "",
            "a b",
            "d@localhost",
            "localhost.",
        ] {
            assert!(!is_local(foreign), "{foreign}");
        }
    }
}

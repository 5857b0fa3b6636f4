//! Protection against DNS rebinding and cross-site requests from browsers.

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use cmtp_codec::http::is_loopback_host;

use crate::problem::Problem;
use crate::server::origin::is_same_origin;

/// Axum middleware that rejects requests for other hosts and from other sites' pages.
///
/// - `Host` must be a loopback address or a name without dots, such as `localhost`. Any other host
///   gets 421, and a missing one 400.
/// - A request with a foreign `Origin` or `Sec-Fetch-Site` gets 403. Navigation to `/` is exempt
///   from the `Sec-Fetch-Site` check.
/// - Responses get headers that prevent caching, content sniffing and scripts, unless the handler
///   has set them.
///
/// [`Gateway::router`](crate::Gateway::router) already makes these checks. Add it to any other routes
/// on the same listener with [`axum::middleware::from_fn`].
pub async fn guard(request: Request, next: Next) -> Response {
    let policy = Policy { accepts_any_label: true, has_page: true };
    let mut response = match check(request.uri(), request.headers(), policy) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    add_default_headers(response.headers_mut());
    response
}

/// The exceptions that a listener needs from the checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// Whether `Host` may be any name without dots.
    pub(crate) accepts_any_label: bool,
    /// Whether `/` is a static page, or an error, so that any site may link to it.
    pub(crate) has_page: bool,
}

/// Adds the headers that prevent caching, content sniffing and scripts, unless they are set.
pub(crate) fn add_default_headers(headers: &mut HeaderMap) {
    for (name, value) in DEFAULT_HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

/// Rejects a request for another host or from another site's page.
pub(crate) fn check(uri: &Uri, headers: &HeaderMap, policy: Policy) -> Result<(), Problem> {
    let host = single(headers, &header::HOST)?;
    let host =
        host.ok_or_else(|| Problem::bad_request("the request has no Host header; add one"))?;
    let authority = uri.authority().map_or(host, Authority::as_str);
    if let Some(foreign) = [host, authority].into_iter().find(|host| !is_local(host, policy)) {
        let detail = format!("this door serves only localhost, not {foreign}");
        return Err(Problem::new(StatusCode::MISDIRECTED_REQUEST, detail));
    }
    // Fetch Metadata: a browser sends no Origin with an image or a link.
    let site = single(headers, &SEC_FETCH_SITE)?;
    let is_own_page = |origin: &str| {
        // A page with `Referrer-Policy: no-referrer` hides its origin even from its own site.
        origin == "null" && site == Some("same-origin")
            || is_same_origin(origin, &format!("http://{host}"))
    };
    if single(headers, &header::ORIGIN)?.is_some_and(|origin| !is_own_page(origin)) {
        return Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE));
    }
    // The browser treats the file that `--open` launches as another site. The page at `/` is static
    // and contains no data.
    let opens_page = policy.has_page
        && uri.path() == "/"
        && single(headers, &SEC_FETCH_DEST)? == Some("document");
    if !opens_page && site.is_some_and(|site| !["same-origin", "none"].contains(&site)) {
        return Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE));
    }
    Ok(())
}

/// Returns the value of a header that may appear at most once.
pub(crate) fn single<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    if values.next().is_some() {
        return Err(Problem::bad_request(format!("duplicate {name} header; send only one")));
    }
    let text = first.map(HeaderValue::to_str).transpose();
    text.map_err(|_other| Problem::bad_request(format!("the {name} header is not ASCII")))
}

/// Whether a `Host` is local. A website can't rebind a single label to this machine, but the local
/// network's name service can.
fn is_local(host: &str, policy: Policy) -> bool {
    let Ok(host) = host.parse::<Authority>() else { return false };
    let name = host.host();
    let is_label =
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    !host.as_str().contains('@') && (is_loopback_host(name) || policy.accepts_any_label && is_label)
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
        let policy = Policy { accepts_any_label: true, has_page: false };
        assert!(!is_local("d", Policy { accepts_any_label: false, ..policy }));
        for own in ["d", "localhost", "LOCALHOST:80", "127.0.0.1:8080", "[::1]", "127.9.9.9"] {
            assert!(is_local(own, policy), "{own}");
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
            assert!(!is_local(foreign, policy), "{foreign}");
        }
    }
}

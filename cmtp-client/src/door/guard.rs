//! Who may ask: programs of this machine, and no page of somebody else's that a browser shows.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use crate::door::problem::Problem;

/// Lets a request pass that is meant for this door, and adds to its answer what keeps it from caches and pages.
pub async fn guard(request: Request, next: Next) -> Response {
    let mut response = match check(request.uri(), request.headers()) {
        Ok(()) => next.run(request).await,
        Err(problem) => problem.into_response(),
    };
    let headers = response.headers_mut();
    for (name, value) in ALWAYS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

fn check(uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
    let host = single(headers, &header::HOST)?;
    let host = host.ok_or_else(|| Problem::bad_request("the request has no Host; add one"))?;
    let asked = uri.authority().map_or(host, Authority::as_str);
    if let Some(foreign) = [host, asked].into_iter().find(|host| !is_own(host)) {
        let detail = format!("this door answers to localhost, and not to {foreign}");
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
    // To a browser, the file that `--open` starts it with is another site. The page at `/` is static and holds no data.
    let opens_page = uri.path() == "/" && single(headers, &SEC_FETCH_DEST)? == Some("document");
    if !opens_page && site.is_some_and(|site| !["same-origin", "none"].contains(&site)) {
        return Err(Problem::new(StatusCode::FORBIDDEN, FOREIGN_PAGE));
    }
    Ok(())
}

/// The value of a field that comes once at most.
pub(super) fn single<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'a str>, Problem> {
    let mut values = headers.get_all(name).iter();
    let (first, second) = (values.next(), values.next());
    if second.is_some() {
        return Err(Problem::bad_request(format!("the field {name} comes twice; send one")));
    }
    let text = first.map(HeaderValue::to_str).transpose();
    text.map_err(|_other| Problem::bad_request(format!("the field {name} is no ASCII text")))
}

/// Whether a `Host` is this machine: an address of the loopback, or one word, which no page can have lead here.
fn is_own(host: &str) -> bool {
    let Ok(host) = host.parse::<Authority>() else { return false };
    let name = host.host();
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_word =
        !name.is_empty() && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    !host.as_str().contains('@') && address.map_or(is_word, |it| it.to_canonical().is_loopback())
}

const SEC_FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");
const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FOREIGN_PAGE: &str = "a page of another site asks; the door is for programs of this machine";
const ALWAYS: [(HeaderName, &str); 4] = [
    (header::CACHE_CONTROL, "private, no-store"),
    (header::VARY, "accept"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    // What a service answers is never a page with rights here.
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_this_machine_is_asked() {
        for own in ["d", "localhost", "LOCALHOST:80", "127.0.0.1:8080", "[::1]", "127.9.9.9"] {
            assert!(is_own(own), "{own}");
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
            assert!(!is_own(foreign), "{foreign}");
        }
    }
}

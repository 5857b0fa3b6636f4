//! Recognition of a request for a proof, which has its own rules for credentials.

use axum::extract::Request;
use axum::http::Method;

/// Returns the name of the proof that a request is for, if it is for one.
pub(crate) fn requested_proof(request: &Request) -> Option<&str> {
    request.uri().path().strip_prefix(PREFIX)
}

/// [DOR-20] Returns whether a person has followed a link to a proof. The page that had the link can't
/// read the response. A service worker could, if it has asked for a preload.
pub(crate) fn is_followed_link(request: &Request) -> bool {
    requested_proof(request).is_some()
        && request.method() == Method::GET
        && request.headers().get("sec-fetch-dest").is_some_and(|it| it == "document")
        && !request.headers().contains_key("service-worker-navigation-preload")
}

/// The start of the listener's own paths.
pub(crate) const PREFIX: &str = "/.cmtp/";

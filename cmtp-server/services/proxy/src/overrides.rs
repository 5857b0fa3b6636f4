//! The headers and parameters by which a service might replace a request's method or path.

mod body;
mod multipart;
mod parameter;

use cmtp_codec::http::with_hyphens;
use cmtp_server_core::upstream::fields::bad;
use cmtp_server_store::refusal::Refusal;
use hyper::header::{HeaderMap, HeaderName};

pub(super) use self::body::BodySearch;
use self::parameter::is_in_form;

/// [HTP-19] Rejects a header by which a service might replace the path or, if `is_method_fixed`,
/// the method.
pub(super) fn check_overrides(headers: &HeaderMap, is_method_fixed: bool) -> Result<(), Refusal> {
    let is_override = |name: &&HeaderName| {
        let plain = with_hyphens(name.as_str());
        // A CGI variable has `_` for `-`, so the service might decode the body in another way.
        let is_disguised = plain != name.as_str() && BODY_HEADERS.contains(&&*plain);
        PATH_OVERRIDES.contains(&&*plain)
            || is_method_fixed && (METHOD_OVERRIDES.contains(&&*plain) || is_disguised)
    };
    match headers.keys().find(is_override) {
        Some(name) => {
            Err(bad(format!("the header {name} would change what was authorized; remove it")))
        }
        None => Ok(()),
    }
}

/// [HTP-19] Rejects a query with the parameter by which Rails, Laravel, Express and others replace the
/// method of a `POST`.
pub(super) fn check_query(query: &str) -> Result<(), Refusal> {
    if is_in_form(query.as_bytes()) { Err(found()) } else { Ok(()) }
}

fn found() -> Refusal {
    bad("the parameter _method would change what was authorized; remove it")
}

/// gunicorn accepts the last two, with underscores, from a client on its own machine.
const PATH_OVERRIDES: [&str; 4] = ["x-original-url", "x-rewrite-url", "script-name", "path-info"];
const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method", "x-http-method-override", "x-method-override"];
const BODY_HEADERS: [&str; 2] = ["content-encoding", "content-type"];

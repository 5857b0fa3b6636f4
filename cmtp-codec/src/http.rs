//! The mapping between HTTP and CMTP that a node and a gateway share
//! (`cmtp-spec/spec/26-http.md`).
//!
//! This module does not parse HTTP. Start from [`ApiPath`], which turns a path into targets, and
//! [`Headers`], which turns headers into fields and [`Secrets`].

mod attribution;
mod body_format;
mod case;
pub mod grpc;
mod headers;
mod link;
mod listed;
mod look;
mod mcp;
mod media_type;
mod name;
mod path;
mod proof_link;
mod reading;
mod route;
mod secrets;
mod url;
mod user;

use cmtp_spec::{FieldIndex, Step, binding};

pub use self::attribution::Attribution;
pub use self::body_format::BodyFormat;
pub use self::case::fold_case;
pub use self::headers::{
    Headers, HeadersTooLarge, RepeatedHeader, check_repeats, header_name, is_always_secret,
    is_dropped, is_listed_not_secret, is_reserved, is_secret, is_signature, with_hyphens,
};
pub use self::link::link_references;
pub use self::listed::PathList;
pub use self::look::ConsoleRequest;
pub use self::mcp::{McpCall, McpEndpoint, McpEndpointError, McpError, McpHead};
pub use self::media_type::media_type;
pub use self::name::{ApiName, ApiNameError};
pub use self::path::{ApiPath, PathError, TRUNCATED, path_is_within};
pub use self::proof_link::link_secrets;
pub use self::route::{ApiDescription, RouteDescription};
pub use self::secrets::Secrets;
pub use self::url::ApiUrl;
pub(crate) use self::user::has_in_node_field;
pub use self::user::{Door, DoorUser, DoorUserError, UserIdError};
use crate::chain::Link;
use crate::field::Private;
use crate::layer::Layer;

/// Returns whether a request with this method is a read on an API route (`[HTP-18]`).
pub fn is_safe_method(method: &str) -> bool {
    ["GET", "HEAD", "OPTIONS", "QUERY"].contains(&method)
}

/// Returns whether an API route can pass this method: 1 to 20 capital letters, other than `CONNECT`
/// and `TRACE`.
pub fn is_supported_method(method: &str) -> bool {
    let is_word = method.bytes().all(|byte| byte.is_ascii_uppercase());
    is_word && (1..=20).contains(&method.len()) && !["CONNECT", "TRACE"].contains(&method)
}

/// Returns whether the error in `layer` is that of an HTTP or plain NATS service, and not the node's
/// report of a failure (`[HTP-10]`, `[NAT-4]`).
pub fn is_service_error(layer: &Layer) -> bool {
    let detail = layer.text(FieldIndex::DETAIL).unwrap_or_default();
    let has_code = || layer.public.iter().any(|it| it.name.is(binding::SERVICE_ERROR_CODE));
    matches!(layer.step, Step::SERVE | Step::SEGMENT)
        && layer.refuses()
        && (detail.starts_with(binding::HTTP_SERVICE_ERROR) || has_code())
}

/// [CLM-3] Returns a field that the node has added to the response of an HTTP service, such as
/// `cmtp-upstream`. Any other kind of service could set such a field itself.
pub fn served_literal<'a>(links: &'a [Link], name: &str) -> Option<&'a str> {
    let mut dispatched = links.iter().skip_while(|link| link.http_subject().is_none());
    let serve = dispatched.find(|link| link.step() == Step::SERVE)?.layer()?;
    let mut fields = serve.private.iter().filter_map(Private::field);
    std::str::from_utf8(&fields.find(|field| field.name.as_str() == name)?.value).ok()
}

/// Returns the rest of `url` if it begins with `origin`, such as `http://127.0.0.1:8080`.
pub fn strip_origin<'a>(url: &'a str, origin: &str) -> Option<&'a str> {
    let (start, rest) = url.split_at_checked(origin.len())?;
    let is_whole = rest.is_empty() || rest.starts_with(['/', '?', '#']);
    (is_whole && start.eq_ignore_ascii_case(origin)).then_some(rest)
}

/// Returns the rest of `url` if it begins with one of the fields `http-base` of a serve layer.
pub fn strip_base<'a>(url: &'a str, serve: &Layer) -> Option<&'a str> {
    let mut bases = serve.fields().filter(|field| field.name.as_str() == binding::HTTP_BASE);
    bases.find_map(|base| strip_origin(url, std::str::from_utf8(&base.value).ok()?))
}

/// Returns whether `host`, without a port, is `localhost` or a loopback address.
pub fn is_loopback_host(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    address.map_or(host.eq_ignore_ascii_case("localhost"), |it| it.to_canonical().is_loopback())
}

//! The rules of a route to another party's API.

use cmtp_codec::Field;
use cmtp_server_core::access::issuers::Issuers;
use cmtp_server_core::upstream::external::is_internal;
use cmtp_spec::binding;
use hyper::header::{AUTHORIZATION, HeaderMap};

/// [HTP-47] Removes the caller's credentials that are not meant for the provider. `has_own` is whether the
/// route sends credentials.
pub(super) fn remove_credentials(headers: &mut HeaderMap, has_own: bool, issuers: &Issuers) {
    if has_own {
        headers.remove(AUTHORIZATION);
        // Login proxies set it, but it is also the credential of some providers.
        headers.remove("x-access-token");
    }
    let with_token = headers.iter().filter(|(name, value)| {
        !is_internal(name.as_str()) && issuers.has_token_in_header(value.as_bytes())
    });
    for name in with_token.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// [HTP-47] Removes the headers that describe the caller or the node.
pub(super) fn remove_identity(headers: &mut HeaderMap) {
    let names = headers.keys().filter(|name| is_internal(name.as_str()));
    for name in names.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
}

/// [HTP-47] Removes the provider's rules for its whole site, which a browser would apply to the node's.
pub(super) fn remove_site_rules(headers: &mut HeaderMap) {
    for name in [
        "clear-site-data",
        "nel",
        "report-to",
        "reporting-endpoints",
        "set-cookie",
        "strict-transport-security",
    ] {
        headers.remove(name);
    }
}

/// [HTP-48] Returns the field that names the provider in a serve layer.
pub(super) fn upstream_field(origin: &str) -> Option<Field> {
    Field::new(binding::UPSTREAM_FIELD, origin.to_owned()).ok()
}

//! The rules of a route to another party's API.

use cmtp_codec::http::{header_name, with_hyphens};
use cmtp_codec::{Field, Layer};
use cmtp_spec::{FieldIndex, binding};
use hyper::header::{AUTHORIZATION, COOKIE, HeaderMap};

use crate::access::issuers::Issuers;
use crate::refusal::Refusal;
use crate::upstream::fields::bad;

/// [HTP-47] Rejects a token in the part of a request that the provider would get and the journal would store.
pub(crate) fn check_no_token(origin: &Layer, issuers: &Issuers) -> Result<(), Refusal> {
    if has_token(origin, issuers, |name| !is_internal(name)) {
        return Err(bad("the provider would get your token; send it only in Authorization"));
    }
    Ok(())
}

/// Returns whether a request has a token in its URL, or in a stored header whose name passes `is_searched`.
pub(crate) fn has_token(origin: &Layer, issuers: &Issuers, is_searched: fn(&str) -> bool) -> bool {
    let is_wanted = |field: &&Field| match header_name(field) {
        Some(name) => is_searched(name),
        None => [binding::HTTP_PATH, binding::HTTP_QUERY].contains(&field.name.as_str()),
    };
    let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
    issuers.has_token_in(target.as_bytes())
        || origin.fields().filter(is_wanted).any(|field| issuers.has_token_in_header(&field.value))
}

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

/// Returns whether [`remove_identity`] removes a header.
pub(super) fn is_internal(name: &str) -> bool {
    let plain = with_hyphens(name);
    name == COOKIE || INTERNAL.iter().any(|it| plain.starts_with(it))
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

/// The starts of the names under which the node, or a proxy before it, describes a caller.
const INTERNAL: [&str; 41] = [
    "akamai-",
    "baggage",
    "cdn-loop",
    "cf-access-",
    "cf-connecting-",
    "cf-ip",
    "cf-pseudo-",
    "cf-ray",
    "cf-visitor",
    "cf-worker",
    "client-cert",
    "cloudfront-",
    "cmtp-",
    "fastly-",
    "gap-auth",
    "gap-signature",
    "tailscale-",
    "teleport-",
    "x-amzn-mtls-",
    "x-amzn-oidc-",
    "x-apigateway-api-userinfo",
    "x-arr-",
    "x-authentik-",
    "x-azure-",
    "x-consumer-custom-id",
    "x-consumer-groups",
    "x-consumer-username",
    "x-credential-identifier",
    "x-endpoint-api-userinfo",
    "x-envoy-",
    "x-forwarded-",
    "x-goog-authenticated-user-",
    "x-goog-iap-",
    "x-id-token",
    "x-jwt-assertion",
    "x-ms-client-principal",
    "x-ms-token-",
    "x-original-",
    "x-pomerium-",
    "x-userinfo",
    "x-vouch-",
];

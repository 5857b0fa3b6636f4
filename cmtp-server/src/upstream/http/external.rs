//! The rules of a route to another party's API.

use cmtp_codec::Field;
use cmtp_codec::http::with_hyphens;
use cmtp_spec::binding;
use hyper::header::{AUTHORIZATION, COOKIE, HeaderMap, HeaderName};

use crate::access::issuers::Issuers;
use crate::refusal::Refusal;
use crate::upstream::http::request::bad;

/// [HTP-47] Removes the caller's credentials that are not meant for the provider. `has_own` is whether the
/// route sends credentials.
///
/// Rejects a token in the part of the request that the proof has, which is `query` and each header unless it
/// `is_secret`.
pub(super) fn remove_credentials(
    headers: &mut HeaderMap,
    query: &str,
    has_own: bool,
    issuers: &Issuers,
    is_secret: impl Fn(&str) -> bool,
) -> Result<(), Refusal> {
    if has_own {
        headers.remove(AUTHORIZATION);
        // Login proxies set it, but it is also the credential of some providers.
        headers.remove("x-access-token");
    }
    if !issuers.has_bearers() {
        return Ok(());
    }
    let has_token = |text: &str| {
        let is_separator = |it: char| !it.is_ascii_alphanumeric() && !"-_.".contains(it);
        text.split(is_separator).any(|word| issuers.is_claimed_by(word))
    };
    let with_token = headers.iter().filter(|(name, value)| {
        !is_internal(name.as_str()) && has_token(&String::from_utf8_lossy(value.as_bytes()))
    });
    let names: Vec<HeaderName> = with_token.map(|(name, _)| name.clone()).collect();
    if has_token(query) || !names.iter().all(|name| is_secret(name.as_str())) {
        return Err(bad("the provider would get your token; send it only in Authorization"));
    }
    for name in names {
        headers.remove(name);
    }
    Ok(())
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
const INTERNAL: [&str; 40] = [
    "akamai-",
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

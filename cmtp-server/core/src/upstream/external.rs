//! The search for tokens in a request to another party's API, which the pipeline makes before it
//! journals the request.

use cmtp_codec::http::with_hyphens;
use cmtp_codec::{Field, Layer};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, binding};
use hyper::header::COOKIE;

use crate::access::issuers::Issuers;
use crate::upstream::fields::bad;
use crate::upstream::headers::api_header;

/// [HTP-47] Rejects a token in the part of a request that the provider would get and the journal would store.
pub fn check_no_token(origin: &Layer, issuers: &Issuers) -> Result<(), Refusal> {
    if has_token(origin, issuers, |name| !is_internal(name)) {
        return Err(bad("the provider would get your token; send it only in Authorization"));
    }
    Ok(())
}

/// Returns whether a request has a token in its URL, or in a stored header whose name passes `is_searched`.
pub(crate) fn has_token(origin: &Layer, issuers: &Issuers, is_searched: fn(&str) -> bool) -> bool {
    let is_wanted = |field: &&Field| match api_header(field) {
        Some(name) => is_searched(name),
        None => [binding::HTTP_PATH, binding::HTTP_QUERY].contains(&field.name.as_str()),
    };
    let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
    issuers.has_token_in(target.as_bytes())
        || origin.fields().filter(is_wanted).any(|field| issuers.has_token_in_header(&field.value))
}

/// Returns whether a header describes the caller or the node, so that the provider does not get it.
pub fn is_internal(name: &str) -> bool {
    let plain = with_hyphens(name);
    name == COOKIE || INTERNAL.iter().any(|it| plain.starts_with(it))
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

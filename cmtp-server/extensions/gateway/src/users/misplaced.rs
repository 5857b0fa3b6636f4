//! The search for credentials in places from which they would reach the journal or the service.

use std::sync::LazyLock;

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use cmtp_client_door::Problem;
use cmtp_codec::http::is_secret;
use cmtp_server_core::access::issuers::Issuers;
use cmtp_server_store::api_keys::ApiKey;
use cmtp_view::basic_credentials;
use memchr::memmem;
use percent_encoding::percent_decode;

use crate::users::credentials::unauthorized;

/// [DOR-11] Rejects a request that still has an API key whose hash `is_known`.
pub(super) fn check_no_key(
    request: &Request,
    is_known: impl Fn(&str) -> bool,
) -> Result<(), Problem> {
    static FINDER: LazyLock<memmem::Finder<'static>> =
        LazyLock::new(|| memmem::Finder::new(ApiKey::PREFIX));
    let mut hashed = 0;
    let mut has_key = |text: &[u8]| {
        if text.len() < ApiKey::LENGTH {
            return false;
        }
        let candidates =
            FINDER.find_iter(text).filter_map(|start| text.get(start..start + ApiKey::LENGTH));
        candidates.filter(|it| ApiKey::has_form(it)).any(|key| {
            // Hashing is costly, so a request with many counts as having one.
            hashed += 1;
            hashed > CANDIDATES_MAX || is_known(&ApiKey::hash(key))
        })
    };
    let target = request.uri().path_and_query().map_or("", |it| it.as_str());
    let target: std::borrow::Cow<'_, [u8]> = percent_decode(target.as_bytes()).into();
    let is_found = has_key(&target)
        || request.headers().iter().any(|(name, value)| {
            has_key(name.as_ref())
                || has_key(value.as_bytes())
                || basic_credentials(value).is_some_and(|it| has_key(&it))
        });
    if is_found { Err(unauthorized(MISPLACED_KEY)) } else { Ok(()) }
}

/// [DOR-18] Rejects a provider's token in a secret header of an anonymous request. The API might accept it
/// from a caller whom the node takes for anonymous.
///
/// Cookies are exempt, because an application that logs users in by itself keeps their tokens there.
pub(super) fn check_no_token(headers: &HeaderMap, issuers: &Issuers) -> Result<(), Problem> {
    let mut secrets =
        headers.iter().filter(|(name, _)| *name != header::COOKIE && is_secret(name.as_str(), &[]));
    let is_found = issuers.has_bearers()
        && secrets.any(|(_, value)| issuers.has_token_in_header(value.as_bytes()));
    if is_found {
        Err(unauthorized("send the token only as `Authorization: Bearer …`"))
    } else {
        Ok(())
    }
}

/// Maximum number of strings in a request that look like API keys.
const CANDIDATES_MAX: usize = 16;
const MISPLACED_KEY: &str = "send the API key only as `Authorization: Bearer …`, as `X-Api-Key: …` or as a password, and only to its own API. Without an inline proof, a header such as `Api-Key` works too";

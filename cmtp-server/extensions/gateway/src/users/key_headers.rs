//! The headers besides `authorization` in which clients send an API key or a token.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use cmtp_codec::http::with_hyphens;
use cmtp_server_store::api_keys::ApiKey;

use crate::users::headers::remove_values;

/// An extension of a request whose API key came in a header that [`take_provider_keys`] reads.
#[derive(Clone)]
pub(crate) struct KeyHeader(pub(crate) HeaderName);

/// [DOR-33] Returns whether a header carries an API key or a token, as `x-goog-api-key` does.
pub(super) fn is_key_header(name: &str) -> bool {
    let name = with_hyphens(name);
    ["api-key", "apikey", "-token"].iter().any(|end| name.ends_with(end)) && !is_csrf(&name)
}

pub(super) fn is_csrf(name: &str) -> bool {
    name.contains("csrf") || name.contains("xsrf")
}

/// [DOR-44] Removes the wanted API keys from the headers in which the SDKs of providers send a key.
pub(super) fn take_provider_keys(
    request: &mut Request,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Vec<Vec<u8>> {
    let found = provider_keys(request.headers()).filter(|(_, key)| is_wanted(key.as_bytes()));
    let mut keys = Vec::new();
    for (name, key) in Vec::from_iter(found.map(|(name, key)| (name.clone(), key.clone()))) {
        remove_values(request.headers_mut(), &name, |value| *value == key);
        request.extensions_mut().insert(KeyHeader(name));
        keys.push(key.as_bytes().to_vec());
    }
    keys
}

/// Returns the first values that have the form of an API key, each with the name of its header.
pub(super) fn provider_keys(
    headers: &HeaderMap,
) -> impl Iterator<Item = (&HeaderName, &HeaderValue)> {
    let is_key = |(name, value): &(&HeaderName, &HeaderValue)| {
        ApiKey::has_form(value.as_bytes()) && is_key_header(name.as_str())
    };
    headers.iter().filter(is_key).take(KEYS_MAX)
}

/// Each costs a hash. A known key beyond these counts as misplaced.
const KEYS_MAX: usize = 4;

//! The text that a record or a span has in place of a caller's own.

use cmtp_client_core::in_process::{ErrorWord, without_keys};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::binding;

/// Returns a path or a name without API keys and the secrets of proof links, and shortens a long one.
pub fn shown(text: &str) -> String {
    let mut text = without_keys(text);
    text.truncate(text.floor_char_boundary(TEXT_MAX));
    text.shrink_to(TEXT_MAX);
    text
}

/// Returns the word for an error in place of an upstream's response, unless it is a service's own.
pub(crate) fn word_of(refusal: &Refusal) -> Option<ErrorWord> {
    let is_of_service = refusal.detail.starts_with(binding::HTTP_SERVICE_ERROR)
        || refusal.service_response.as_ref().is_some_and(|it| it.public_code.is_some());
    (!is_of_service).then(|| ErrorWord::of_upstream(refusal.status))
}

/// Returns the name of an HTTP request's span, and its `http.request.method`. A caller can invent any number
/// of methods, so OpenTelemetry's conventions have one value for the unknown ones.
pub(super) fn method_names(method: &str) -> (&'static str, &'static str) {
    match METHODS.into_iter().find(|known| *known == method) {
        Some(known) => (known, known),
        None => ("HTTP", "_OTHER"),
    }
}

const METHODS: [&str; 10] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"];
/// Maximum bytes of a path or a name.
const TEXT_MAX: usize = 1024;

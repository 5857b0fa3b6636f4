//! The header `traceparent` of a request to a service.

use cmtp_client_core::in_process::TraceParent;
use hyper::header::{HeaderMap, HeaderValue};
use memchr::memmem;

use crate::telemetry::ClientSpan;

/// [HTP-20] Makes `span` the parent of the service's own spans, unless that could break the caller's signature.
pub fn name_span(headers: &mut HeaderMap, query: &str, span: &ClientSpan) {
    if let Some(context) = span.context()
        && !may_be_signed(headers, query)
        && let Ok(value) = HeaderValue::try_from(context.to_string())
    {
        let sent = headers.insert(TraceParent::HEADER, value);
        // W3C Trace Context: the state belongs to the caller's trace, and not to a new one.
        if sent.and_then(|it| TraceParent::parse(it.to_str().ok()?)).is_none() {
            headers.remove("tracestate");
        }
    }
}

/// AWS Signature Version 4 and the drafts before RFC 9421 list the signed headers in other places.
fn may_be_signed(headers: &HeaderMap, query: &str) -> bool {
    let lists_it = |value: &HeaderValue| {
        memmem::find(value.as_bytes(), TraceParent::HEADER.as_bytes()).is_some()
    };
    headers.contains_key("signature-input")
        || query.contains(TraceParent::HEADER)
        || ["authorization", "signature"]
            .into_iter()
            .flat_map(|it| headers.get_all(it))
            .any(lists_it)
}

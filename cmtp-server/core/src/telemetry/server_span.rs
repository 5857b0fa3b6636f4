//! The span of a request, with the attributes of OpenTelemetry's conventions for HTTP.

use cmtp_client_core::in_process::{ErrorWord, TraceParent};
use cmtp_codec::http::grpc::Code;

use crate::telemetry::record::{Facts, Subject};
use crate::telemetry::spans::Span;
use crate::telemetry::words::method_names;

pub(super) fn start(subject: &Subject, parent: Option<TraceParent>) -> Option<Span> {
    match subject {
        Subject::Http { method, .. } => Span::server(method_names(method).0, parent),
        Subject::InvalidHttp => None,
        Subject::Target(_) => Span::server("CMTP", parent),
    }
}

/// Ends a span. It names no user and no client's address, because erasure does not reach a collector.
pub(super) fn end(mut span: Span, facts: &Facts) {
    if !span.is_sampled() {
        return;
    }
    match &facts.subject {
        Subject::Http { method, path, is_https, .. } => {
            span.set_text("http.request.method", method_names(method).1);
            span.set_text("url.scheme", if *is_https { "https" } else { "http" });
            span.set_text("url.path", path);
            span.set_number("http.response.status_code", facts.status.into());
            if let Some(bytes) = facts.request_size() {
                span.set_number("http.request.body.size", bytes);
            }
            if let Some(bytes) = facts.response_size() {
                span.set_number("http.response.body.size", bytes);
            }
        }
        Subject::Target(target) => {
            span.set_text("cmtp.target", target);
            span.set_number("cmtp.status", facts.status.into());
        }
        Subject::InvalidHttp => {}
    }
    if let Some(id) = facts.message_id() {
        span.set_text("cmtp.message.id", &id.to_string());
    }
    if let Some(api) = &facts.api {
        span.set_text("cmtp.api", api);
    }
    if let Some(entry) = facts.entry {
        span.set_number("cmtp.entry", entry.0);
    }
    let error = facts.error.or(facts.cut);
    if let Some(error) = error {
        span.set_text("cmtp.error", error.as_str());
    }
    if let Some(code) = facts.grpc_status {
        span.set_text("rpc.status_code", &Code(code.into()).to_string());
        // The conventions have deprecated this name, but dashboards use it.
        span.set_number("rpc.grpc.status_code", code.into());
    }
    // By the conventions, a server's span does not fail for the fault of its client.
    if facts.status >= 500 || error == Some(ErrorWord::Incomplete) {
        match error {
            Some(error) => span.fail(error.as_str()),
            None => span.fail(&facts.status.to_string()),
        }
    } else if let Some(code) = facts.grpc_status.filter(|it| GRPC_SERVER_ERRORS.contains(it)) {
        span.fail(&code.to_string());
    }
}

/// `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` and `DATA_LOSS`.
const GRPC_SERVER_ERRORS: [u8; 6] = [2, 4, 12, 13, 14, 15];

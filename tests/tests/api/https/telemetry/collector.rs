//! A receiver of OTLP over HTTP.

use cmtp_tests::witness::until;
use data_encoding::HEXLOWER;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use prost::Message as _;
use serde_json::Value;

use crate::api::message::Message;
use crate::api::upstream::Upstream;

pub(crate) struct Collector {
    pub(crate) server: Upstream,
    /// The requests that have been decoded.
    pub(crate) requests: Vec<Message>,
    spans: Vec<Span>,
}

/// A span, with its IDs in hex.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) resource: Value,
    pub(crate) name: String,
    pub(crate) kind: SpanKind,
    pub(crate) trace: String,
    pub(crate) id: String,
    /// Empty for the root of a trace.
    pub(crate) parent: String,
    pub(crate) has_failed: bool,
    pub(crate) attributes: Value,
}

impl Collector {
    pub(crate) fn start() -> Self {
        Self::of(Upstream::start())
    }

    pub(crate) const fn of(server: Upstream) -> Self {
        Self { server, requests: Vec::new(), spans: Vec::new() }
    }

    /// Returns the variables that make a program send its spans here promptly, and then `more`.
    pub(crate) fn variables(&self, more: &[&str]) -> Vec<String> {
        let endpoint = format!("OTEL_EXPORTER_OTLP_ENDPOINT={}", self.server.url());
        let own = [endpoint.as_str(), "OTEL_BSP_SCHEDULE_DELAY=50"];
        own.iter().chain(more).map(|&it| it.to_owned()).collect()
    }

    /// Returns the spans so far.
    pub(crate) fn spans(&mut self) -> &[Span] {
        for request in self.server.take() {
            assert_eq!(request.header("content-type"), "application/x-protobuf");
            self.spans.extend(decode(&request.body));
            self.requests.push(request);
        }
        &self.spans
    }

    /// Waits for a span.
    #[track_caller]
    pub(crate) fn find(&mut self, is_wanted: impl Fn(&Span) -> bool) -> Span {
        until("the collector has the span", || {
            self.spans().iter().find(|it| is_wanted(it)).cloned()
        })
    }

    /// Waits for the server span whose attribute `name` has `value`.
    #[track_caller]
    pub(crate) fn server_span(&mut self, name: &str, value: &str) -> Span {
        self.find(|it| it.kind == SpanKind::Server && it.attributes[name] == value)
    }

    /// Waits for the client span below `server`.
    #[track_caller]
    pub(crate) fn client_span(&mut self, server: &Span) -> Span {
        let client = self.find(|it| it.parent == server.id);
        assert_eq!((client.kind, &client.trace), (SpanKind::Client, &server.trace));
        client
    }

    /// Returns whether `text` is anywhere in the spans so far.
    pub(crate) fn has(&mut self, text: &str) -> bool {
        self.spans();
        self.requests.iter().any(|it| String::from_utf8_lossy(&it.body).contains(text))
    }
}

fn decode(body: &[u8]) -> Vec<Span> {
    let mut spans = Vec::new();
    for group in ExportTraceServiceRequest::decode(body).unwrap().resource_spans {
        let resource = to_json(group.resource.unwrap().attributes);
        for span in group.scope_spans.into_iter().flat_map(|it| it.spans) {
            let status = span.status.clone().unwrap_or_default();
            assert!(status.message.is_empty() && span.events.is_empty(), "{span:?}");
            spans.push(Span {
                resource: resource.clone(),
                kind: span.kind(),
                name: span.name,
                trace: HEXLOWER.encode(&span.trace_id),
                id: HEXLOWER.encode(&span.span_id),
                parent: HEXLOWER.encode(&span.parent_span_id),
                has_failed: status.code() == StatusCode::Error,
                attributes: to_json(span.attributes),
            });
        }
    }
    spans
}

fn to_json(attributes: Vec<KeyValue>) -> Value {
    let member = |KeyValue { key, value, .. }| match value.and_then(|it| it.value) {
        Some(any_value::Value::StringValue(text)) => (key, Value::from(text)),
        Some(any_value::Value::IntValue(number)) => (key, Value::from(number)),
        other => panic!("{key} is {other:?}"),
    };
    Value::Object(attributes.into_iter().map(member).collect())
}

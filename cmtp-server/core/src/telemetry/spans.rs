//! Spans, with the OpenTelemetry SDK. It samples them, and sends them from a bounded queue on its own thread.

mod exporter;

use std::sync::OnceLock;
use std::time::Duration;

use cmtp_base::pem::ReadFile;
use cmtp_client_core::in_process::TraceParent;
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanContext, SpanKind, Status, TraceContextExt, TraceState,
    TracerProvider,
};
use opentelemetry::{Context, InstrumentationScope, Key, KeyValue, TraceFlags, Value};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::{EnvResourceDetector, ResourceDetector};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};

use crate::telemetry::spans::exporter::Exporter;
use crate::telemetry::variables::{endpoint, variable};

/// The export of this process's spans.
#[derive(Debug)]
pub struct Spans(Option<SdkTracerProvider>);

/// A span, which ends when it is dropped.
pub(super) struct Span(opentelemetry_sdk::trace::Span);

impl Spans {
    /// Starts to send spans if the environment names a collector. `program` is the default name of the
    /// service, and `read` reads the collector's certificate. Call it once.
    ///
    /// An invalid setting gets only a warning, because a platform may set these variables for all of its programs.
    pub fn start(program: &'static str, read: ReadFile) -> Self {
        let Some(url) = endpoint() else { return Self(None) };
        let exporter = match Exporter::new(&url, read) {
            Ok(exporter) => exporter,
            Err(error) => {
                tracing::warn!("no spans are sent: {error}");
                return Self(None);
            }
        };
        let provider = SdkTracerProvider::builder()
            .with_resource(resource(program))
            .with_batch_exporter(exporter)
            .build();
        let scope = InstrumentationScope::builder("cmtpd").with_version(env!("CARGO_PKG_VERSION"));
        TRACER.get_or_init(|| provider.tracer_with_scope(scope.build()));
        Self(Some(provider))
    }

    /// Sends the queued spans, and waits at most three seconds for the collector.
    pub fn stop(self) {
        if let Some(provider) = self.0 {
            let _sdk_has_logged = provider.shutdown_with_timeout(STOP_TIMEOUT);
        }
    }
}

impl Span {
    pub(super) fn is_on() -> bool {
        TRACER.get().is_some()
    }

    /// Starts the span of a request, below the caller's `parent`.
    pub(super) fn server(name: &'static str, parent: Option<TraceParent>) -> Option<Self> {
        Self::start(SpanKind::Server, name, parent)
    }

    /// Starts the span of a call to an upstream, below the server span `parent`.
    pub(super) fn client(name: &'static str, parent: TraceParent) -> Option<Self> {
        Self::start(SpanKind::Client, name, Some(parent))
    }

    fn start(kind: SpanKind, name: &'static str, parent: Option<TraceParent>) -> Option<Self> {
        let tracer = TRACER.get()?;
        let context = match parent {
            // A collector would get `tracestate`, which may hold any text.
            Some(parent) => Context::new().with_remote_span_context(SpanContext::new(
                parent.trace_id.into(),
                parent.span_id.into(),
                TraceFlags::new(parent.flags & KNOWN_FLAGS),
                kind == SpanKind::Server,
                TraceState::NONE,
            )),
            None => Context::new(),
        };
        Some(Self(
            SpanBuilder::from_name(name).with_kind(kind).start_with_context(tracer, &context),
        ))
    }

    /// Returns the span's place in its trace, even if it is not sampled. After a stop it has none.
    pub(super) fn context(&self) -> Option<TraceParent> {
        let context = self.0.span_context();
        context.is_valid().then(|| TraceParent {
            trace_id: u128::from_be_bytes(context.trace_id().to_bytes()),
            span_id: u64::from_be_bytes(context.span_id().to_bytes()),
            flags: context.trace_flags().to_u8(),
        })
    }

    pub(super) fn is_sampled(&self) -> bool {
        self.0.is_recording()
    }

    pub(super) fn set_text(&mut self, key: &'static str, value: &str) {
        self.0.set_attribute(KeyValue::new(key, value.to_owned()));
    }

    pub(super) fn set_number(&mut self, key: &'static str, value: u64) {
        self.0.set_attribute(KeyValue::new(key, i64::try_from(value).unwrap_or(i64::MAX)));
    }

    /// Marks the span as failed. `kind` is a fixed word or a status.
    pub(super) fn fail(&mut self, kind: &str) {
        self.set_text("error.type", kind);
        self.0.set_status(Status::error(""));
    }
}

fn resource(program: &'static str) -> Resource {
    // The SDK would prefer the name in OTEL_RESOURCE_ATTRIBUTES, against the specification.
    let listed = || EnvResourceDetector::new().detect().get(&Key::new("service.name"));
    let name = variable("OTEL_SERVICE_NAME").map(Value::from).or_else(listed);
    Resource::builder().with_service_name(name.unwrap_or_else(|| program.into())).build()
}

static TRACER: OnceLock<SdkTracer> = OnceLock::new();
/// `sampled` and `random-trace-id`. W3C Trace Context forbids passing on any other.
const KNOWN_FLAGS: u8 = 0b11;
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

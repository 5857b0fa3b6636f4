//! The interface of `spans.rs` for a build without the feature `otel`. It makes no spans.

use cmtp_base::pem::ReadFile;
use cmtp_client_core::in_process::TraceParent;

use crate::telemetry::variables::endpoint;

/// The export of this process's spans.
#[derive(Debug)]
pub struct Spans;

/// A span, which this build never starts.
pub(super) struct Span;

impl Spans {
    /// Warns if the environment names a collector.
    pub fn start(_program: &'static str, _read: ReadFile) -> Self {
        if endpoint().is_some() {
            tracing::warn!(
                "an OTLP endpoint is set, but this build sends no spans; install cmtpd with --features full, or set OTEL_SDK_DISABLED=true"
            );
        }
        Self
    }

    /// Does nothing.
    pub fn stop(self) {}
}

impl Span {
    pub(super) const fn is_on() -> bool {
        false
    }

    pub(super) fn server(_name: &'static str, _parent: Option<TraceParent>) -> Option<Self> {
        Self::is_on().then_some(Self)
    }

    pub(super) fn client(_name: &'static str, _parent: TraceParent) -> Option<Self> {
        Self::is_on().then_some(Self)
    }

    pub(super) const fn context(&self) -> Option<TraceParent> {
        None
    }

    pub(super) const fn is_sampled(&self) -> bool {
        false
    }

    pub(super) const fn set_text(&mut self, _key: &'static str, _value: &str) {}

    pub(super) const fn set_number(&mut self, _key: &'static str, _value: u64) {}

    pub(super) const fn fail(&mut self, _kind: &str) {}
}

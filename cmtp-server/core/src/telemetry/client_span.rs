//! The span of a call to an upstream: an HTTP service, a NATS service or a peer.

use std::time::{Duration, Instant};

use cmtp_client_core::in_process::{ErrorWord, TraceParent};
use cmtp_codec::Layer;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status};
use hyper::Uri;
use uuid::Uuid;

use crate::telemetry::spans::Span;
use crate::telemetry::words::{method_names, shown, word_of};

/// The span of a call to an upstream, or nothing if spans are off. It has failed if it is dropped before its end.
pub struct ClientSpan(Option<Box<Open>>);

struct Open {
    span: Span,
    /// The time at which the pipeline drops the call.
    deadline: Option<Instant>,
    has_ended: bool,
}

impl ClientSpan {
    /// Starts the span for the request `origin`, if that has the server span `parent`.
    pub(crate) fn start(
        parent: Option<TraceParent>,
        name: &'static str,
        origin: &Layer,
        time_left: Option<Duration>,
    ) -> Self {
        let Some(span) = parent.and_then(|it| Span::client(name, it)) else { return Self(None) };
        let deadline = time_left.and_then(|it| Instant::now().checked_add(it));
        let mut this = Self(Some(Box::new(Open { span, deadline, has_ended: false })));
        if let Some(span) = this.sampled()
            && let Some(id) = origin.fixed::<16>(FieldIndex::MESSAGE_ID)
        {
            span.set_text("cmtp.message.id", &Uuid::from_bytes(id).to_string());
        }
        this
    }

    /// Like `Self::start`, for an HTTP request.
    pub fn start_http(
        parent: Option<TraceParent>,
        method: &str,
        origin: &Layer,
        time_left: Duration,
    ) -> Self {
        if parent.is_none() {
            return Self(None);
        }
        let (name, method) = method_names(method);
        let mut this = Self::start(parent, name, origin, Some(time_left));
        if let Some(span) = this.sampled() {
            span.set_text("http.request.method", method);
        }
        this
    }

    /// Returns the `traceparent` that names this span.
    pub(crate) fn context(&self) -> Option<TraceParent> {
        self.0.as_ref()?.span.context()
    }

    /// Notes an HTTP response. `server` is the scheme and the authority of the upstream that has sent it.
    pub fn set_response(&mut self, server: &str, path: &str, status: u16) {
        let Some(span) = self.sampled() else { return };
        span.set_number("http.response.status_code", status.into());
        span.set_text("url.full", &format!("{server}{}", shown(path)));
        let Ok(server) = server.parse::<Uri>() else { return };
        let default_port = if server.scheme_str() == Some("https") { 443 } else { 80 };
        span.set_text("server.address", server.host().unwrap_or_default().trim_matches(['[', ']']));
        span.set_number("server.port", server.port_u16().unwrap_or(default_port).into());
    }

    /// Ends the span with the call's error, if it has one.
    pub fn end(self, refusal: Option<&Refusal>) {
        match refusal {
            Some(refusal) => self.end_with(refusal.status, word_of(refusal)),
            None => self.end_with(Status::OK, None),
        }
    }

    /// Ends the span. `error` is set if the node has made the status.
    pub(crate) fn end_with(self, status: Status, error: Option<ErrorWord>) {
        let Some(mut open) = self.0 else { return };
        open.has_ended = true;
        match error {
            Some(error) => open.span.fail(error.as_str()),
            None if status >= Status::BAD_REQUEST => open.span.fail(&status.0.to_string()),
            None => {}
        }
    }

    fn sampled(&mut self) -> Option<&mut Span> {
        self.0.as_mut().map(|open| &mut open.span).filter(|span| span.is_sampled())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.has_ended {
            let is_late = self.deadline.is_some_and(|it| Instant::now() >= it);
            let error = if is_late { ErrorWord::UpstreamTimeout } else { ErrorWord::Incomplete };
            self.span.fail(error.as_str());
        }
    }
}

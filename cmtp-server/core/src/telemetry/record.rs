//! The access record: the facts about one call, which are written once its response has ended.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use cmtp_client_core::in_process::{ErrorWord, JournalIndex, SentId, TraceParent};
use cmtp_codec::PublicKey;
use cmtp_server_store::clock;
use tracing::Level;
use uuid::Uuid;

use crate::config::Withheld;
use crate::telemetry::server_span;
use crate::telemetry::spans::Span;

/// The record of one call, or nothing if the access log and spans are off. It is written on drop.
#[derive(Default)]
pub struct AccessRecord(Option<Box<Facts>>);

/// The content of a record. Any text from a caller has passed [`shown`](super::shown).
pub struct Facts {
    pub(crate) started: Instant,
    /// Whether the access log gets a line. An inner call has only a span.
    pub(crate) has_line: bool,
    from: IpAddr,
    /// Whether the request has come through a tunnel.
    pub(crate) is_tunnel: bool,
    pub subject: Subject,
    traceparent: Option<TraceParent>,
    span: Option<Span>,
    withheld: Withheld,
    pub id: Option<Uuid>,
    /// The id of a request that gets no response.
    pub sent: SentId,
    /// The key of a caller over QUIC.
    pub(crate) caller: Option<PublicKey>,
    pub(crate) user: Option<String>,
    /// The ID of the API key.
    key: Option<String>,
    pub(crate) api: Option<String>,
    pub status: u16,
    /// The result of a gRPC call, whose `status` is 200 even if it fails or is cut.
    pub grpc_status: Option<u8>,
    /// The bytes of the request's body so far. An upload may continue beside the response.
    pub request_bytes: Option<Arc<AtomicU64>>,
    /// The bytes of the response's body.
    pub bytes: Option<u64>,
    /// Whether the response is an inline proof, which repeats the request's query and headers.
    pub is_inline_proof: bool,
    pub entry: Option<JournalIndex>,
    /// The error of the node or the door, in place of a service's response.
    pub error: Option<ErrorWord>,
    /// The reason that the response has ended early.
    pub cut: Option<ErrorWord>,
}

/// The thing that a request asks for.
pub enum Subject {
    Http {
        method: String,
        host: Option<String>,
        path: String,
        is_https: bool,
    },
    /// Bytes that are not an HTTP request. They get no span.
    InvalidHttp,
    /// The target of a request over QUIC.
    Target(String),
}

impl AccessRecord {
    /// Returns whether calls need records.
    pub fn is_on() -> bool {
        is_logged() || Span::is_on()
    }

    pub fn facts(&mut self) -> Option<&mut Facts> {
        self.0.as_deref_mut()
    }

    pub fn into_facts(self) -> Option<Box<Facts>> {
        self.0
    }

    /// Returns the call's server span, if spans are on.
    pub fn span(&self) -> Option<TraceParent> {
        self.0.as_ref()?.span()
    }

    pub fn set_user(&mut self, user: &str, key: Option<&str>) {
        if let Some(facts) = self.facts() {
            facts.user = Some(user.to_owned());
            facts.key = key.map(str::to_owned);
        }
    }

    pub fn set_api(&mut self, api: &str) {
        if let Some(facts) = self.facts() {
            facts.api = Some(api.to_owned());
        }
    }

    /// Leaves out each size that would reveal the length of a withheld value. A later call can only withhold more.
    pub fn withhold(&mut self, withheld: Withheld) {
        if let Some(facts) = self.facts() {
            facts.withheld = facts.withheld | withheld;
        }
    }
}

impl Facts {
    /// Starts a record and its span. Until it has a status, it says that the client has left.
    pub fn start(from: IpAddr, subject: Subject, traceparent: Option<TraceParent>) -> Self {
        Self {
            started: Instant::now(),
            has_line: true,
            from,
            is_tunnel: false,
            span: server_span::start(&subject, traceparent),
            subject,
            traceparent,
            withheld: Withheld::default(),
            id: None,
            sent: SentId::default(),
            caller: None,
            user: None,
            key: None,
            api: None,
            status: Self::CLIENT_LEFT,
            grpc_status: None,
            request_bytes: None,
            bytes: None,
            is_inline_proof: false,
            entry: None,
            error: Some(ErrorWord::ClientLeft),
            cut: None,
        }
    }

    /// Writes a line to the access log, with `event` as its message.
    pub fn log(&self, event: &str) {
        if !self.has_line || !is_logged() {
            return;
        }
        let (method, host, path, target) = match &self.subject {
            Subject::Http { method, host, path, .. } => {
                (Some(method.as_str()), host.as_deref(), Some(path.as_str()), None)
            }
            Subject::InvalidHttp => (Some(""), None, Some(""), None),
            Subject::Target(target) => (None, None, None, Some(target.as_str())),
        };
        let trace_id = self.span().or(self.traceparent).map(|it| format!("{:032x}", it.trace_id));
        tracing::info!(
            target: "access",
            id = self.message_id().map(tracing::field::display),
            caller = self.caller.map(tracing::field::display),
            user = self.user.as_deref(),
            from = %self.from,
            method,
            host,
            path,
            target,
            status = self.status,
            bytes = self.response_size(),
            micros = clock::micros(self.started.elapsed()),
            key = self.key.as_deref(),
            cut = self.cut.map(ErrorWord::as_str),
            api = self.api.as_deref(),
            request_bytes = self.request_size(),
            traceparent = self.traceparent.map(|it| it.to_string()),
            trace_id,
            grpc_status = self.grpc_status,
            entry = self.entry.map(|it| it.0),
            error = self.error.or(self.cut).map(ErrorWord::as_str),
            transport = self.is_tunnel.then_some("tunnel"),
            "{event}"
        );
    }

    fn span(&self) -> Option<TraceParent> {
        self.span.as_ref()?.context()
    }

    pub(super) fn message_id(&self) -> Option<Uuid> {
        self.id.or_else(|| self.sent.0.get().copied())
    }

    /// A request with an error gets no size either. A shared door does not know the withheld paths, and
    /// learns only that the node rejects a call.
    pub(super) fn request_size(&self) -> Option<u64> {
        let is_shown = !self.withheld.request && self.error.is_none();
        if is_shown { Some(self.request_bytes.as_ref()?.load(Ordering::Relaxed)) } else { None }
    }

    pub(super) fn response_size(&self) -> Option<u64> {
        let is_withheld = self.withheld.has_response(self.status)
            || self.withheld.request && self.is_inline_proof;
        if is_withheld { None } else { self.bytes }
    }

    /// The status that nginx logs for a client that has left without a response.
    pub const CLIENT_LEFT: u16 = 499;
}

impl From<Facts> for AccessRecord {
    fn from(facts: Facts) -> Self {
        Self(Some(Box::new(facts)))
    }
}

impl Drop for Facts {
    fn drop(&mut self) {
        self.log("answered");
        if let Some(span) = self.span.take() {
            server_span::end(span, self);
        }
    }
}

/// The lines have the level `INFO`, but a filter must ask for `DEBUG` to get them. They hold personal data,
/// which a program that embeds the node does not expect in its ordinary log.
fn is_logged() -> bool {
    tracing::enabled!(target: "access", Level::DEBUG)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn no_size_reveals_the_length_of_a_withheld_value() {
        let nothing = Withheld::default();
        let request = Withheld::sides(true, false);
        let response = Withheld::sides(false, true);
        let rejected = Some(ErrorWord::BadRequest);
        for (withheld, status, error, is_inline_proof, expected) in [
            (nothing, 200, None, true, [Some(3), Some(5)]),
            (nothing, 422, None, false, [Some(3), Some(5)]),
            (nothing, 400, rejected, false, [None, Some(5)]),
            (request, 200, None, false, [None, Some(5)]),
            (request, 200, None, true, [None, None]),
            (request, 422, None, false, [None, None]),
            (response, 200, None, false, [Some(3), None]),
        ] {
            let mut facts = Facts::start(Ipv4Addr::LOCALHOST.into(), Subject::InvalidHttp, None);
            facts.request_bytes = Some(Arc::new(AtomicU64::new(3)));
            facts.bytes = Some(5);
            facts.status = status;
            facts.error = error;
            facts.is_inline_proof = is_inline_proof;
            let mut record = AccessRecord::from(facts);
            record.withhold(withheld);
            record.withhold(nothing);
            let facts = record.into_facts().unwrap();
            let sizes = [facts.request_size(), facts.response_size()];
            assert_eq!(sizes, expected, "{withheld:?} {status} {is_inline_proof}");
        }
    }
}

//! The access record of a request over QUIC, or of an inner call. The HTTPS listener makes its own.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use cmtp_client_core::in_process::{ErrorWord, TraceParent};
use cmtp_codec::http::ApiName;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{FieldIndex, Status, binding};
use uuid::Uuid;

use crate::pipeline::admit::Admission;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::withhold;
use crate::service::Reply;
use crate::telemetry::{AccessRecord, Facts, Subject, shown, word_of};
use crate::transport::Transport;

/// Starts the record of a request whose signature has been checked.
pub(super) fn start(exchange: &mut Exchange<'_, '_>) {
    let child = exchange.credentials.child.as_ref();
    if exchange.credentials.is_in_node && child.is_none() || !AccessRecord::is_on() {
        return;
    }
    let origin = exchange.response.origin;
    let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
    // Arguments may be secret. Only an invalid target has any.
    let subject = Subject::Target(shown(target.split_once(":[").map_or(target, |it| it.0)));
    let traceparent =
        origin.literal(TraceParent::HEADER).or_else(|| origin.text(FieldIndex::TRACE_PARENT));
    let from = exchange.credentials.address.to_canonical();
    // A service that records spans of its own names one of them.
    let traceparent = traceparent.and_then(TraceParent::parse).or_else(|| child?.parents_span());
    let mut facts = Facts::start(from, subject, traceparent);
    facts.has_line = child.is_none();
    facts.started = exchange.started;
    facts.is_tunnel = exchange.credentials.transport == Some(Transport::Tunnel);
    facts.id = Some(Uuid::from_bytes(exchange.response.message_id()));
    let bytes = origin.data().map_or(0, Bytes::len) as u64;
    facts.request_bytes = exchange.input.is_none().then(|| Arc::new(AtomicU64::new(bytes)));
    exchange.record = facts.into();
}

/// Returns the request's server span, if spans are on.
pub(super) fn span(exchange: &Exchange<'_, '_>) -> Option<TraceParent> {
    exchange.record.span().or_else(|| exchange.response.outlet.in_node()?.sender.span)
}

/// Notes the reply of a service. `is_upstream` is whether that is outside the node.
pub(super) fn set_reply(
    record: &mut AccessRecord,
    reply: &Result<Reply, Refusal>,
    is_upstream: bool,
) {
    let Some(facts) = record.facts() else { return };
    match reply {
        Ok(reply) => facts.bytes = reply.segments.is_none().then(|| reply.size() as u64),
        Err(refusal) if is_upstream => {
            facts.status = refusal.status.0;
            facts.error = word_of(refusal);
        }
        Err(_) => {}
    }
}

/// Writes the record. A recorded response to a peer has no `admission`.
pub(super) fn finish(
    exchange: &mut Exchange<'_, '_>,
    admission: Option<&Admission>,
    fault: Option<&Fault>,
) {
    let origin = exchange.response.origin;
    // A request without a token ends with an error, and so gets no sizes anyway.
    if exchange.record.facts().is_some() && admission.is_none_or(|it| it.token_accepted) {
        let is_served = exchange.credentials.peer.is_some();
        exchange.record.withhold(withhold::of_request(exchange.live, origin, is_served));
    }
    let Some(mut facts) = mem::take(&mut exchange.record).into_facts() else { return };
    if let Some(admission) = admission {
        // Without a token the actor is only a claim, so the address alone identifies the caller.
        facts.caller = admission.token_accepted.then_some(origin.actor);
        facts.user = admission.user(origin);
    }
    // The target of a forwarded request begins with its peer.
    let is_for_api =
        origin.literal(binding::HTTP_PATH).is_some() && ForwardedTarget::of(origin).is_none();
    facts.api = if is_for_api { ApiName::in_origin(origin).map(shown) } else { None };
    facts.entry = exchange.response.entry;
    let status = exchange.response.status();
    // The journal may have failed after the reply, and then has replaced its status.
    if facts.status != status.0 {
        facts.status = status.0;
        facts.error = (status >= Status::BAD_REQUEST).then(|| ErrorWord::of_status(status));
    }
    facts.cut = fault.map(|fault| match fault {
        Fault::Gone => ErrorWord::ClientLeft,
        _ => ErrorWord::Incomplete,
    });
    if facts.error.is_some() || facts.cut.is_some() {
        facts.bytes = None;
    }
}

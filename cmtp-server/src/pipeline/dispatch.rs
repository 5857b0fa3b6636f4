//! Dispatches a request to its service and forwards the reply.
//!
//! See `cmtp-spec/spec/07-processes.md` and `11-nats.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::{DecodeErrorKind, Fqmn};
use cmtp_spec::{
    BusAuth, EntryFlags, EntryType, FieldIndex, JournalMode, Opcode, Status, Step, binding,
};
use tokio::time::Instant;

use crate::clock::in_time;
use crate::pipeline::admit;
use crate::pipeline::admitted::Admitted;
use crate::pipeline::assemble::ContractInvocation;
use crate::pipeline::directory::{is_named_state_key, with_suggestion};
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::outlet::Outlet;
use crate::pipeline::resolve::Targets;
use crate::pipeline::stream::{Stream, StreamedWrite, is_open_ended};
use crate::refusal::{Refusal, deadline_exceeded, mark_dispatched};
use crate::services::assembly::Invocation;
use crate::services::events::implied::Implied;
use crate::services::handler::Handler;
use crate::services::routes::Route;
use crate::services::service::{Call, Reply};
use crate::storage::writes::Claimed;

impl<'a> Exchange<'a, '_> {
    /// Calls the service of `route` and responds with its reply.
    pub(super) async fn serve(
        &mut self,
        targets: Targets<'_>,
        route: &Route,
        mut claimed: Option<Claimed>,
    ) -> Result<(), Fault> {
        let admitted = targets.admitted;
        if let Handler::Http(http) = &route.service {
            return Box::pin(self.proxy(targets, route, http, claimed)).await;
        }
        let target = targets.last();
        let subject = match route.subject(target, self.response.origin) {
            Ok(subject) => subject.unwrap_or_default(),
            Err(refusal) => return self.reject_undispatched(admitted, refusal).await,
        };
        let now = self.response.now();
        // [NAT-6] A deadline is the earlier of the route's time and the origin's `not-after`.
        let time_left = match admit::time_left(self.response.origin, now) {
            Ok(left) => route.timeout.min(left),
            Err(refusal) => return self.reject_undispatched(admitted, refusal).await,
        };
        let is_dispatched = route.service.bus_auth() != BusAuth::LOCAL;
        if is_dispatched {
            self.response.append_dispatch(&subject, now, time_left, route.service.bus_auth())?;
        }
        let dispatched = route.service.is_layered().then(|| Box::new(self.response.dispatched()));
        if is_dispatched {
            self.record_intent(claimed.as_mut()).await?;
        }
        let call =
            Call { dispatched: dispatched.as_deref(), ..self.call(targets, &subject, time_left) };
        if route.service.only_waits(&call)
            && let Err(refusal) = self.response.outlet.start_waiting(self.share)
        {
            self.response.reject(self.response.work, &refusal)?;
            return self.response.finish_read().await;
        }
        let implied = match implied_target(admitted, &route.service, &call) {
            Ok(implied) => implied,
            Err(refusal) => {
                return Box::pin(self.forward_reply(targets, route, claimed, Err(refusal))).await;
            }
        };
        let targets = Targets { implied: implied.as_ref(), ..targets };
        if target.is_write()
            && let Some(command) = route.service.command(&call, &self.live.names)
            && let Some(claimed) = claimed.take()
        {
            let caller_rights = self.caller_rights(targets);
            return Box::pin(self.write_in_order(
                admitted,
                caller_rights,
                command,
                claimed,
                time_left,
            ))
            .await;
        }
        if let Handler::Assembly(assembly) = &route.service {
            let request = Invocation::read(&call, self.caller_rights(targets), now).map(Arc::new);
            let invocation = ContractInvocation { assembly, request, time_left };
            return Box::pin(self.assemble(targets, route, claimed, invocation)).await;
        }
        let caller_rights =
            route.service.needs_standing(&call).then(|| self.caller_rights(targets));
        let calling = route.service.call(&call, caller_rights.as_ref(), &mut self.share.response);
        let reply = await_reply(&self.response.outlet, &call, calling).await?;
        let reply = reply.map_err(|refusal| {
            let is_missing = refusal.status == Status::NOT_FOUND;
            if is_missing && is_named_state_key(self.live, target) {
                return with_suggestion(
                    refusal,
                    self.live,
                    &self.pipeline.iam,
                    &admitted.token,
                    target,
                );
            }
            refusal
        });
        self.forward_reply(targets, route, claimed, reply).await
    }

    /// [JRN-2] A node MUST NOT dispatch a write before its intent is journalled.
    pub(super) async fn record_intent(&mut self, write: Option<&mut Claimed>) -> Result<(), Fault> {
        if let Some(claimed) = write {
            claimed.dispatched(vec![Box::pin(self.response.record_intent()).await?]);
        }
        Ok(())
    }

    /// Returns the request as a service sees it.
    pub(super) fn call<'c>(
        &self,
        targets: Targets<'c>,
        subject: &'c str,
        time_left: Duration,
    ) -> Call<'c>
    where
        'a: 'c,
    {
        Call {
            caller: targets.admitted.caller,
            token_id: targets.admitted.token.id(),
            target: targets.last(),
            origin: self.response.origin,
            origin_hash: self.response.origin_hash(),
            subject,
            time_left,
            dispatched: None,
        }
    }

    /// Sends the service's reply to the caller.
    pub(super) async fn forward_reply(
        &mut self,
        targets: Targets<'_>,
        route: &Route,
        claimed: Option<Claimed>,
        mut reply: Result<Reply, Refusal>,
    ) -> Result<(), Fault> {
        let is_http = matches!(route.service, Handler::Http(_));
        if matches!(&reply, Ok(Reply { segments: Some(_), .. })) {
            reply = match (claimed.is_some(), is_http) {
                (false, _) => self.response.outlet.start_waiting(self.share).and(reply),
                (true, true) => {
                    // The write has happened, so without a waiting slot it keeps the one it has.
                    let _in_flight = self.response.outlet.start_waiting(self.share);
                    reply
                }
                (true, false) => {
                    let detail = "the service's answer to a write can't be a stream";
                    Err(Refusal::new(Status::BAD_SERVICE_ANSWER, detail))
                }
            };
        }
        let is_open_ended = reply.as_ref().is_ok_and(is_open_ended);
        if let Ok(Reply { segments, .. }) = &mut reply
            && let Some(segments) = segments.take()
        {
            let seals_head = is_http
                || targets.last().opcode() == Opcode::E
                || matches!(route.service, Handler::Channels(_));
            // The dispatch layer is the latest one, and `write-stream-max` counts from it.
            let write = claimed.map(|claimed| StreamedWrite::new(claimed, self.response.time()));
            if let Ok(reply) = reply {
                self.response.append_reply(reply).await?;
            }
            let (caller_rights, budget) = (self.caller_rights(targets), &mut self.share.response);
            let stream = Stream { caller_rights, segments, seals_head, is_open_ended, budget };
            return Box::pin(stream.send(&mut self.response, &self.pipeline.traffic, write)).await;
        }
        if let Some(body) = reply.as_ref().ok().and_then(Reply::data) {
            // [LIM-10] Responses hold at most `answer-memory-max` bytes.
            self.share.response.reserve(body.len()).await;
        }
        let Some(claimed) = claimed else {
            // [NKY-15] The operator's status MUST NOT wait for the journal. Rejections are
            // journalled.
            // [LOG-27] Nor does a checkpoint, if the caller asks for no entry.
            let origin = self.response.origin;
            let is_probe = || {
                origin.octet(FieldIndex::JOURNAL) == Some(JournalMode::NONE.0)
                    && origin.text(FieldIndex::TARGET) == Some(binding::LOG_CHECKPOINT)
            };
            let skips_journal = (route.service.is_for_operator() || is_probe()) && reply.is_ok();
            match reply {
                Ok(reply) => match self.response.append_reply(reply).await {
                    // [NAT-5] An unusable reply is 502.
                    Err(Fault::Malformed(kind)) => {
                        self.response.reject(self.response.work, &unusable(kind))?;
                    }
                    appended => appended?,
                },
                Err(refusal) => self.response.reject(self.response.work, &refusal)?,
            }
            return match skips_journal {
                true => self.response.finish_unrecorded(EntryType::EXCHANGE, EntryFlags(0)).await,
                false => self.response.finish_read().await,
            };
        };
        if reply.is_ok() && route.service.is_repeatable() {
            self.response.mark_urgent();
        }
        let is_dispatched = route.service.bus_auth() != BusAuth::LOCAL;
        Box::pin(self.finish_write(claimed, reply, is_dispatched)).await
    }

    /// Rejects a request without dispatching it.
    pub(super) async fn reject_undispatched(
        &mut self,
        admitted: &Admitted,
        refusal: Refusal,
    ) -> Result<(), Fault> {
        if admitted.target.is_write() {
            // [PRC-6] The write was not dispatched, so it certainly had no effect.
            let layer = self.response.layer(Step::DISPATCH)?;
            self.response.append(&mark_dispatched(layer, &refusal.without_effect()))?;
            self.response.finish(EntryType::REFUSAL, EntryFlags::NO_EFFECT).await?;
            return self.response.flush().await;
        }
        self.response.reject(Step::DISPATCH, &refusal)?;
        self.response.finish_rejected(true).await
    }
}

/// Waits for a service's reply until the deadline. A read is cancelled if its caller leaves.
pub(super) async fn await_reply(
    outlet: &Outlet<'_>,
    call: &Call<'_>,
    calling: impl Future<Output = Result<Reply, Refusal>>,
) -> Result<Result<Reply, Refusal>, Fault> {
    let calling = in_time(|| Instant::now() + call.time_left, calling);
    let reply = if call.target.is_write() {
        // [JRN-2] A reset afterwards does not remove the outcome.
        calling.await
    } else {
        tokio::select! {
            // An in-process service usually replies at once.
            biased;
            reply = calling => reply,
            // The caller has left. Dropping the call cancels it.
            () = async { outlet.stopped().await } => return Err(Fault::Gone),
        }
    };
    // [NAT-5] No reply by the deadline is 504.
    let reply = reply.unwrap_or_else(|_elapsed| Err(deadline_exceeded()));
    Ok(reply.and_then(|reply| reply.fault().map_or(Ok(reply), Err)))
}

/// Authorizes the second target that a request needs, if it has one.
fn implied_target(
    admitted: &Admitted,
    service: &Handler,
    call: &Call<'_>,
) -> Result<Option<Fqmn>, Refusal> {
    let Some(Implied { target, purpose }) = service.implied_target(call)? else { return Ok(None) };
    admitted.access().check(&target).map_err(|refusal| Refusal {
        detail: format!("{purpose} also needs access to {}: {}", target.target(), refusal.detail),
        ..refusal
    })?;
    Ok(Some(target))
}

/// [NAT-5] Returns the error that replaces an unusable reply.
pub(super) fn unusable(kind: DecodeErrorKind) -> Refusal {
    let detail = format!("the service's answer can't be a layer: {kind}");
    Refusal::new(Status::BAD_SERVICE_ANSWER, detail)
}

//! One exchange: a request that is whole, up to the seal of its answer. `cmtp-spec/spec/07-processes.md`.

use std::time::Instant;

use cmtp_client::entropy;
use cmtp_codec::Fqmn;
use cmtp_spec::{EntryFlags, EntryType, FieldIndex, Status, binding};
use uuid::Uuid;

use crate::pipeline::Pipeline;
use crate::pipeline::admit::Admission;
use crate::pipeline::budget::RequestBudget;
use crate::pipeline::claim::{IdClaim, erased};
use crate::pipeline::credentials::Credentials;
use crate::pipeline::directory::{no_route, with_suggestion};
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::misrouted::stray;
use crate::pipeline::response::ResponseBuilder;
use crate::refusal::Refusal;
use crate::storage::journal::JournalError;
use crate::storage::writes::Claimed;

/// A request that is being answered.
pub(crate) struct Exchange<'a, 'n> {
    pub(super) pipeline: &'a Pipeline,
    pub(super) live: &'a LiveConfig,
    pub(super) credentials: &'a Credentials,
    pub(super) share: &'a mut RequestBudget<'n>,
    pub(super) answer: ResponseBuilder<'a>,
    /// When the request was whole.
    pub(super) begun: Instant,
}

impl Exchange<'_, '_> {
    /// Answers a request that has its place; `over_quota` refuses it beside the journal.
    pub(super) async fn respond(
        &mut self,
        admission: &mut Admission,
        over_quota: Option<Refusal>,
    ) -> Result<(), Fault> {
        if let Some(refusal) = over_quota {
            let result = Box::pin(self.reject_without_journal(admission, refusal)).await;
            self.report(admission);
            return result;
        }
        let claimed = match self.claim_id(admission).await {
            IdClaim::Claimed(claimed) => Some(claimed),
            IdClaim::NoWrite => None,
            IdClaim::Recorded(pieces)
                if Box::pin(self.answer.send_recorded(&pieces, &mut self.share.response))
                    .await? =>
            {
                return Ok(());
            }
            IdClaim::Recorded(_) | IdClaim::Erased => {
                // [ERA-5] The journal must not get again what was erased from it.
                let result = Box::pin(self.reject_without_journal(admission, erased())).await;
                self.report(admission);
                return result;
            }
            IdClaim::Refused(refusal) => {
                admission.reject(refusal);
                None
            }
        };
        let result = match self.run(admission, claimed).await {
            Err(Fault::Journal(
                error @ (JournalError::Full | JournalError::NoDescriptor | JournalError::GivenUp),
            )) => Box::pin(self.reject_on_journal_error(admission, error)).await,
            other => other,
        };
        self.report(admission);
        result
    }

    /// Counts the answer, and logs it by what is no secret: neither arguments nor fields nor bodies.
    fn report(&self, admission: &Admission) {
        let (status, took) = (self.answer.status(), self.begun.elapsed());
        self.pipeline.metrics.record_response(self.answer.opcode(), status, took);
        // Who showed no token is whoever he says he is, and named by his address alone.
        let caller = admission.token_accepted.then_some(self.answer.origin.actor);
        tracing::debug!(
            target: "access",
            id = %Uuid::from_bytes(self.answer.message_id()),
            caller = caller.map(tracing::field::display),
            from = %self.credentials.address.to_canonical(),
            target = self.answer.origin.text(FieldIndex::TARGET).unwrap_or_default(),
            status = status.0,
            micros = took.as_micros(),
            "answered"
        );
    }

    /// Takes the steps of the request's process, up to the first refusal, and seals.
    async fn run(&mut self, admission: &Admission, claimed: Option<Claimed>) -> Result<(), Fault> {
        self.append_admit(admission)?;
        let Ok(admitted) = &admission.outcome else {
            return self.answer.finish_rejected(admission.token_accepted).await;
        };
        let Some(targets) = self.resolve(admitted)? else {
            return self.answer.finish_rejected(true).await;
        };
        let target = targets.last().unwrap_or(&admitted.target);
        if target.target() == binding::SESSION_TARGETS {
            return Box::pin(self.list_callables(admitted)).await;
        }
        let Some(route) = self.live.routes.find_for(target, self.answer.origin) else {
            let iam = &self.pipeline.iam;
            let refusal =
                with_suggestion(no_route(target), self.live, iam, &admitted.token, target);
            return self.refuse_dispatch(admitted, refusal).await;
        };
        let iam = &self.pipeline.iam;
        let is_permitted = |other: &Fqmn| iam.admits(&admitted.token, std::slice::from_ref(other));
        if target.is_write()
            && !route.service.is_asked_below(target, self.answer.origin)
            && let Some(refusal) = stray(&self.live.routes, route, target, is_permitted)
        {
            return self.refuse_dispatch(admitted, refusal).await;
        }
        self.answer.set_journal_mode(route.journal);
        if !target.is_write() && route.service.reads_journal() {
            self.answer.withhold_bodies();
        }
        self.serve(admitted, &targets, route, claimed).await
    }

    /// [JRN-4] The journal can't take the exchange: says so, under a receipt that promises no more than a signature.
    async fn reject_on_journal_error(
        &mut self,
        admission: &mut Admission,
        error: JournalError,
    ) -> Result<(), Fault> {
        // A stream that has begun can't be refused any more; it is closed in the journal at the next start.
        if self.answer.has_sent {
            return Err(Fault::Journal(error));
        }
        if self.answer.rewind_to_dispatch() {
            self.answer.reject_dispatched(&unrecorded(error))?;
            return self
                .answer
                .finish_unrecorded(EntryType::OUTCOME, EntryFlags::OUTCOME_UNKNOWN)
                .await;
        }
        self.answer.rewind_to_origin();
        self.append_rejection(admission, unrecorded(error))?;
        self.answer.finish_unrecorded(EntryType::REFUSAL, EntryFlags(0)).await
    }

    /// Refuses with R0 in mode `none`: the journal does not take it.
    async fn reject_without_journal(
        &mut self,
        admission: &mut Admission,
        refusal: Refusal,
    ) -> Result<(), Fault> {
        self.append_rejection(admission, refusal)?;
        self.answer.finish_unrecorded(EntryType::REFUSAL, EntryFlags(0)).await
    }

    fn append_rejection(
        &mut self,
        admission: &mut Admission,
        refusal: Refusal,
    ) -> Result<(), Fault> {
        admission.reject(refusal);
        self.append_admit(admission)
    }

    fn append_admit(&mut self, admission: &Admission) -> Result<(), Fault> {
        let (actor, time) = (self.answer.actor, self.answer.now());
        self.answer.append(&admission.layer(self.credentials, actor, time, entropy::salt()?))
    }
}

/// What a caller is told where the journal can't take anything for now.
pub(crate) fn unrecorded(error: JournalError) -> Refusal {
    let (status, detail) = match error {
        JournalError::GivenUp => (
            Status::UNAVAILABLE,
            "writes that were to be journalled together were given up; nothing was done",
        ),
        JournalError::NoDescriptor => (
            Status::UNAVAILABLE,
            "the node's journal can open no file, and without it nothing is done",
        ),
        _ => {
            (Status::STORAGE_FULL, "the node's journal has no room, and without it nothing is done")
        }
    };
    Refusal::new(status, detail).after(RETRY_AFTER)
}

/// Seconds after which to ask again for what is running, or full of what passes.
pub(super) const RETRY_AFTER: u64 = 1;

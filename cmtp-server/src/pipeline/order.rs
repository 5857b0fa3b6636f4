//! Sequenced writes to stateful services, which are decided one at a time and journaled in batches.
//! See `cmtp-spec/spec/27-state.md`.

use std::time::Duration;

use cmtp_base::entropy;
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::Status;

use crate::pipeline::admitted::Admitted;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::refusal::{Refusal, ServiceResponse};
use crate::services::iam::recheck::CallerRights;
use crate::services::order::Command;
use crate::services::routes::misrouted::check_misrouted;
use crate::services::service::Reply;
use crate::storage::journal::JournalError;
use crate::storage::writes::Claimed;

impl Exchange<'_, '_> {
    /// Submits a write to the sequencer and journals its outcome.
    ///
    /// Once the write is decided, its batch waits until the response is sealed. Nothing between
    /// those two points may wait for another party.
    pub(super) async fn write_in_order(
        &mut self,
        admitted: &Admitted,
        caller_rights: CallerRights,
        command: Result<Box<dyn Command>, Refusal>,
        claimed: Claimed,
        time_left: Duration,
    ) -> Result<(), Fault> {
        let command = match command {
            Ok(command) => command,
            Err(refusal) => return self.finish_write(claimed, Err(refusal), false).await,
        };
        let mut targets = command.targets().iter();
        if let Err(refusal) = targets.try_for_each(|target| self.admit_key(admitted, target)) {
            // [IDM-5] A rejected request MUST NOT claim an id.
            drop(claimed);
            return self.reject_undispatched(admitted, refusal).await;
        }
        let caller_rights = caller_rights.with(command.targets());
        let recheck = Box::new(move |now| caller_rights.check(now));
        let size = self.response.origin.data().map_or(0, |body| body.len());
        let time = self.response.now();
        let deciding = self.pipeline.order.decide(command, recheck, size, time);
        let Ok(decided) = tokio::time::timeout(time_left, deciding).await else {
            let detail = "the node has too many writes before this one";
            let refusal = Refusal::new(Status::DEADLINE_EXCEEDED, detail);
            return self.finish_write(claimed, Err(refusal), false).await;
        };
        // Only contract calls run ahead of the sequencer, so this write cannot be stale.
        let mut decided = decided.map_err(|_ended| JournalError::Failed)?;
        if decided.was_set_back {
            mark_set_back(&mut decided.reply)?;
        }
        self.response.set_commit_slot(decided.place, decided.time);
        self.finish_write(claimed, decided.reply, false).await
    }

    /// [STT-7] Each key of a batch MUST be authorized as if it were the target.
    fn admit_key(&self, admitted: &Admitted, target: &Fqmn) -> Result<(), Refusal> {
        admitted.access().check(target)?;
        let routes = &self.live.routes;
        let Some(route) = routes.find(target).filter(|it| it.service.is_state()) else {
            let detail = format!(
                "a service takes what is written to {}; a batch is for what the node keeps itself",
                target.target()
            );
            return Err(Refusal::new(Status::BAD_REQUEST, detail));
        };
        let iam = &self.pipeline.iam;
        let may_call = |other: &Fqmn| iam.admits(&admitted.token, std::slice::from_ref(other));
        check_misrouted(routes, route, target, may_call).map_or(Ok(()), Err)
    }
}

/// [STT-4] Tells auditors that a `ttl` expired earlier than the journal's timestamps suggest.
fn mark_set_back(reply: &mut Result<Reply, Refusal>) -> Result<(), Fault> {
    let field = Field::new("clock-set-back", "true").map_err(|_bad_name| Fault::Internal)?;
    match reply {
        Ok(reply) => reply.fields.push(field),
        Err(refusal) => {
            let fields = vec![(entropy::salt()?, field)];
            refusal.service_response = Some(Box::new(ServiceResponse { fields, body: None }));
        }
    }
    Ok(())
}

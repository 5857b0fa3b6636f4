//! The assemble step, which runs a contract: `cmtp-spec/spec/30-contracts.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_spec::{Status, Step};
use tokio::time::timeout;

use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::resolve::Targets;
use crate::refusal::Refusal;
use crate::services::assembly::{Assembly, Invocation};
use crate::services::routes::Route;
use crate::storage::writes::Claimed;

/// A call to a contract.
pub(super) struct ContractInvocation<'a> {
    pub(super) assembly: &'a Arc<Assembly>,
    /// The parsed request, or the reason why it is invalid.
    pub(super) request: Result<Arc<Invocation>, Refusal>,
    pub(super) time_left: Duration,
}

impl Exchange<'_, '_> {
    /// Runs a contract within the remaining time. `claimed` is set for a write.
    pub(super) async fn assemble(
        &mut self,
        targets: Targets<'_>,
        route: &Route,
        claimed: Option<Claimed>,
        ContractInvocation { assembly, request, time_left }: ContractInvocation<'_>,
    ) -> Result<(), Fault> {
        self.response.work = Step::ASSEMBLE;
        let Some(claimed) = claimed else {
            let budget = &mut self.share.response;
            let reply = timeout(time_left, async { assembly.query(request?, budget).await }).await;
            return self
                .forward_reply(targets, route, None, reply.unwrap_or_else(deadline_exceeded))
                .await;
        };
        let (order, account) = (&self.pipeline.order, &self.credentials.account);
        let deciding = timeout(time_left, async { assembly.write(request?, order, account).await });
        let decided = match deciding.await.unwrap_or_else(deadline_exceeded) {
            Ok(decided) => decided?,
            Err(refusal) => return self.finish_write(claimed, Err(refusal), false).await,
        };
        self.response.set_commit_slot(decided.place, decided.time);
        self.finish_write(claimed, decided.reply, false).await
    }
}

fn deadline_exceeded<T>(_: tokio::time::error::Elapsed) -> Result<T, Refusal> {
    let detail = "the contract is being compiled, or has too many calls before this one";
    Err(Refusal::new(Status::DEADLINE_EXCEEDED, detail))
}

//! The step `assemble`: a contract answers. `cmtp-spec/spec/30-contracts.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_spec::{Status, Step};
use tokio::time::timeout;

use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::pipeline::resolve::Targets;
use crate::refusal::Refusal;
use crate::services::assembly::{Asked, Assembly};
use crate::services::routes::Route;
use crate::storage::writes::Claimed;

impl Exchange<'_, '_> {
    /// Has a contract answer within the time that is left; a write is `claimed`.
    pub(super) async fn assemble(
        &mut self,
        targets: Targets<'_>,
        route: &Route,
        claimed: Option<Claimed>,
        (assembly, asked, left): (&Arc<Assembly>, Result<Arc<Asked>, Refusal>, Duration),
    ) -> Result<(), Fault> {
        self.answer.work = Step::ASSEMBLE;
        let Some(claimed) = claimed else {
            let room = &mut self.share.answer;
            let reply = timeout(left, async { assembly.query(asked?, room).await }).await;
            return self.pass_on(targets, route, None, reply.unwrap_or_else(late)).await;
        };
        let (order, account) = (&self.pipeline.order, &self.credentials.account);
        let deciding = timeout(left, async { assembly.write(asked?, order, account).await });
        let decided = match deciding.await.unwrap_or_else(late) {
            Ok(decided) => decided?,
            Err(refusal) => return self.finish_write(claimed, Err(refusal), false).await,
        };
        self.answer.take_place(decided.place, decided.time);
        self.finish_write(claimed, decided.reply, false).await
    }
}

fn late<T>(_: tokio::time::error::Elapsed) -> Result<T, Refusal> {
    let detail = "the contract is being compiled, or has too many calls before this one";
    Err(Refusal::new(Status::DEADLINE_EXCEEDED, detail))
}

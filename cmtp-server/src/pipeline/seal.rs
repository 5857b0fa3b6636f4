//! Journals a write's outcome before the response is sent: `cmtp-spec/spec/07-processes.md`.

use cmtp_spec::{EntryFlags, EntryType, Step};

use crate::pipeline::dispatch::unusable;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::refusal::Refusal;
use crate::services::service::{Effect, Reply};
use crate::storage::writes::Claimed;

impl Exchange<'_, '_> {
    /// Appends and journals a write's outcome, then applies its effect.
    pub(super) async fn finish_write(
        &mut self,
        claimed: Claimed,
        reply: Result<Reply, Refusal>,
        is_dispatched: bool,
    ) -> Result<(), Fault> {
        let reply = match reply {
            Ok(mut reply) => {
                let (effect, rejected) = (reply.effect.take(), reply.refused());
                match self.response.append_reply(reply).await {
                    Err(Fault::Malformed(kind)) => Err(unusable(kind)),
                    appended => Ok((appended?, effect, rejected)),
                }
            }
            Err(refusal) => Err(refusal),
        };
        match reply {
            // [NAT-16] The service's own rejection gives the outcome, so no layer follows it.
            Ok(((), _, Some(no_effect))) => self.record_rejection(claimed, no_effect).await,
            Ok(((), effect, None)) => {
                self.response.append_step(Step::COMMIT)?;
                self.record_outcome(claimed, effect).await
            }
            Err(refusal) if is_dispatched => {
                self.response.reject_dispatched(&refusal)?;
                self.record_rejection(claimed, refusal.no_effect).await
            }
            Err(refusal) => {
                self.response.reject(self.response.work, &refusal)?;
                // [IDM-5] A rejection MUST NOT claim an id.
                drop(claimed);
                self.response.finish_rejected(true).await
            }
        }
    }

    /// Journals a write that was rejected after dispatch.
    async fn record_rejection(&mut self, claimed: Claimed, no_effect: bool) -> Result<(), Fault> {
        let flags = if no_effect { EntryFlags::NO_EFFECT } else { EntryFlags::OUTCOME_UNKNOWN };
        self.response.finish(EntryType::OUTCOME, flags).await?;
        claimed.settled();
        self.response.flush().await
    }

    async fn record_outcome(
        &mut self,
        claimed: Claimed,
        effect: Option<Effect>,
    ) -> Result<(), Fault> {
        self.response.finish(EntryType::OUTCOME, EntryFlags(0)).await?;
        if let Some(effect) = effect {
            effect.apply();
        }
        claimed.settled();
        self.response.flush().await
    }
}

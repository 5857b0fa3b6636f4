//! What came of a write: journalled before it is answered. `cmtp-spec/spec/07-processes.md`.

use cmtp_spec::{EntryFlags, EntryType, Step};

use crate::pipeline::dispatch::unusable;
use crate::pipeline::exchange::Exchange;
use crate::pipeline::fault::Fault;
use crate::refusal::Refusal;
use crate::services::service::{Effect, Reply};
use crate::storage::writes::Claimed;

impl Exchange<'_, '_> {
    /// Appends what came of a write, journals it, and lets the effect be seen.
    pub(super) async fn finish_write(
        &mut self,
        claimed: Claimed,
        reply: Result<Reply, Refusal>,
        is_dispatched: bool,
    ) -> Result<(), Fault> {
        let reply = match reply {
            Ok(mut reply) => {
                let (effect, refused) = (reply.effect.take(), reply.refused());
                match self.answer.append_reply(reply).await {
                    Err(Fault::Malformed(kind)) => Err(unusable(kind)),
                    appended => Ok((appended?, effect, refused)),
                }
            }
            Err(refusal) => Err(refusal),
        };
        match reply {
            // [NAT-16] Nothing follows the service's own refusal, which says what came of the write.
            Ok(((), _, Some(no_effect))) => self.record_rejection(claimed, no_effect).await,
            Ok(((), effect, None)) => {
                self.answer.append_step(Step::COMMIT)?;
                self.record_outcome(claimed, effect).await
            }
            Err(refusal) if is_dispatched => {
                self.answer.reject_dispatched(&refusal)?;
                self.record_rejection(claimed, refusal.no_effect).await
            }
            Err(refusal) => {
                self.answer.reject(self.answer.work, &refusal)?;
                // [IDM-5] A refusal MUST NOT claim an id.
                drop(claimed);
                self.answer.finish_rejected(true).await
            }
        }
    }

    /// Journals that a write ended with a refusal after it was dispatched.
    async fn record_rejection(&mut self, claimed: Claimed, no_effect: bool) -> Result<(), Fault> {
        let flags = if no_effect { EntryFlags::NO_EFFECT } else { EntryFlags::OUTCOME_UNKNOWN };
        self.answer.finish(EntryType::OUTCOME, flags).await?;
        claimed.settled();
        self.answer.flush().await
    }

    async fn record_outcome(
        &mut self,
        claimed: Claimed,
        effect: Option<Effect>,
    ) -> Result<(), Fault> {
        self.answer.finish(EntryType::OUTCOME, EntryFlags(0)).await?;
        if let Some(effect) = effect {
            effect.apply();
        }
        claimed.settled();
        self.answer.flush().await
    }
}

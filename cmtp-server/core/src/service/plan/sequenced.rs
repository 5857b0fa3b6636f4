//! A command as the work of a request.

use cmtp_base::entropy;
use cmtp_codec::Field;
use cmtp_server_store::journal::JournalError;
use cmtp_server_store::refusal::{Refusal, ServiceResponse};

use crate::service::Reply;
use crate::service::order::{Command, Decided};
use crate::service::plan::{Context, Extras, Outcome, Running, Work};

impl Work for Box<dyn Command> {
    fn run<'a>(self: Box<Self>, context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        let rights = (context.rights)();
        let recheck = Box::new(move |now| rights.check(now));
        let size = context.call.origin.data().map_or(0, |body| body.len());
        let deciding = context.order.decide(*self, recheck, size, context.time);
        Box::pin(async move {
            // Only contract calls run ahead of the sequencer, so this write cannot be stale.
            let mut decided = deciding.await.map_err(|_ended| JournalError::Failed)?;
            if decided.was_set_back {
                mark_set_back(&mut decided.reply).ok_or(JournalError::Failed)?;
            }
            Ok(decided.into())
        })
    }
}

impl From<Decided> for Outcome {
    fn from(Decided { reply, time, place, .. }: Decided) -> Self {
        Self { reply, extras: Extras { decided: Some((place, time)), ..Extras::default() } }
    }
}

/// [STT-4] Tells auditors that a `ttl` expired earlier than the journal's timestamps suggest.
fn mark_set_back(reply: &mut Result<Reply, Refusal>) -> Option<()> {
    let field = Field::new("clock-set-back", "true").ok()?;
    match reply {
        Ok(reply) => reply.fields.push(field),
        Err(refusal) => {
            let fields = vec![(entropy::salt().ok()?, field)];
            refusal.service_response =
                Some(Box::new(ServiceResponse { public_code: None, fields, body: None }));
        }
    }
    Some(())
}

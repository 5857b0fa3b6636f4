//! The erasure of the messages that the operator has confirmed.

use std::collections::HashSet;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::Degree;
use cmtp_server_builtin::evidence::erase::Erased;
use cmtp_server_node::erase_closed::erase_closed;
use tokio::runtime::{Builder, Runtime};

use crate::cluster;
use crate::erasure::error::{ExecuteError, Failure, Gap};
use crate::erasure::node::{Order, end_calls};
use crate::erasure::plan::Plan;
use crate::erasure::select::{ensure_all_named, open_calls};
use crate::erasure::subject::Subject;
use crate::erasure::wait::Outcome;
use crate::erasure::{Erasure, contracts};

/// A selection that has passed its checks, for the operator to confirm.
pub struct CheckedSelection<'a> {
    pub(super) erasure: &'a Erasure<'a>,
    pub(super) messages: Vec<String>,
    /// The person whose rows the contracts are asked to remove.
    pub(super) to_forget: Option<PublicKey>,
    /// The user whose streams are ended. An open stream is not a message yet, so the plan does not show it.
    pub(super) streams_of: Option<&'a str>,
    /// The newest earlier erasure to wait for. An erased message no longer matches, so any earlier
    /// erasure may be a run of this one.
    pub(super) earlier: Option<u64>,
    pub(super) gap: Option<Gap>,
    pub(super) plan: Option<Plan<'a>>,
}

impl<'a> CheckedSelection<'a> {
    /// Selects the messages that the options list.
    pub(super) fn listed(erasure: &'a Erasure<'a>) -> Self {
        let messages = erasure.options.messages.clone();
        Self {
            erasure,
            messages,
            to_forget: None,
            streams_of: None,
            earlier: None,
            gap: None,
            plan: None,
        }
    }

    /// Returns the messages as the options list them, or else their seals.
    pub fn messages(&self) -> &[String] {
        &self.messages
    }

    /// Returns whether [`Self::erase`] will change nothing, so that there is nothing to confirm.
    pub const fn is_idle(&self) -> bool {
        self.erasure.options.subject.is_some()
            && self.messages.is_empty()
            && self.to_forget.is_none()
            && self.streams_of.is_none()
    }

    /// Erases the messages. It first asks contracts to forget a person, and ends a user's calls.
    ///
    /// # Errors
    /// [`ExecuteError`] if the erasure as a whole has failed. [`Outcome::wait`] reports the parts that have.
    pub fn erase(mut self) -> Result<Outcome<'a>, ExecuteError> {
        let erasure = self.erasure;
        let subject = erasure.options.subject.as_ref();
        let mut outcome = Outcome::new(erasure, self.earlier);
        outcome.permanent.extend(self.plan.iter().flat_map(|plan| &plan.permanent));
        if self.is_idle() {
            outcome.unmatched = subject;
            return Ok(outcome);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        outcome.failures.extend(self.gap.take().map(Failure::Gap));
        if let Some((subject, persona)) = subject.zip(self.to_forget) {
            outcome.failures.extend(self.forget_rows(&runtime, subject, persona)?);
        }
        if let Some((subject, user)) = subject.zip(self.streams_of) {
            outcome.failures.extend(self.end_streams(&runtime, subject, user)?);
            if self.messages.is_empty() && outcome.failures.is_empty() {
                outcome.unmatched = Some(subject);
                return Ok(outcome);
            }
        }
        outcome.begin();
        let results = runtime.block_on(self.erase_messages())?;
        for (message, result) in self.messages.into_iter().zip(results) {
            match result {
                Ok(erased) => outcome.add(erased),
                Err(error) if erasure.options.messages.len() == 1 => return Err(error),
                Err(error) => outcome.failures.push(Failure::Message(message, error)),
            }
        }
        Ok(outcome)
    }

    /// Asks the contracts to forget a person, and selects those requests.
    fn forget_rows(
        &mut self,
        runtime: &Runtime,
        subject: &Subject,
        persona: PublicKey,
    ) -> Result<Option<Failure>, ExecuteError> {
        let erasure = self.erasure;
        let result = runtime.block_on(contracts::forget(erasure.data, erasure.program, persona));
        // Those requests name the person too. Add nothing else: the operator has not confirmed it.
        let confirmed: HashSet<String> = self.messages.iter().cloned().collect();
        let plan = erasure.read_plan(subject, None)?;
        let added = plan.seals(|target| target.starts_with("0xA:code:forget:"));
        self.messages.extend(added.into_iter().filter(|seal| !confirmed.contains(seal)));
        Ok(result.err().map(Failure::Contracts))
    }

    /// Ends a user's calls, and selects the messages again.
    fn end_streams(
        &mut self,
        runtime: &Runtime,
        subject: &'a Subject,
        user: &str,
    ) -> Result<Option<Failure>, ExecuteError> {
        let erasure = self.erasure;
        let open = runtime.block_on(end_calls(erasure.program, user))?;
        if erasure.is_member {
            cluster::wait_for_catch_up(erasure.data)?;
        }
        let plan = erasure.read_plan(subject, self.plan.as_ref())?;
        erasure.ensure_one_owner(&plan)?;
        ensure_all_named(&plan)?;
        self.messages = plan.seals(|_| true);
        Ok(if open > 0 {
            Some(Failure::InFlight(open))
        } else {
            open_calls(&plan).map(Failure::Gap)
        })
    }

    /// Erases in the journal of a stopped node, or else through the running one. Returns a result for
    /// each message.
    async fn erase_messages(&self) -> Result<Vec<Result<Erased, ExecuteError>>, ExecuteError> {
        let Erasure { options, data, program, .. } = self.erasure;
        let degree = match options.degree {
            Degree::Redact => "redact",
            Degree::Forget => "forget",
        };
        let order = Order { degree, messages: &self.messages, reason: options.reason.as_deref() };
        if order.reason.is_none() {
            match erase_closed(data, degree, &self.messages).await {
                Err(error) if error.is_in_use() => {}
                erased => {
                    return Ok(erased?.into_iter().map(|it| it.map_err(Into::into)).collect());
                }
            }
        }
        Ok(order.send(*program).await?.into_iter().map(|it| it.map_err(Into::into)).collect())
    }
}

//! The selection of the messages, and the checks before the operator confirms it.

use cmtp_codec::http::DoorUser;
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_store::journal::is_in_use;

use crate::cluster;
use crate::cluster::restore::replaced_data;
use crate::erasure::Erasure;
use crate::erasure::archive::is_archived;
use crate::erasure::error::{Gap, SelectError};
use crate::erasure::execute::CheckedSelection;
use crate::erasure::matches::open;
use crate::erasure::plan::Plan;
use crate::erasure::postdated::PostdatedCalls;
use crate::erasure::program::Notice;
use crate::erasure::subject::Subject;

/// The result of a dry run.
#[non_exhaustive]
pub struct Preview<'a> {
    /// The plan, unless the options list the messages.
    pub plan: Option<Plan<'a>>,
    /// The first reason that the plan may be incomplete.
    pub gap: Option<Gap>,
}

/// The messages of an erasure, before they are checked.
pub struct Selection<'a> {
    erasure: &'a Erasure<'a>,
    preview: Preview<'a>,
}

impl Erasure<'_> {
    /// Reads the plan for a dry run, which can't be executed.
    ///
    /// # Errors
    /// [`SelectError`] if the journal can't be read, or it is unknown whether a call is in the period.
    pub fn preview(&self) -> Result<Preview<'_>, SelectError> {
        self.warn_of_copies()?;
        self.read_preview()
    }

    /// Selects the messages to erase. A running member of a cluster first catches up with its leader.
    ///
    /// # Errors
    /// [`SelectError`] names the cause.
    pub fn select(&self) -> Result<Selection<'_>, SelectError> {
        if self.options.reason.is_some() && !is_in_use(&self.journal)? {
            return Err(SelectError::ReasonNeedsNode);
        }
        self.warn_of_copies()?;
        if self.is_member && self.options.subject.is_some() && is_in_use(&self.journal)? {
            // [CLU-48] The messages are selected from this member's journal.
            cluster::wait_for_catch_up(self.data).map_err(SelectError::Lagging)?;
        }
        Ok(Selection { erasure: self, preview: self.read_preview()? })
    }

    /// Names the copies of the journal that no erasure reaches.
    fn warn_of_copies(&self) -> Result<(), SelectError> {
        for replaced in replaced_data(self.data)? {
            self.program.notify(Notice::ReplacedData(&replaced));
        }
        for warning in ArchiveState::of(self.data).former_archives() {
            self.program.notify(Notice::FormerArchive(&warning));
        }
        Ok(())
    }

    fn read_preview(&self) -> Result<Preview<'_>, SelectError> {
        let Some(subject) = &self.options.subject else {
            return Ok(Preview { plan: None, gap: None });
        };
        let mut plan = self.read_plan(subject, None)?;
        if let Some((filter, api)) = subject.filter() {
            let mut postdated = PostdatedCalls::new(filter, api, &plan.credentials.own);
            postdated.search(|| open(self))?;
            // [ERA-14]
            if let Some(error) = postdated.error() {
                return Err(SelectError::Postdated(error));
            }
        }
        // [ERA-10] [CLU-48] A repair or another member may still have the message.
        let mut gap = plan.unreadable.take().map(|fault| Gap::Damaged(Box::new(fault)));
        let is_rekeyed = !plan.credentials.rekeyed.is_empty();
        if self.options.with_mentions || subject.filter().is_some() || is_rekeyed {
            gap = gap.or(unsearched(&plan));
        }
        if plan.unfinished > 0 && !is_in_use(&self.journal)? {
            gap = gap.or(Some(Gap::Unfinished));
        }
        Ok(Preview { plan: Some(plan), gap })
    }

    pub(super) fn read_plan<'s>(
        &self,
        subject: &'s Subject,
        earlier: Option<&Plan<'s>>,
    ) -> Result<Plan<'s>, SelectError> {
        let read = || {
            let plan = Plan::read(subject, self, earlier);
            self.program.reads(None);
            plan
        };
        let plan = read()?;
        // An erasure during the pass can look like damage once.
        if plan.unreadable.is_some() { read() } else { Ok(plan) }
    }

    /// Fails if the plan has the calls of several API keys or of several APIs' own users, who may be
    /// different customers.
    pub(super) fn ensure_one_owner(&self, plan: &Plan<'_>) -> Result<(), SelectError> {
        let naming = Vec::from_iter(plan.credentials.apis.intersection(&plan.apis).cloned());
        if naming.len() > 1 {
            return Err(SelectError::SeveralUsers(naming));
        }
        let source = self.options.user.as_deref().and_then(|id| id.split('/').next());
        if source == Some(DoorUser::API_KEY) && plan.apis.len() > 1 {
            return Err(SelectError::SeveralKeys(Vec::from_iter(plan.apis.iter().cloned())));
        }
        Ok(())
    }
}

impl<'a> Selection<'a> {
    /// Returns the plan to show to the operator, unless the options list the messages.
    pub const fn plan(&self) -> Option<&Plan<'a>> {
        self.preview.plan.as_ref()
    }

    /// Checks that the selection is safe to erase.
    ///
    /// # Errors
    /// [`SelectError`] if it is not, or if it is empty and has a [`Gap`].
    pub fn check(self) -> Result<CheckedSelection<'a>, SelectError> {
        let Self { erasure, preview: Preview { plan, mut gap } } = self;
        let Some((subject, plan)) = erasure.options.subject.as_ref().zip(plan) else {
            return Ok(CheckedSelection::listed(erasure));
        };
        erasure.ensure_one_owner(&plan)?;
        ensure_all_named(&plan)?;
        let is_running = is_in_use(&erasure.journal)?;
        let streams_of = erasure.options.user.as_deref().filter(|_| is_running);
        if is_running && streams_of.is_none() && subject.filter().is_some() {
            erasure.program.notify(Notice::ReadsInFlight);
        }
        if is_running && !plan.credentials.apis.is_empty() {
            erasure.program.notify(Notice::NotNamedYet);
        }
        if streams_of.is_none() {
            gap = gap.or(open_calls(&plan));
        }
        let mut checked = CheckedSelection {
            erasure,
            messages: plan.seals(|_| true),
            to_forget: subject.persona().filter(|_| plan.asks_contracts),
            streams_of,
            earlier: plan.last_erasure.filter(|_| erasure.is_member || is_archived(erasure.data)),
            gap,
            plan: Some(plan),
        };
        if checked.is_idle()
            && let Some(gap) = checked.gap.take()
        {
            return Err(gap.into());
        }
        Ok(checked)
    }
}

/// [ERA-10] Returns a gap if a message that is kept may have the text.
fn unsearched(plan: &Plan<'_>) -> Option<Gap> {
    (!plan.unsearched.is_empty()).then_some(Gap::Unsearched(plan.unsearched.len()))
}

/// [DOR-38] Fails if a later run could not find an open call, because this one would erase the calls that
/// name the user of its credential.
pub(super) fn ensure_all_named(plan: &Plan<'_>) -> Result<(), SelectError> {
    if plan.has_unnamed_open_call() { Err(SelectError::UnnamedCall) } else { Ok(()) }
}

/// [ERA-4] Returns a gap if the plan selects a call that has not ended.
pub(super) fn open_calls(plan: &Plan<'_>) -> Option<Gap> {
    let first = plan.open_calls.first()?;
    Some(Gap::Open {
        calls: plan.open_calls.len(),
        kind: plan.open_kind(),
        entry: first.entry,
        caller: first.caller_text(),
        advice: first.advice(),
    })
}

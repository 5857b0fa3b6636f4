//! Re-execution of all contract writes of a journal, in their order.

mod difference;
mod history;
pub(super) mod single;

use std::collections::HashMap;

use cmtp_codec::audit::{Auditor, Check, Finding, UncheckedReason, What};
use cmtp_codec::journal::{Commit, Record, read_links};
use cmtp_codec::{Digest, Link};
use cmtp_contract::{Changes, Recorded, RecordedError};
use cmtp_spec::EntryType;

use crate::executor::history::{ContractHistory, Execution};

/// Checks each `changes` entry against the execution of its call.
#[derive(Clone, Debug, Default)]
pub(super) struct Executor {
    history: ContractHistory,
    /// The index of each call's outcome, by the hash of its signed origin.
    calls: HashMap<Digest, u64>,
    /// The latest edition that a call has run under.
    edition: u32,
    /// The index after the last commit.
    next: u64,
}

impl Executor {
    /// [AUD-17] Executes the contract writes of a commit that the auditor has accepted.
    pub(super) fn take(&mut self, commit: &Commit, auditor: &mut Auditor) {
        auditor.runs(Check::Contracts);
        // [AUD-31] The pruned entries may have written any row.
        if commit.first > self.next {
            self.history.skip();
        }
        self.next = commit.first.saturating_add(commit.pieces.len() as u64);
        for (offset, (index, record)) in (commit.first..).zip(&commit.pieces).enumerate() {
            if record.entry.entry_type != EntryType::CHANGES {
                continue;
            }
            let changes = Changes::of(record);
            // The auditor has already reported a `changes` entry without its call.
            if auditor.blames(index) || auditor.blames(index + 1) {
                auditor.executed(0, 1);
            } else {
                let checked = match (&changes, commit.pieces.get(offset + 1)) {
                    (Some(changes), Some(call)) => self.check(index + 1, call, changes),
                    (None, _) if record.hidden.content(&record.entry.seal).is_some() => {
                        Ok(Some(What::OtherExecution("its content is not a list of rows".into())))
                    }
                    _ => Err(UncheckedReason::Unreadable),
                };
                report(index, checked, auditor);
            }
            // Later calls ran on what the node recorded, so a difference is reported only once.
            match changes {
                Some(changes) => self.history.apply(changes.written),
                None => self.history.skip(),
            }
        }
    }

    /// Returns the fault of the call whose outcome is at `index`, if it has one.
    fn check(
        &mut self,
        index: u64,
        outcome: &Record,
        changes: &Changes,
    ) -> Result<Option<What>, UncheckedReason> {
        let content = outcome.hidden.content(&outcome.entry.seal);
        let links = content.and_then(|content| read_links(content, 0).ok());
        let links = links.ok_or(UncheckedReason::Unreadable)?;
        let call = match Recorded::read(&links) {
            Ok(call) if call.assemble.is_complete() => call,
            Ok(_) | Err(RecordedError::Withheld) => return Err(UncheckedReason::Unreadable),
            Err(RecordedError::UnknownEdition) => return Err(UncheckedReason::NotUnderstood),
            Err(invalid) => return Ok(Some(What::OtherExecution(invalid.to_string()))),
        };
        // [CON-19] A node must not return to the rules of an earlier edition.
        self.edition = self.edition.max(call.edition());
        if call.edition() < self.edition {
            return Err(UncheckedReason::NotUnderstood);
        }
        let origin = links.first().and_then(Link::layer).ok_or(UncheckedReason::Unreadable)?;
        let first = *self.calls.entry(origin.core(0, Digest::ZERO).hash()).or_insert(index);
        if first != index {
            return Ok(Some(What::RepeatedCall { first }));
        }
        match self.history.execute(&links, &call, changes) {
            Execution::Same => Ok(None),
            Execution::Differs(text) => Ok(Some(What::OtherExecution(text))),
            Execution::Limit(_) => Err(UncheckedReason::EngineLimit),
            Execution::SameAfterGap | Execution::MissingCode => Err(UncheckedReason::AfterGap),
        }
    }
}

fn report(index: u64, checked: Result<Option<What>, UncheckedReason>, auditor: &mut Auditor) {
    match checked {
        Ok(fault) => {
            auditor.executed(1, 0);
            if let Some(what) = fault {
                auditor.find(Finding::at(index, what));
            }
        }
        Err(reason) => {
            auditor.executed(0, 1);
            auditor.skip(index, reason);
        }
    }
}

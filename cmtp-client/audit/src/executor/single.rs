//! Re-execution of one contract write: `cmtp-spec/spec/30-contracts.md`.

use std::collections::BTreeSet;

use cmtp_codec::journal::Record;
use cmtp_codec::{Digest, Replay};
use cmtp_contract::{Changes, Recorded, RecordedError, Stop, rows};
use cmtp_spec::{EntryType, binding};

use crate::executor::history::{ContractHistory, Execution};
use crate::{AuditError, Journal, Next};

/// A contract write that gave the same response and the same changes again.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Executed {
    /// The index of its `changes` entry.
    pub entry: u64,
    /// The number of rows that it read.
    pub rows_read: usize,
    /// The number of rows that it wrote.
    pub rows_written: usize,
    /// Whether earlier entries have expired, so that only the node attests the rows that it read.
    pub is_after_gap: bool,
}

/// An error from [`execute`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecuteError {
    /// The journal was opened without its record keys.
    #[error("the archive's records need their keys: --keys FILE")]
    NoKeys,
    /// The message has no complete call.
    #[error(transparent)]
    Call(#[from] RecordedError),
    /// The call is not a write.
    #[error("the call changed nothing, and a node does not store the input of queries")]
    NoChanges,
    /// The journal can't be read.
    #[error(transparent)]
    Journal(#[from] AuditError),
    /// The journal is damaged at this index.
    #[error("entry {0} is broken: cmtp audit verify")]
    Broken(u64),
    /// The journal lacks the message.
    #[error("the archive does not have this message; use a later archive")]
    NotFound,
    /// The `changes` entry at this index has expired.
    #[error("entry {0}, which had its input, has expired")]
    Expired(u64),
    /// The entry at this index precedes the message, but does not have its changes.
    #[error("entry {0} is not the one that the message names")]
    OtherEntry(u64),
    /// The result differs from the record.
    #[error("entry {entry}: {difference}")]
    Differs {
        /// The index of the `changes` entry.
        entry: u64,
        /// The first difference, safe to print.
        difference: String,
    },
    /// The auditor's engine hit a limit that the node's may not have.
    #[error("not verified: this engine stops at {0}")]
    Limit(Stop),
    /// The call needs a module that only an expired entry held.
    #[error("not verified: the contract's code has expired")]
    MissingCode,
}

impl ExecuteError {
    /// Returns whether a check failed. After any other error, the write may still be valid.
    pub const fn is_invalid(&self) -> bool {
        matches!(
            self,
            Self::Call(RecordedError::Malformed)
                | Self::Broken(_)
                | Self::OtherEntry(_)
                | Self::Differs { .. }
        )
    }
}

/// [CON-17] Executes one contract write on the rows that the journal's earlier entries left.
///
/// It trusts those entries. [`AuditOptions::execute`](crate::AuditOptions::execute) checks all
/// of them, and names the stack size that both need.
///
/// # Errors
/// [`ExecuteError`] if the result differs, or the write can't be executed.
pub fn execute(replay: &Replay, journal: Journal) -> Result<Executed, ExecuteError> {
    let message = &replay.message;
    if !journal.has_keys() {
        return Err(ExecuteError::NoKeys);
    }
    let call = Recorded::read(&message.links)?;
    if !call.assemble.is_complete() {
        return Err(RecordedError::Withheld.into());
    }
    let named = call.assemble.literal(binding::CONTRACT_CHANGES).ok_or(ExecuteError::NoChanges)?;
    // The archive is the server's, which knows a forwarded call by its own seal.
    let served = replay.forwarding().and_then(|it| it.seal).map(|seal| seal.hash);
    let (entry, changes) = find(journal.clone(), named, served.unwrap_or(message.seal.hash))?;
    let mut history = history(journal, entry, &changes)?;
    match history.execute(&message.links, &call, &changes) {
        Execution::Same | Execution::SameAfterGap => Ok(Executed {
            entry,
            rows_read: changes.read.len(),
            rows_written: changes.written.len(),
            is_after_gap: history.has_gap(),
        }),
        Execution::Differs(difference) => Err(ExecuteError::Differs { entry, difference }),
        Execution::Limit(stop) => Err(ExecuteError::Limit(stop)),
        Execution::MissingCode => Err(ExecuteError::MissingCode),
    }
}

/// Finds the `changes` entry with the hash `named`. It must directly precede the message.
fn find(journal: Journal, named: &str, message: Digest) -> Result<(u64, Changes), ExecuteError> {
    let (mut before, mut found) = (None, None);
    each(journal, |index, record| {
        if record.entry.seal == message && record.entry.is_of_message() {
            found = before.take();
            return false;
        }
        before = Some((index, record));
        true
    })?;
    let (index, record) = found.ok_or(ExecuteError::NotFound)?;
    let is_named = record.entry.seal.to_string() == named;
    if is_named && !record.hidden.keys.has_content() {
        return Err(ExecuteError::Expired(index));
    }
    let changes =
        Changes::of(&record).filter(|it| is_named && Digest::of(&it.encode()) == record.entry.seal);
    Ok((index, changes.ok_or(ExecuteError::OtherEntry(index))?))
}

/// Replays the entries before `end`. It keeps only the storage and code of the contracts that
/// `changes` touches.
fn history(journal: Journal, end: u64, changes: &Changes) -> Result<ContractHistory, ExecuteError> {
    let written = changes.written.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    let records = changes.read.iter().chain(written);
    let records =
        records.filter_map(|(key, it)| Some((rows::of_record(key)?, String::from_utf8_lossy(it))));
    let (addresses, records): (BTreeSet<_>, String) = records.unzip();
    let mut history = ContractHistory::default();
    let mut next = 0;
    each(journal, |index, record| {
        // The pruned entries may have written any row.
        if std::mem::replace(&mut next, index + 1) < index.min(end) {
            history.skip();
        }
        if record.entry.entry_type != EntryType::CHANGES {
            return true;
        }
        let is_needed = |key: &[u8]| match rows::of_code(key) {
            // Later entries count, too: if code was deployed twice, the first entry may have
            // expired.
            Some(digest) => records.contains(&digest.to_string()),
            None => index < end && rows::of_storage(key).is_none_or(|it| addresses.contains(it)),
        };
        match Changes::of(&record) {
            Some(other) => {
                history.apply(other.written.into_iter().filter(|(key, _)| is_needed(key)))
            }
            None if index < end => history.skip(),
            None => {}
        }
        index < end || history.has_gap()
    })?;
    Ok(history)
}

/// Passes each record to `proceed` in order, until it returns `false`.
fn each(
    mut journal: Journal,
    mut proceed: impl FnMut(u64, Record) -> bool,
) -> Result<(), ExecuteError> {
    loop {
        match journal.read()? {
            Next::Commit(commit) => {
                let mut records = (commit.first..).zip(commit.pieces);
                if !records.all(|(index, it)| proceed(index, it)) {
                    return Ok(());
                }
            }
            Next::Broken { index, .. } => return Err(ExecuteError::Broken(index)),
            Next::End => return Ok(()),
            _ => {}
        }
    }
}

//! Pairs each `changes` entry with the contract call that made it.

use cmtp_spec::{EntryType, Status, Step, binding};

use crate::audit::finding::{Finding, What};
use crate::chain::Link;
use crate::hash::Digest;
use crate::journal::{Commit, Record};
use crate::mesh::ForwardedTarget;

/// [AUD-15] Returns whether the entry at `offset` is a `changes` entry that is not followed by a
/// complete, successful write in the same commit.
pub(crate) fn is_orphaned(commit: &Commit, offset: usize) -> bool {
    commit.pieces[offset].entry.entry_type == EntryType::CHANGES
        && preceding(commit, offset + 1).is_none()
}

/// Returns F of the `changes` entry before `offset`, if the entry at `offset` is a complete,
/// successful write.
pub(crate) fn preceding(commit: &Commit, offset: usize) -> Option<Digest> {
    let (write, before) = (commit.pieces.get(offset)?, commit.pieces.get(offset.checked_sub(1)?)?);
    let is_whole = write.begin == commit.first.saturating_add(offset as u64);
    let is_changes = before.entry.entry_type == EntryType::CHANGES;
    (is_changes && is_whole && is_successful_write(write)).then_some(before.entry.seal)
}

/// [AUD-15] Compares the layers of the entry at `index` with the `changes` entry before it.
pub(crate) fn check_named(
    index: u64,
    record: &Record,
    links: &[Link],
    changes: Option<Digest>,
) -> Option<Finding> {
    // [AUD-18] A peer's assemble layer names an entry of the peer's journal.
    if ForwardedTarget::is_opcode(record.entry.opcode) {
        return None;
    }
    let orphaned = Finding::at(index.saturating_sub(1), What::ChangesWithoutCall);
    let Some(assemble) = links.iter().find(|link| link.step() == Step::ASSEMBLE) else {
        return changes.map(|_| orphaned);
    };
    let named = assemble.layer().map(|layer| layer.literal(binding::CONTRACT_CHANGES));
    let is_paired = match (named, changes) {
        // An erased layer has only its core, which has no fields to compare.
        (None, Some(_)) => true,
        (Some(Some(named)), changes) => changes.is_some_and(|it| it.to_string() == named),
        (Some(None), Some(_)) => return Some(orphaned),
        // Every successful write changes at least one row.
        (_, None) => !is_successful_write(record),
    };
    (!is_paired).then(|| Finding::at(index, What::CallWithoutChanges))
}

/// Returns whether this node executed the write, and it succeeded.
fn is_successful_write(record: &Record) -> bool {
    record.entry.entry_type == EntryType::OUTCOME
        && record.entry.status < Status::BAD_REQUEST
        && !ForwardedTarget::is_opcode(record.entry.opcode)
}

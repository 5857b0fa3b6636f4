//! [ARC-9] The check of the erasure notes that a restore takes from an archive.
//!
//! The node destroys the keys that a note lists, and an audit compares only the note's entry.

use std::collections::BTreeMap;
use std::path::Path;

use cmtp_client_audit::{AuditError, Journal, Next, RecordKeys};
use cmtp_codec::journal::{Degree, Erasure, Record};
use cmtp_server_node::upload::ErasedMessage;

/// The notes that name each entry, each with its own index.
#[derive(Default)]
pub(super) struct ErasureNotes(BTreeMap<u64, Vec<(u64, ErasedMessage)>>);

impl ErasureNotes {
    /// Adds the entry at `index`, if it is an erasure note.
    pub(super) fn add(&mut self, index: u64, record: &Record) {
        if Degree::of(record.entry.entry_type).is_none() {
            return;
        }
        let pieces = Erasure::read(record).unwrap_or_default().pieces;
        let message = ErasedMessage::new(&record.entry, &pieces);
        for piece in pieces {
            self.0.entry(piece).or_default().push((index, message));
        }
    }

    /// Returns the index of a note that names anything but its own message, in the journal in `directory`.
    pub(super) fn find_changed(mut self, directory: &Path) -> Result<Option<u64>, AuditError> {
        let mut journal = Journal::open(directory, RecordKeys::Nowhere)?;
        self.0.retain(|index, _| !journal.base().is_pruned(*index));
        while !self.0.is_empty() {
            let commit = match journal.read()? {
                Next::Commit(commit) => commit,
                Next::FileEnd => continue,
                _ => break,
            };
            for (index, record) in (commit.first..).zip(&commit.pieces) {
                let mut notes = self.0.remove(&index).into_iter().flatten();
                if let Some((note, _)) = notes.find(|(_, it)| !it.has(index, &record.entry)) {
                    return Ok(Some(note));
                }
            }
        }
        Ok(self.0.into_values().flatten().next().map(|(note, _)| note))
    }
}

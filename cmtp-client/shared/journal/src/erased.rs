//! Tells a key that was destroyed on purpose from one that the disk has zeroed.

use cmtp_codec::Entry;
use cmtp_codec::journal::{Degree, Erasure, Expiry, IndexRanges, Record};
use cmtp_spec::EntryType;

/// [JRN-24] The entries that a journal records as erased or expired. Its notes can be added in any order.
#[derive(Clone, Debug, Default)]
pub struct ErasedEntries {
    ranges: IndexRanges,
    unreadable_note: Option<u64>,
}

impl ErasedEntries {
    /// Returns whether `entry` records an erasure or an expiry.
    pub const fn is_note(entry: &Entry) -> bool {
        matches!(entry.entry_type, EntryType::EXPIRED) || Degree::of(entry.entry_type).is_some()
    }

    /// Adds the entries that the record at `index` erases, if it is a note.
    pub fn add(&mut self, index: u64, record: &Record) {
        if !Self::is_note(&record.entry) {
            return;
        }
        if let Some(expiry) = Expiry::read(index, record) {
            expiry.pieces.into_iter().for_each(|range| self.ranges.insert(range));
        } else if let Some(erasure) = Erasure::read(record) {
            erasure.pieces.into_iter().for_each(|piece| self.ranges.insert(piece..=piece));
        } else {
            self.unreadable_note = self.unreadable_note.max(Some(index));
        }
    }

    /// Returns whether a note erases the entry `index`.
    pub fn contains(&self, index: u64) -> bool {
        self.ranges.contains(index)
    }

    /// Returns a note after the entry `index` that can't be read, and so may erase it.
    pub fn unreadable_note_after(&self, index: u64) -> Option<u64> {
        self.unreadable_note.filter(|note| *note > index)
    }
}

//! Finds the note that erases an entry. Each note is read at most once while the node runs.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::io;

use cmtp_journal::ErasedEntries;

use crate::journal::store::JournalStore;

/// The notes that have been read so far.
#[derive(Debug, Default)]
pub(super) struct Notes {
    erased: ErasedEntries,
    /// The index after the last entry that was read, by the first entry of its file.
    read: HashMap<u64, u64>,
}

impl Notes {
    /// Drops the positions in the files before `index`, which have been replaced.
    pub(super) fn forget_files_before(&mut self, index: u64) {
        self.read.retain(|first, _| *first >= index);
    }
}

impl JournalStore {
    /// Returns whether a later entry erases the entry `index`, or records its expiry.
    pub(crate) fn is_erased(&self, index: u64) -> io::Result<bool> {
        let mut notes = self.notes.lock();
        if notes.erased.contains(index) {
            return Ok(true);
        }
        let firsts = self.files_from(index);
        let ends = firsts.iter().skip(1).copied().chain([u64::MAX]);
        let mut files = Vec::from_iter(firsts.iter().copied().zip(ends));
        // Few segments have an erasure, and the newest ones have the expiry of most records that are still stored.
        files.sort_by_cached_key(|(first, _)| (!self.catalog.may_erase(*first), Reverse(*first)));
        let mut result = Ok(());
        for (first, end) in files {
            let read = self.read_notes(&mut notes, first, end);
            if notes.erased.contains(index) {
                return Ok(true);
            }
            result = result.and(read);
        }
        result.map(|()| false)
    }

    /// Returns the entry whose damage explains why the entry `index` has no key, although [`Self::is_erased`] is false.
    pub(super) fn cause_of_lost_key(&self, index: u64) -> u64 {
        self.notes.lock().erased.unreadable_note_after(index).unwrap_or(index)
    }

    /// Reads the new notes of the file that has the entries from `first` to before `end`.
    fn read_notes(&self, notes: &mut Notes, first: u64, end: u64) -> io::Result<()> {
        let mut next = notes.read.get(&first).copied().unwrap_or(first);
        let mut found = Vec::new();
        self.each_entry(next..end, |index, entry| {
            found.extend(ErasedEntries::is_note(&entry).then_some(index));
            next = index + 1;
        })?;
        self.each_remaining_piece(&found, |index, note| notes.erased.add(index, note))?;
        notes.read.insert(first, next);
        Ok(())
    }
}

//! The journal's base in memory, and reads that pass the entries which have left before it.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cmtp_codec::journal::Base;

use crate::journal::segment::Segment;
use crate::journal::store::{EntryBytes, JournalFile, JournalStore};

/// The cause of the error for a read of an entry that is pruned.
#[derive(Debug, thiserror::Error)]
#[error("entry {0} has expired, and is pruned")]
struct PrunedEntry(u64);

impl JournalStore {
    pub(crate) fn base(&self) -> Arc<Base> {
        Arc::clone(&self.base.read())
    }

    /// Replaces the files before `base` by its segments, which are in `dir`.
    pub(crate) fn set_base(&self, dir: &Path, base: Base) {
        let base = Arc::new(base);
        let guard = self.replacing.write();
        let mut files = self.files.write();
        *files = files.split_off(&base.index);
        for kept in &base.segments {
            files.insert(kept.span().start, JournalFile::Segment(Segment::of_kept(dir, kept)));
        }
        *self.base.write() = Arc::clone(&base);
        drop((files, guard));
        self.logs.write().extend(base.logs.iter().copied());
        self.last_time.fetch_max(base.time(), Ordering::Relaxed);
        self.catalog.follow(&base);
        self.filter_keys.remove_before(base.index);
        self.notes.lock().forget_files_before(base.index);
    }

    /// Returns the first entry of each commit before `index` that has opened a log, and that log's number.
    pub(crate) fn logs_before(&self, index: u64) -> Vec<(u64, u32)> {
        self.logs.read().range(..index).map(|(first, number)| (*first, *number)).collect()
    }

    /// Like [`Self::entries`], but starts with the first entry from `from` on that is not pruned. Also returns its index.
    pub(crate) fn stored_entries(
        &self,
        from: u64,
        max: usize,
    ) -> io::Result<(u64, Vec<EntryBytes>)> {
        loop {
            let first = self.base().stored_from(from).start;
            match self.entries(first, max) {
                // The base has just moved.
                Err(error) if is_pruned(&error) => {}
                entries => return Ok((first, entries?)),
            }
        }
    }
}

/// Returns whether a read has failed because its entry is pruned.
pub fn is_pruned(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<PrunedEntry>())
}

/// Turns the error for a pruned entry into `None`.
pub fn unless_pruned<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if is_pruned(&error) => Ok(None),
        read => read.map(Some),
    }
}

/// Readers take [`io::ErrorKind::NotFound`] for the journal's end, so this has another kind.
pub(super) fn pruned(index: u64) -> io::Error {
    io::Error::other(PrunedEntry(index))
}

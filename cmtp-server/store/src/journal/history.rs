//! Reads the journal again, to bring the index up to date.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_codec::Entry;
use cmtp_codec::journal::{Base, Record};
use cmtp_journal::files::{self, ENTRIES, WAL};
use cmtp_journal::{DamagedFile, Item};

use crate::journal::store::JournalStore;
use crate::journal::{JournalOpenError, damage_error};

/// A reader of the first entries of a journal, for replaying them.
pub struct History {
    dir: PathBuf,
    store: Arc<JournalStore>,
    entries: u64,
}

impl History {
    pub(super) const fn new(dir: PathBuf, store: Arc<JournalStore>, entries: u64) -> Self {
        Self { dir, store, entries }
    }

    /// Returns the number of entries.
    pub const fn entries(&self) -> u64 {
        self.entries
    }

    pub fn base(&self) -> Arc<Base> {
        self.store.base()
    }

    /// Reads the entry `index`, without its record.
    pub fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        Ok(self.store.entries(index, 1)?.first().and_then(Entry::from_bytes))
    }

    /// Visits those pieces in the ascending `ranges` whose entries `is_wanted` selects. Reads no other commits.
    /// A damaged piece can't be decrypted.
    pub fn each_piece(
        &self,
        ranges: impl Iterator<Item = RangeInclusive<u64>>,
        is_wanted: impl Fn(&Entry) -> bool,
        mut visit: impl FnMut(&Record),
    ) -> io::Result<()> {
        let mut wanted = Vec::new();
        for range in ranges {
            self.store.each_entry(*range.start()..range.end() + 1, |index, entry| {
                wanted.extend(is_wanted(&entry).then_some(index));
            })?;
        }
        self.store.each_remaining_piece(&wanted, |_, piece| visit(piece))
    }

    /// Reads the piece of entry `index`.
    pub fn piece(&self, index: u64) -> io::Result<Record> {
        self.store.piece(index)
    }

    /// Fails if the piece of entry `index` has a key that does not decrypt it, and records that entry as unreadable.
    pub fn check_decryption(&self, index: u64, piece: &Record) -> io::Result<()> {
        self.store.check_decryption(index, piece)
    }

    /// Returns whether a later entry erases the entry `index`, or records its expiry.
    pub fn is_erased(&self, index: u64) -> io::Result<bool> {
        self.store.is_erased(index)
    }

    /// Describes the loss of the key of entry `index`.
    pub fn damaged_key(&self, index: u64) -> DamagedFile {
        self.store.damaged_key(index)
    }

    /// Returns the error for a start that fails because of `damage`.
    pub fn error(&self, damage: DamagedFile) -> JournalOpenError {
        damage_error(&self.dir, damage)
    }

    /// Calls `visit` for each commit and gap, oldest first, starting with the one that holds entry `from`.
    /// Earlier commits are not read.
    pub fn read<E: From<JournalOpenError>>(
        &self,
        from: u64,
        mut visit: impl FnMut(Item) -> Result<(), E>,
    ) -> Result<(), E> {
        if from >= self.entries {
            return Ok(());
        }
        let mut reported = Instant::now();
        for first in self.store.files_from(from) {
            let extension = if self.store.segment(first).is_some() { ENTRIES } else { WAL };
            let path = files::path(&self.dir, self.store.file_of(first), extension);
            let io = |source| JournalOpenError::Io { path: path.clone(), source };
            for item in self.store.items_of(first, from).map_err(io)? {
                let item = item.map_err(io)?;
                let read = item.entries().start;
                visit(item)?;
                if reported.elapsed() >= PROGRESS_INTERVAL {
                    reported = Instant::now();
                    tracing::info!(read, entries = self.entries, "replaying the journal");
                }
            }
        }
        Ok(())
    }
}

/// Interval between progress messages during replay.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

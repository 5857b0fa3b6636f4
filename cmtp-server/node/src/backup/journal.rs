//! Copies the journal's files while the node may be writing to them.

use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use cmtp_codec::journal::{Degree, Scanned};
use cmtp_codec::{Entry, PublicKey};
use cmtp_journal::WalFile;
use cmtp_journal::base::{self, StoredBase};
use cmtp_journal::files::{self, ENTRIES, KEYS, RECORDS, WAL, name};
use cmtp_server_store::journal::{EntryBytes, JournalOpenError};

use crate::backup::files::copy_file;
use crate::backup::tree::LogCopy;
use crate::backup::{BackupError, at};

/// A copy of the journal in progress.
pub(super) struct JournalCopy<'a> {
    pub(super) from: PathBuf,
    pub(super) to: PathBuf,
    pub(super) node: PublicKey,
    pub(super) tree: &'a mut LogCopy,
    /// The time of the latest erasure among the copied entries, in microseconds since 1970.
    pub(super) erased: u64,
    /// The time of the latest copied entry, in the same unit.
    pub(super) last_entry: u64,
}

impl JournalCopy<'_> {
    /// Copies all files in order, and returns the number of entries.
    pub(super) fn all(&mut self, stored: &StoredBase) -> Result<u64, BackupError> {
        self.kept(stored)?;
        let (mut next, mut last) = (stored.base.index, None);
        loop {
            let first = match (self.file_from(next, last)?, last) {
                (None, Some(_)) => return Ok(next),
                // A restored journal may end at its base.
                (None, None) if next > 0 => return Ok(next),
                (Some(first), _) if first == next => first,
                // The node appended to the last write-ahead log after it was read, then started
                // another.
                (Some(_), Some(last)) => last,
                (found, None) => {
                    let path = found.map_or(self.from.clone(), |first| self.path(first, ENTRIES));
                    return Err(JournalOpenError::Missing { path, next }.into());
                }
            };
            let through = self.file(first)?;
            if last == Some(first) && through == next {
                let path = self.path(first, ENTRIES);
                return Err(JournalOpenError::Missing { path, next }.into());
            }
            (next, last) = (through, Some(first));
        }
    }

    /// Copies the base and its segments.
    fn kept(&mut self, StoredBase { base, is_damaged }: &StoredBase) -> Result<(), BackupError> {
        if base.index == 0 {
            return Ok(());
        }
        let intact =
            if *is_damaged { base::copy_path(&self.from) } else { self.from.join(base::NAME) };
        copy_file(&intact, &self.to.join(base::NAME))?;
        copy_file(&intact, &base::copy_path(&self.to))?;
        for segment in &base.segments {
            let entries = self.segment(files::id_of(segment))?;
            let mut entries = entries.iter().copied();
            for run in segment.runs() {
                let count = (run.end - run.start) as usize;
                self.take(run.start, &Vec::from_iter(entries.by_ref().take(count)))?;
            }
        }
        Ok(())
    }

    /// Returns the first entry of the next file that starts at `next` or later, other than `last`.
    fn file_from(&self, next: u64, last: Option<u64>) -> Result<Option<u64>, BackupError> {
        // A listing for each segment would take quadratic time.
        if last != Some(next) && self.path(next, ENTRIES).exists() {
            return Ok(Some(next));
        }
        let files = files::list(&self.from).map_err(at(&self.from))?;
        Ok(files.into_keys().find(|first| *first >= next && Some(*first) != last))
    }

    /// Copies the segment or write-ahead log that starts at entry `first`. Returns the next entry's
    /// index.
    fn file(&mut self, first: u64) -> Result<u64, BackupError> {
        for _ in 0..ATTEMPTS {
            let is_moved = self.path(first, ENTRIES).exists();
            match if is_moved { self.moved(first) } else { self.log(first) } {
                // The node moved the file in the meantime.
                Err(BackupError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                copied => return copied,
            }
        }
        Err(JournalOpenError::Missing { path: self.path(first, ENTRIES), next: first }.into())
    }

    fn moved(&mut self, first: u64) -> Result<u64, BackupError> {
        let entries = self.segment(first)?;
        self.take(first, &entries)?;
        Ok(first + entries.len() as u64)
    }

    /// Copies the files of a segment, and returns its entries.
    fn segment(&self, first: u64) -> Result<Vec<EntryBytes>, BackupError> {
        for extension in [RECORDS, KEYS, ENTRIES] {
            let to = self.to.join(name(first, extension));
            copy_file(&self.path(first, extension), &to)?;
            File::open(&to).and_then(|file| file.sync_all()).map_err(at(&to))?;
        }
        // It may have been copied as a write-ahead log before.
        let _none = fs::remove_file(self.to.join(name(first, WAL)));
        let path = self.to.join(name(first, ENTRIES));
        let entries = fs::read(&path).map_err(at(&path))?;
        Ok(entries.as_chunks().0.to_vec())
    }

    fn take(&mut self, first: u64, entries: &[EntryBytes]) -> Result<(), BackupError> {
        let entries_of = entries.iter().filter_map(Entry::from_bytes);
        let erased = entries_of.filter(|entry| Degree::of(entry.entry_type).is_some());
        self.erased = erased.map(|entry| entry.time).fold(self.erased, u64::max);
        let last = entries.last().and_then(Entry::from_bytes);
        self.last_entry = self.last_entry.max(last.map_or(0, |entry| entry.time));
        self.tree.take(first, entries)
    }

    fn log(&mut self, first: u64) -> Result<u64, BackupError> {
        let path = self.path(first, WAL);
        let file = WalFile::read(&self.from, &self.node, first).map_err(at(&path))?;
        let WalFile { bytes, scanned, .. } = file;
        let damaged = |damage| JournalOpenError::Damaged { path: path.clone(), damage };
        let Scanned { commits, end, .. } = scanned.map_err(damaged)?;
        let to = self.to.join(name(first, WAL));
        let write = || {
            let mut options = OpenOptions::new();
            let mut file = options.create(true).truncate(true).write(true).mode(0o600).open(&to)?;
            file.write_all(&bytes[..usize::try_from(end).unwrap_or(bytes.len())])?;
            // Keep the preallocated size, which the restored node expects.
            file.set_len(bytes.len() as u64)?;
            file.set_permissions(fs::metadata(&path)?.permissions())?;
            file.sync_all()
        };
        write().map_err(at(&to))?;
        let mut next = first;
        for (commit, _) in &commits {
            let entries: Vec<_> =
                commit.pieces.iter().map(|piece| piece.entry.to_bytes()).collect();
            self.take(next, &entries)?;
            next += entries.len() as u64;
        }
        Ok(next)
    }

    fn path(&self, first: u64, extension: &str) -> PathBuf {
        files::path(&self.from, first, extension)
    }
}

/// A node moves each log only once, so a retry finds it.
const ATTEMPTS: usize = 3;

//! Copies the journal's files while the node may be writing to them.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::journal::{Degree, Scanned, scan_and_repair};
use cmtp_codec::{Entry, PublicKey};

use crate::node::backup::files::copy_file;
use crate::node::backup::tree::LogCopy;
use crate::node::backup::{BackupError, at};
use crate::storage::journal::{EntryBytes, JournalOpenError};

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
    pub(super) fn all(&mut self) -> Result<u64, BackupError> {
        let (mut next, mut last) = (0, None);
        loop {
            let files = self.files()?;
            let first = match (files.range(next..).find(|first| Some(**first) != last), last) {
                (None, Some(_)) => return Ok(next),
                (Some(&first), _) if first == next => first,
                // The node appended to the last write-ahead log after it was read, then started
                // another.
                (Some(_), Some(last)) => last,
                (found, None) => {
                    let path = found.map_or(self.from.clone(), |first| self.path(*first, ENTRIES));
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

    /// Returns the index of the first entry of each file.
    fn files(&self) -> Result<BTreeSet<u64>, BackupError> {
        let mut files = BTreeSet::new();
        for entry in fs::read_dir(&self.from).map_err(at(&self.from))? {
            let path = entry.map_err(at(&self.from))?.path();
            let is_journal_file =
                path.extension().is_some_and(|extension| extension == ENTRIES || extension == WAL);
            let first = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
            files.extend(first.filter(|_| is_journal_file));
        }
        Ok(files)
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
        for extension in [RECORDS, KEYS, ENTRIES] {
            let to = self.to.join(name(first, extension));
            copy_file(&self.path(first, extension), &to)?;
            File::open(&to).and_then(|file| file.sync_all()).map_err(at(&to))?;
        }
        // It may have been copied as a write-ahead log before.
        let _none = fs::remove_file(self.to.join(name(first, WAL)));
        let path = self.to.join(name(first, ENTRIES));
        let entries = fs::read(&path).map_err(at(&path))?;
        let (entries, _) = entries.as_chunks::<{ Entry::LENGTH }>();
        self.take(first, entries)?;
        Ok(first + entries.len() as u64)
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
        let (bytes, Scanned { commits, end, .. }) = self.read_log(first, &path)?;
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

    fn read_log(&self, first: u64, path: &Path) -> Result<(Bytes, Scanned), BackupError> {
        let mut attempts = 0;
        loop {
            let mut bytes = Bytes::from(fs::read(path).map_err(at(path))?);
            // A log is renamed before it is reused. If it still has its name, the read was intact.
            fs::metadata(path).map_err(at(path))?;
            match scan_and_repair(&mut bytes, &self.node, first) {
                Ok((scanned, _)) => return Ok((bytes, scanned)),
                // A read that overlaps two commits can look like damage, so retry.
                Err(_) if attempts < ATTEMPTS => attempts += 1,
                Err(damage) => {
                    let path = path.to_owned();
                    return Err(JournalOpenError::Damaged { path, damage }.into());
                }
            }
            sleep(RETRY_DELAY);
        }
    }

    fn path(&self, first: u64, extension: &str) -> PathBuf {
        self.from.join(name(first, extension))
    }
}

fn name(first: u64, extension: &str) -> String {
    format!("{first:020}.{extension}")
}

/// Extensions of the journal's files.
const WAL: &str = "wal";
const ENTRIES: &str = "entries";
const RECORDS: &str = "records";
const KEYS: &str = "keys";
/// Enough, because a node moves a log only once and writes a commit within one retry delay.
const ATTEMPTS: usize = 8;
const RETRY_DELAY: Duration = Duration::from_millis(20);

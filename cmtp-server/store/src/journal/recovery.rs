//! Crash recovery: removes incomplete files, discards a torn last commit, and locates the
//! commits.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::platform;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{HEADER, Scanned};
use cmtp_journal::files::{self, FileKind, RECORDS, WAL};
use cmtp_journal::{WalFile, catalog};

use crate::files::{allocate, is_full};
use crate::index::Seals;
use crate::journal::history::History;
use crate::journal::lock::{LOCK, lock};
use crate::journal::offsets::SegmentSummary;
use crate::journal::reserve::is_reserve;
use crate::journal::segment::Segment;
use crate::journal::store::JournalStore;
use crate::journal::wal::{self, UNFINISHED, Wal};
use crate::journal::{JournalOpenError, JournalReport, REPAIR_ADVICE, base, read_error};
use crate::node_keys::NodeKeys;

/// A locked journal after crash recovery, before its writer has started.
pub struct RecoveredJournal {
    dir: PathBuf,
    pub(super) lock: File,
    pub(super) report: JournalReport,
    pub(super) store: Arc<JournalStore>,
    /// WAL files that were moved but not yet removed when the node crashed.
    pub(super) moved: Vec<PathBuf>,
    /// First entry index of each WAL file that still has to be moved.
    pub(super) full: Vec<u64>,
    /// First entry index of the current WAL file.
    pub(super) first: u64,
    pub(super) wal: Wal<File>,
}

impl RecoveredJournal {
    /// Locks and recovers the journal, and locates its commits. Creates a WAL file if there is
    /// none. Does not read the records of segments.
    pub fn recover(
        dir: &Path,
        segment_bytes: u64,
        keys: &NodeKeys,
    ) -> Result<Self, JournalOpenError> {
        let lock = lock(dir)?;
        remove_files(dir, |name| is_unfinished(name) && !is_reserve(name))?;
        let node = &keys.public();
        let store = Arc::new(JournalStore::new(dir, keys));
        let base = base::open(dir, keys)?;
        let mut report = JournalReport { entries: base.index, ..JournalReport::default() };
        store.set_base(dir, base);
        let (mut wal_files, mut moved) = (Vec::new(), Vec::new());
        let listed = files::list(dir);
        let listed =
            listed.map_err(|source| JournalOpenError::Io { path: dir.to_owned(), source })?;
        for (&first, &kind) in listed.range(report.entries..) {
            if first != report.entries {
                let path = files::path(dir, first, kind.extension());
                return Err(JournalOpenError::Missing { path, next: report.entries });
            }
            let path = files::path(dir, first, WAL);
            let io = |source| JournalOpenError::Io { path: path.clone(), source };
            if let FileKind::Segment { wal_remains } = kind {
                let segment = Segment::new(dir, first);
                let summary = match store.catalog.summary(first) {
                    Some(summary) => summary,
                    None => read_summary(dir, &segment, node)?,
                };
                report.entries = report.entries.max(summary.next);
                report.commits += summary.commits;
                store.add_segment(first, segment, summary);
                moved.extend(wal_remains.then_some(path));
                continue;
            }
            let WalFile { bytes, scanned, corrected, .. } =
                WalFile::read(dir, node, first).map_err(io)?;
            let scanned = scanned
                .map_err(|damage| JournalOpenError::Damaged { path: path.clone(), damage })?;
            let file = OpenOptions::new().read(true).write(true).open(&path).map_err(io)?;
            for at in corrected {
                let written = file.write_all_at(&[bytes[at]], at as u64);
                written.and_then(|()| file.sync_data()).map_err(io)?;
                tracing::warn!(file = %path.display(), "repaired a flipped bit; check the disk and the memory");
                report.flipped_bits += 1;
            }
            let size = discard_torn_tail(&file, &scanned).map_err(io)?;
            for (commit, _) in &scanned.commits {
                store.log_opened(commit);
                report.entries += commit.pieces.len() as u64;
            }
            report.commits += scanned.commits.len() as u64;
            report.torn |= scanned.torn;
            let offsets = scanned.commits.iter().map(|(commit, at)| (commit.first, *at)).collect();
            store.add_wal(first, file.try_clone().map_err(io)?, offsets);
            wal_files.push((first, Wal::new(file, scanned.end, size)));
        }
        // Only now is the base known to be that of these files.
        base::finish(dir, &store.base())
            .map_err(|source| JournalOpenError::Io { path: dir.to_owned(), source })?;
        let (first, wal) = match wal_files.pop() {
            Some(log) => log,
            None => {
                let (first, size) = (report.entries, segment_bytes);
                let path = files::path(dir, first, WAL);
                let io = |source| JournalOpenError::Io { path: path.clone(), source };
                let file = wal::create(&path, node, first, size).map_err(io)?;
                store.add_wal(first, file.try_clone().map_err(io)?, Vec::new());
                (first, Wal::new(file, HEADER as u64, size))
            }
        };
        let full = wal_files.into_iter().map(|(first, _)| first).collect();
        store.synced(report.entries);
        Ok(Self { dir: dir.to_owned(), lock, report, store, moved, full, first, wal })
    }

    /// Returns a summary of the journal.
    pub const fn report(&self) -> &JournalReport {
        &self.report
    }

    /// Returns a lookup of each entry's seal hash F, for opening the index before the journal is
    /// replayed.
    pub fn seals(&self) -> Box<Seals> {
        let (store, dir) = (Arc::clone(&self.store), self.dir.clone());
        Box::new(move |entry| {
            store.sync(&dir, entry)?;
            store.seal(entry)
        })
    }

    /// Returns a reader of all entries.
    pub fn history(&self) -> History {
        History::new(self.dir.clone(), Arc::clone(&self.store), self.report.entries)
    }
}

/// Checks that `segment` belongs to `node`, and reads its summary.
fn read_summary(
    dir: &Path,
    segment: &Segment,
    node: &PublicKey,
) -> Result<SegmentSummary, JournalOpenError> {
    let io =
        |source| JournalOpenError::Io { path: files::path(dir, segment.first(), RECORDS), source };
    match segment.check_header(node) {
        // [JRN-24] The other files show that the journal is this node's.
        Err(error)
            if error.kind() == io::ErrorKind::InvalidData
                && files::node_of(dir).map_err(read_error)? == Some(*node) =>
        {
            tracing::warn!("{error}; {REPAIR_ADVICE}");
        }
        checked => checked.map_err(io)?,
    }
    segment.summary().map_err(io)
}

/// Zeroes everything after the last complete commit, so that it is never mistaken for a commit.
/// Returns the file's size.
fn discard_torn_tail(file: &File, scanned: &Scanned) -> io::Result<u64> {
    let size = file.metadata()?.len();
    if !fill_holes(file, scanned.end, size)? {
        // The disk is full. Shrink the file to its contents; the writer grows it later.
        file.set_len(scanned.end)?;
        file.sync_all()?;
        return Ok(scanned.end);
    }
    if scanned.torn {
        // [JRN-7] This looks the same as larger damage to a commit whose callers have their responses.
        tracing::warn!(
            "discarded the journal's incomplete last commit; this is normal after a crash, but a damaged disk can cause it too"
        );
        file.set_len(scanned.end)?;
        allocate(file, scanned.end..size)?;
        file.sync_all()?;
    }
    // The last commit may exist only in the page cache, and after a failed sync the kernel treats
    // it as written. New commits build on it, so write and sync it again.
    let at = scanned.end - scanned.last.len() as u64;
    file.write_all_at(&scanned.last, at)?;
    file.sync_data()?;
    Ok(size)
}

/// Reallocates the space that a sparse copy lost: a copy has holes where the node never wrote.
/// Returns `false` if the disk is full.
fn fill_holes(file: &File, end: u64, size: u64) -> io::Result<bool> {
    let allocated = file.metadata()?.blocks().saturating_mul(512);
    if allocated >= size || end >= size {
        return Ok(true);
    }
    let filled = platform::allocate(file, end..size);
    // Ignore other errors. If the file system cannot allocate, or under-reports its blocks, the
    // file is no worse than before.
    Ok(!filled.is_err_and(|error| is_full(&error)))
}

/// Removes the files that an open journal has added to `dir`, and that are no part of it.
pub fn remove_working_files(dir: &Path) -> Result<(), JournalOpenError> {
    remove_files(dir, |name| name == LOCK || name == catalog::NAME || is_unfinished(name))
}

fn remove_files(dir: &Path, is_unwanted: impl Fn(&OsStr) -> bool) -> Result<(), JournalOpenError> {
    let io = |source| JournalOpenError::Io { path: dir.to_owned(), source };
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        // Formats 4 to 6 may have an empty directory with the name of an unfinished file.
        if path.file_name().is_some_and(&is_unwanted) && !path.is_dir() {
            fs::remove_file(&path).map_err(io)?;
        }
    }
    Ok(())
}

fn is_unfinished(name: &OsStr) -> bool {
    let extension = Path::new(name).extension().and_then(OsStr::to_str);
    extension.is_some_and(|it| it.ends_with(UNFINISHED))
}

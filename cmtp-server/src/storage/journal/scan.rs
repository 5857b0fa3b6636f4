//! Read-only scanning of a journal's directory. A node may be running on it.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, Scanned, scan_and_repair};

use crate::storage::journal::JournalOpenError;
use crate::storage::journal::mover::open_segment;
use crate::storage::journal::segment::ENTRIES;
use crate::storage::journal::wal::{self, WAL};

/// A summary of a journal's contents when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalReport {
    /// Total number of entries.
    pub entries: u64,
    /// Total number of commits.
    pub commits: u64,
    /// Whether the WAL ended in an incomplete commit, which was left out. Unless the disk has damaged it,
    /// nothing in it had been acknowledged.
    pub torn: bool,
    /// The number of commits in the WAL that had one flipped bit. Every reader corrects these bits, and a
    /// node's start also corrects the file.
    pub flipped_bits: u64,
}

/// A read-only pass over a journal's commits, in order.
pub(crate) struct JournalWalk<'a> {
    dir: &'a Path,
    node: &'a PublicKey,
    next: u64,
    report: JournalReport,
}

impl<'a> JournalWalk<'a> {
    pub(crate) const fn new(dir: &'a Path, node: &'a PublicKey) -> Self {
        let report = JournalReport { entries: 0, commits: 0, torn: false, flipped_bits: 0 };
        Self { dir, node, next: 0, report }
    }

    /// Calls `visit` for every commit.
    pub(crate) fn all(
        &mut self,
        mut visit: impl FnMut(&Commit),
    ) -> Result<JournalReport, JournalOpenError> {
        for (first, kind) in files(self.dir)? {
            match kind {
                FileKind::Segment { .. } => self.segment(first, &mut visit)?,
                FileKind::Wal => match self.log(first, &mut visit) {
                    // A running node has moved the file since it was listed.
                    Err(JournalOpenError::Io { source, .. })
                        if source.kind() == io::ErrorKind::NotFound =>
                    {
                        self.segment(first, &mut visit)?;
                    }
                    read => read?,
                },
            }
        }
        Ok(self.report.clone())
    }

    fn segment(
        &mut self,
        first: u64,
        visit: &mut impl FnMut(&Commit),
    ) -> Result<(), JournalOpenError> {
        check_contiguous(self.dir, first, ENTRIES, self.next)?;
        let path = wal::path(self.dir, first, ENTRIES);
        open_segment(self.dir, self.node, first, |commit| self.take(commit, visit))
            .map(drop)
            .map_err(|source| JournalOpenError::Io { path, source })
    }

    fn log(&mut self, first: u64, visit: &mut impl FnMut(&Commit)) -> Result<(), JournalOpenError> {
        check_contiguous(self.dir, first, WAL, self.next)?;
        let (scanned, repairs) = read_wal(self.dir, self.node, first)?;
        scanned.commits.iter().for_each(|(commit, _)| self.take(commit, visit));
        self.report.torn |= scanned.torn;
        self.report.flipped_bits += repairs.len() as u64;
        Ok(())
    }

    fn take(&mut self, commit: &Commit, visit: &mut impl FnMut(&Commit)) {
        self.next = commit.first + commit.pieces.len() as u64;
        self.report.entries = self.next;
        self.report.commits += 1;
        visit(commit);
    }
}

/// The form in which a range of entries is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    Wal,
    Segment { wal_remains: bool },
}

/// Lists the journal's files by the index of their first entry.
pub(super) fn files(dir: &Path) -> Result<BTreeMap<u64, FileKind>, JournalOpenError> {
    let io = |source| JournalOpenError::Io { path: dir.to_owned(), source };
    let (mut wal_files, mut moved) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(dir).map_err(io)? {
        let path = entry.map_err(io)?.path();
        wal_files.extend(wal::first_of(&path, WAL));
        moved.extend(wal::first_of(&path, ENTRIES));
    }
    let mut files: BTreeMap<_, _> =
        wal_files.into_iter().map(|first| (first, FileKind::Wal)).collect();
    for first in moved {
        let wal_remains = files.contains_key(&first);
        files.insert(first, FileKind::Segment { wal_remains });
    }
    Ok(files)
}

/// Checks that a file starts at entry `next`. Otherwise, entries are missing before it.
pub(super) fn check_contiguous(
    dir: &Path,
    first: u64,
    extension: &str,
    next: u64,
) -> Result<(), JournalOpenError> {
    if first == next {
        return Ok(());
    }
    Err(JournalOpenError::Missing { path: wal::path(dir, first, extension), next })
}

/// The correct value of a byte in a WAL file.
pub(super) struct Repair {
    pub(super) offset: u64,
    pub(super) byte: u8,
}

/// [JRN-7] Reads a WAL file's commits, and corrects one flipped bit in each. Does not change the file.
pub(super) fn read_wal(
    dir: &Path,
    node: &PublicKey,
    first: u64,
) -> Result<(Scanned, Vec<Repair>), JournalOpenError> {
    let path = wal::path(dir, first, WAL);
    let io = |source| JournalOpenError::Io { path: path.clone(), source };
    let read = || {
        let mut bytes = fs::read(&path).map_err(io)?.into();
        // A moved WAL file is renamed before it is overwritten for reuse. If the name still exists,
        // the read was intact.
        fs::metadata(&path).map_err(io)?;
        let damaged = |damage| JournalOpenError::Damaged { path: path.clone(), damage };
        let (scanned, changed) = scan_and_repair(&mut bytes, node, first).map_err(damaged)?;
        let repair = |at: usize| Repair { offset: at as u64, byte: bytes[at] };
        Ok((scanned, changed.into_iter().map(repair).collect()))
    };
    let mut scanned = read();
    // A read that races with a running node can see a partial commit followed by the next one. That
    // looks like damage, so retry.
    for _ in 1..ATTEMPTS {
        if matches!(scanned, Err(JournalOpenError::Damaged { .. })) {
            scanned = read();
        }
    }
    scanned
}

/// Number of times a WAL file is read before it is reported as damaged.
const ATTEMPTS: usize = 3;

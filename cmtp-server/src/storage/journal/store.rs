//! Lookup of journal entries by index, across WAL files and segments.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_codec::journal::{Commit, Record, scan_and_repair};
use cmtp_codec::{Digest, Entry, PublicKey};
use parking_lot::{Mutex, RwLock};

use crate::descriptors;
use crate::storage::journal::body::{read_body, read_repaired_body};
use crate::storage::journal::offsets::SegmentSummary;
use crate::storage::journal::segment::{ENTRIES, Segment};
use crate::storage::journal::wal;

/// The table of journal files. The writer appends to it, and any thread can read it.
#[derive(Debug, Default)]
pub(crate) struct JournalStore {
    files: RwLock<BTreeMap<u64, JournalFile>>,
    recent: Mutex<RecentEntries>,
    /// Transparency log numbers, by the first entry index of the commit that opened each log.
    logs: RwLock<BTreeMap<u64, u32>>,
    /// Time of the newest commit, in microseconds since 1970.
    last_time: AtomicU64,
    /// The number of entries that are known to be durable.
    durable: AtomicU64,
    /// Number of key destructions since the store was opened.
    erasures: AtomicU64,
    /// Write-locked while a segment's records and offsets files are replaced.
    replacing: RwLock<()>,
    /// The last entry that could not be read.
    unreadable: Mutex<Option<UnreadableEntry>>,
}

/// An entry that the journal has, but could not read.
#[derive(Clone, Debug)]
pub(crate) struct UnreadableEntry {
    pub(crate) index: u64,
    pub(crate) cause: String,
}

/// A cache of the newest entries for followers. Reading them from the WAL would mean reading their
/// records too.
#[derive(Debug, Default)]
struct RecentEntries {
    /// Index of the first cached entry.
    first: u64,
    entries: VecDeque<EntryBytes>,
}

/// An entry in the encoding that is hashed.
pub(crate) type EntryBytes = [u8; Entry::LENGTH];

/// A file of the journal.
#[derive(Clone, Debug)]
enum JournalFile {
    /// A WAL file, with the first entry index and byte offset of each commit, in ascending order.
    Wal(Arc<File>, Vec<(u64, u64)>),
    /// A segment. Its offsets stay on disk, because the number of segments is unbounded.
    Segment(Segment),
}

impl JournalFile {
    /// Reads the commit at byte `at`.
    fn read(&self, at: u64) -> io::Result<Commit> {
        match self {
            Self::Wal(log, _) => read_wal(log, at),
            Self::Segment(segment) => segment.read(at).map(|(commit, _)| commit),
        }
    }
}

/// The location of a commit.
enum CommitLocation {
    Wal(Arc<File>, u64),
    Segment(Segment),
}

/// Reads the commit at byte `at` of a WAL file.
fn read_wal(log: &File, at: u64) -> io::Result<Commit> {
    let body = match read_body(log, at) {
        Ok((body, _)) => body,
        Err(error) => read_repaired_body(log, at).ok_or(error)?,
    };
    let damaged =
        || io::Error::new(io::ErrorKind::InvalidData, "the journal's write-ahead log is damaged");
    Commit::decode(body).ok_or_else(damaged)
}

impl JournalStore {
    /// Adds a WAL file that starts at entry `first`.
    pub(crate) fn add_wal(&self, first: u64, file: File, commits: Vec<(u64, u64)>) {
        self.files.write().insert(first, JournalFile::Wal(Arc::new(file), commits));
    }

    /// Adds a segment, replacing the WAL file that it was made from.
    pub(crate) fn add_segment(&self, first: u64, segment: Segment, summary: SegmentSummary) {
        let SegmentSummary { opened, time, .. } = summary;
        self.last_time.fetch_max(time, Ordering::Relaxed);
        self.logs.write().extend(opened);
        self.files.write().insert(first, JournalFile::Segment(segment));
    }

    /// Records a commit that was written at byte `at` of the current WAL file.
    pub(crate) fn committed(&self, commit: &Commit, at: u64) {
        self.log_opened(commit);
        if let Some(JournalFile::Wal(_, commits)) = self.files.write().values_mut().next_back() {
            commits.push((commit.first, at));
        }
        self.recent.lock().push(commit);
    }

    /// Returns the index after the newest entry written since the store was opened, or 0 if none
    /// was.
    pub(crate) fn written(&self) -> u64 {
        let recent = self.recent.lock();
        recent.first + recent.entries.len() as u64
    }

    /// Records that the first `next` entries are durable.
    pub(crate) fn synced(&self, next: u64) {
        self.durable.store(next, Ordering::Relaxed);
    }

    /// Counts a destruction of keys, after it happened.
    pub(crate) fn erased(&self) {
        self.erasures.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn erasures(&self) -> u64 {
        self.erasures.load(Ordering::Acquire)
    }

    /// Makes entry `index` and all earlier entries durable, without waiting up to a second for the
    /// writer.
    pub(crate) fn sync(&self, dir: &Path, index: u64) -> io::Result<()> {
        if index < self.durable.load(Ordering::Relaxed) {
            return Ok(());
        }
        let first = {
            let files = self.files.read();
            files.range(..=index).next_back().map(|(first, _)| *first)
        };
        // Open a separate descriptor. The kernel reports a sync error once per open file, and the
        // writer must see it too.
        match first.map(|first| File::open(wal::path(dir, first, wal::WAL))) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Some(Ok(log)) => log.sync_data(),
            // Segments are already durable.
            _ => Ok(()),
        }
    }

    /// Returns the time of the newest entry in microseconds since 1970, or 0 if there is none.
    pub(crate) fn last_time(&self) -> u64 {
        self.last_time.load(Ordering::Relaxed)
    }

    /// Records the next commit's time, and the transparency log that it opens, if any.
    pub(crate) fn log_opened(&self, commit: &Commit) {
        self.last_time.store(commit.time, Ordering::Relaxed);
        if let Some(number) = commit.opened_log() {
            let mut logs = self.logs.write();
            logs.insert(commit.first, number);
        }
    }

    /// Returns the transparency log number of the commit that starts at entry `first`.
    pub(crate) fn log_of(&self, first: u64) -> u32 {
        let logs = self.logs.read();
        logs.range(..=first).next_back().map_or(0, |(_, &number)| number)
    }

    /// Returns the index at which the log of entry `index` ends, unless it is the current log.
    pub(crate) fn log_end(&self, index: u64) -> Option<u64> {
        let logs = self.logs.read();
        logs.range(index.saturating_add(1)..).next().map(|(&first, _)| first)
    }

    /// Returns entries starting at `from`: at least one, and about `max` at most. The result is
    /// empty if there are none yet.
    pub(crate) fn entries(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        if let Some(entries) = self.recent.lock().get(from, max) {
            return Ok(entries);
        }
        let mut entries = Vec::new();
        while entries.len() < max {
            let next = from + entries.len() as u64;
            if let Some(CommitLocation::Segment(segment)) = self.find(next) {
                let moved = segment.entries_from(next, max - entries.len())?;
                if !moved.is_empty() {
                    entries.extend(moved);
                    continue;
                }
            }
            let commit = match self.read(next) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && !entries.is_empty() => {
                    break;
                }
                read => read?,
            };
            let skip = usize::try_from(next - commit.first).unwrap_or(usize::MAX);
            entries.extend(commit.pieces.iter().skip(skip).map(|piece| piece.entry.to_bytes()));
        }
        Ok(entries)
    }

    /// Lazily reads the commits of the file that starts at entry `first`, starting with the commit
    /// that holds entry `from`.
    pub(crate) fn commits_of(
        &self,
        first: u64,
        from: u64,
    ) -> io::Result<impl Iterator<Item = io::Result<Commit>> + use<>> {
        let file = self.files.read().get(&first).cloned();
        let file = file.ok_or_else(|| missing(first))?;
        let commits = match &file {
            JournalFile::Wal(_, commits) => commits.clone(),
            JournalFile::Segment(segment) => segment.offsets()?.commits,
        };
        let skipped = commits.partition_point(|(first, _)| *first <= from).saturating_sub(1);
        Ok(commits.into_iter().skip(skipped).map(move |(_, at)| file.read(at)))
    }

    /// Returns the first entry index of each file, starting with the file that holds entry `from`.
    pub(crate) fn files_from(&self, from: u64) -> Vec<u64> {
        let files = self.files.read();
        let start = files.range(..=from).next_back().map_or(from, |(first, _)| *first);
        files.range(start..).map(|(first, _)| *first).collect()
    }

    /// Returns an entry's seal hash F, or `None` if the entry does not exist.
    pub(crate) fn seal(&self, index: u64) -> io::Result<Option<Digest>> {
        match self.entries(index, 1) {
            Ok(entries) => Ok(entries.first().and_then(Entry::from_bytes).map(|entry| entry.seal)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Calls `visit` for every entry and its index. Does not read the records of segments.
    pub(crate) fn each_entry(&self, mut visit: impl FnMut(u64, &EntryBytes)) -> io::Result<()> {
        for first in self.files_from(0) {
            let file = self.files.read().get(&first).cloned();
            match file.ok_or_else(|| missing(first))? {
                JournalFile::Segment(segment) => {
                    let entries = segment.entries()?;
                    (first..).zip(&entries).for_each(|(index, entry)| visit(index, entry));
                }
                JournalFile::Wal(_, commits) => {
                    for (at, _) in commits {
                        // The file may have been moved by now.
                        let commit = self.read(at)?;
                        for (index, piece) in (commit.first..).zip(&commit.pieces) {
                            visit(index, &piece.entry.to_bytes());
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the segment that holds entry `index` and its first entry index, or `None` while the
    /// entry is in the WAL.
    pub(crate) fn segment(&self, index: u64) -> Option<(Segment, u64)> {
        match self.find(index)? {
            CommitLocation::Segment(segment) => Some((segment.clone(), segment.first())),
            CommitLocation::Wal(..) => None,
        }
    }

    /// Returns the entries of the segment that holds entry `index`, once the next file has begun.
    pub(crate) fn segment_range(&self, index: u64) -> Option<Range<u64>> {
        let files = self.files.read();
        let (&first, file) = files.range(..=index).next_back()?;
        let (&end, _) = files.range(index.checked_add(1)?..).next()?;
        matches!(file, JournalFile::Segment(_)).then_some(first..end)
    }

    /// Reads the commit that holds entry `index`.
    pub(crate) fn read(&self, index: u64) -> io::Result<Commit> {
        let _guard = self.replacing.read();
        let commit = match self.find(index).ok_or_else(|| missing(index))? {
            CommitLocation::Segment(segment) => segment.commit_of(index),
            CommitLocation::Wal(log, at) => {
                read_wal(&log, at).or_else(|error| match self.find(index) {
                    // The WAL file was moved and overwritten for reuse between the lookup and the
                    // read.
                    Some(CommitLocation::Segment(segment)) => segment.commit_of(index),
                    _ => Err(error),
                })
            }
        };
        let commit = commit.inspect_err(|error| self.set_unreadable(index, error))?;
        let is_there = index < commit.first + commit.pieces.len() as u64;
        if is_there { Ok(commit) } else { Err(missing(index)) }
    }

    /// Fails if the piece of entry `index` has a key that does not decrypt it. No checksum covers the
    /// keys of a segment, and such a piece would otherwise be taken for an erased one.
    pub(crate) fn check_key(&self, index: u64, piece: &Record) -> io::Result<()> {
        if !piece.has_damaged_key() {
            return Ok(());
        }
        let error = io::Error::new(io::ErrorKind::InvalidData, "the key of a record is damaged");
        self.set_unreadable(index, &error);
        Err(error)
    }

    /// Returns the last entry that could not be read.
    pub(crate) fn unreadable(&self) -> Option<UnreadableEntry> {
        self.unreadable.lock().clone()
    }

    /// Reads that entry again, and forgets it if the error has passed.
    pub(crate) fn retry_unreadable(&self) {
        let Some(UnreadableEntry { index, .. }) = self.unreadable() else { return };
        if self.piece(index).and_then(|piece| self.check_key(index, &piece)).is_ok() {
            self.unreadable.lock().take_if(|entry| entry.index == index);
        }
    }

    fn set_unreadable(&self, index: u64, error: &io::Error) {
        if !descriptors::ran_out(error) {
            *self.unreadable.lock() = Some(UnreadableEntry { index, cause: error.to_string() });
        }
    }

    /// Rewrites a segment's records without the ciphertexts whose keys were destroyed.
    pub(crate) fn compact(&self, first: u64, node: &PublicKey) -> io::Result<()> {
        let (segment, _) = self.segment(first).ok_or_else(|| missing(first))?;
        let records = segment.emptied(node, self.commits_of(first, first)?)?;
        let _guard = self.replacing.write();
        records.finish().map(drop)
    }

    /// Reads the piece of entry `index`.
    pub(crate) fn piece(&self, index: u64) -> io::Result<Record> {
        let mut commit = self.read(index)?;
        let offset = usize::try_from(index - commit.first).map_err(|_too_far| missing(index))?;
        if offset >= commit.pieces.len() {
            return Err(missing(index));
        }
        Ok(commit.pieces.swap_remove(offset))
    }

    /// Reads the pieces of these ascending entries. Stops once the commits read add up to `bytes`.
    pub(crate) fn pieces(&self, entries: &[u64], bytes: usize) -> io::Result<Vec<Record>> {
        let (mut pieces, mut read) = (Vec::new(), 0);
        while read < bytes
            && let Some(&next) = entries.get(pieces.len())
        {
            let commit = self.read(next)?;
            let piece = |index: &u64| {
                commit.pieces.get(usize::try_from(index.checked_sub(commit.first)?).ok()?)
            };
            pieces.extend(entries[pieces.len()..].iter().map_while(piece).cloned());
            read += commit.size();
        }
        Ok(pieces)
    }

    /// Locates the commit that holds entry `index`. Does no I/O under the lock, because the writer
    /// waits for it.
    fn find(&self, index: u64) -> Option<CommitLocation> {
        match self.files.read().range(..=index).next_back()?.1 {
            JournalFile::Segment(segment) => Some(CommitLocation::Segment(segment.clone())),
            JournalFile::Wal(log, commits) => {
                let after = commits.partition_point(|(first, _)| *first <= index);
                let (_, at) = commits[..after].last()?;
                Some(CommitLocation::Wal(Arc::clone(log), *at))
            }
        }
    }
}

impl RecentEntries {
    fn push(&mut self, commit: &Commit) {
        if self.first + self.entries.len() as u64 != commit.first {
            (self.first, self.entries) = (commit.first, VecDeque::new());
        }
        self.entries.extend(commit.pieces.iter().map(|piece| piece.entry.to_bytes()));
        let surplus = self.entries.len().saturating_sub(RECENT);
        self.entries.drain(..surplus);
        self.first += surplus as u64;
    }

    /// Returns `None` if entry `from` is older than the cache or does not exist yet.
    fn get(&self, from: u64, max: usize) -> Option<Vec<EntryBytes>> {
        let skip = usize::try_from(from.checked_sub(self.first)?).ok()?;
        let entries: Vec<_> = self.entries.iter().skip(skip).take(max).copied().collect();
        (!entries.is_empty()).then_some(entries)
    }
}

fn missing(index: u64) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no entry {index}"))
}

/// Returns the time of the newest entry of the journal in `dir`, in microseconds since 1970, or 0
/// if there is none. Does not open the journal, so a node may be running.
pub(crate) fn last_time(dir: &Path, node: &PublicKey) -> io::Result<u64> {
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        files => files?,
    };
    let mut firsts = BTreeSet::new();
    for file in files {
        let path = file?.path();
        firsts.extend(wal::first_of(&path, wal::WAL));
        firsts.extend(wal::first_of(&path, ENTRIES));
    }
    for &first in firsts.iter().rev() {
        let log = match fs::read(wal::path(dir, first, wal::WAL)) {
            // The file was moved, possibly just now.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            log => scan_and_repair(&mut log?.into(), node, first).ok(),
        };
        let time = match log {
            Some((scanned, _)) => scanned.commits.last().map(|(commit, _)| commit.time),
            None => {
                let entries = Segment::open(dir, node, first)?.entries()?;
                entries.last().and_then(Entry::from_bytes).map(|entry| entry.time)
            }
        };
        // A newly started WAL file has no entries.
        if let Some(time) = time {
            return Ok(time);
        }
    }
    Ok(0)
}

/// Number of cached entries: 4.5 MB, and more than one second at full load.
const RECENT: usize = 1 << 16;

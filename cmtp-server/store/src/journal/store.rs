//! Lookup of journal entries by index, across WAL files and segments.

mod erased;
mod pruned;
mod reads;

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cmtp_codec::journal::{Base, Commit, Record};
use cmtp_codec::{Digest, Entry, PublicKey};
pub use cmtp_journal::EntryBytes;
use cmtp_journal::{Item, files};
use parking_lot::{Mutex, RwLock};

use crate::journal::catalog::Catalog;
use crate::journal::filter_keys::FilterKeys;
use crate::journal::offsets::SegmentSummary;
use crate::journal::segment::Segment;
use crate::journal::signers::Signers;
use crate::journal::store::erased::Notes;
pub use crate::journal::store::pruned::is_pruned;
pub use crate::journal::store::pruned::unless_pruned;
pub use crate::journal::store::reads::Check;
pub(crate) use crate::journal::store::reads::Items;
pub use crate::journal::store::reads::UnreadableEntry;
use crate::node_keys::NodeKeys;

/// The table of journal files. The writer appends to it, and any thread can read it.
#[derive(Debug)]
pub(crate) struct JournalStore {
    pub(super) catalog: Catalog,
    signers: Signers,
    files: RwLock<BTreeMap<u64, JournalFile>>,
    /// It changes together with `files`, while `replacing` is locked.
    base: RwLock<Arc<Base>>,
    /// Whether files may exist that the base does not list. It is locked while keys are copied or destroyed.
    pub(super) has_strays: Mutex<bool>,
    /// See [`Journal::lock_upkeep`](super::Journal::lock_upkeep).
    pub(super) upkeep: Arc<tokio::sync::Mutex<()>>,
    recent: Mutex<RecentEntries>,
    /// Transparency log numbers, by the first entry index of the commit that opened each log.
    logs: RwLock<BTreeMap<u64, u32>>,
    /// Time of the newest commit, in microseconds since 1970.
    last_time: AtomicU64,
    /// The number of entries that are known to be durable.
    durable: AtomicU64,
    pub(super) filter_keys: FilterKeys,
    /// Write-locked while a segment's files are replaced.
    replacing: RwLock<()>,
    /// The last entry that could not be read.
    unreadable: Mutex<Option<UnreadableEntry>>,
    notes: Mutex<Notes>,
}

/// A cache of the newest entries for followers. Reading them from the WAL would mean reading their
/// records too.
#[derive(Debug, Default)]
struct RecentEntries {
    /// Index of the first cached entry.
    first: u64,
    entries: VecDeque<EntryBytes>,
}

/// A file of the journal.
#[derive(Clone, Debug)]
enum JournalFile {
    /// A WAL file, with the first entry index and byte offset of each commit, in ascending order.
    Wal(Arc<File>, Vec<(u64, u64)>),
    /// A segment. Its offsets stay on disk, because the number of segments is unbounded.
    Segment(Segment),
}

/// The location of a commit.
enum CommitLocation {
    /// The first entry of a WAL file, that file, and the commit's offset.
    Wal(u64, Arc<File>, u64),
    Segment(Segment),
}

impl JournalStore {
    /// Creates the empty table for the locked journal in `dir`, of the node that has these `keys`.
    pub(crate) fn new(dir: &Path, keys: &NodeKeys) -> Self {
        Self {
            catalog: Catalog::open(dir, keys.public()),
            signers: Signers::new(keys),
            files: RwLock::default(),
            base: RwLock::default(),
            has_strays: Mutex::default(),
            upkeep: Arc::default(),
            recent: Mutex::default(),
            logs: RwLock::default(),
            last_time: AtomicU64::default(),
            durable: AtomicU64::default(),
            filter_keys: FilterKeys::default(),
            replacing: RwLock::default(),
            unreadable: Mutex::default(),
            notes: Mutex::default(),
        }
    }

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

    pub(crate) fn erasures(&self) -> u64 {
        self.filter_keys.erasures()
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
        match first.map(|first| File::open(files::path(dir, first, files::WAL))) {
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

    /// Records the next commit's time, its new keys, and the transparency log that it opens, if any.
    pub(crate) fn log_opened(&self, commit: &Commit) {
        self.last_time.store(commit.time, Ordering::Relaxed);
        self.signers.learn(commit);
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
    /// empty if there are none yet. It ends before a pruned entry.
    pub(crate) fn entries(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        if let Some(entries) = self.recent_entries(from, max) {
            return Ok(entries);
        }
        let mut entries = Vec::new();
        while entries.len() < max {
            let next = from + entries.len() as u64;
            let guard = self.replacing.read();
            if let Some(CommitLocation::Segment(segment)) = self.find(next) {
                let moved = segment.entries_from(next, max - entries.len())?;
                if !moved.is_empty() {
                    entries.extend(moved);
                    continue;
                }
            }
            drop(guard);
            let is_end =
                |error: &io::Error| error.kind() == io::ErrorKind::NotFound || is_pruned(error);
            let commit = match self.read(next) {
                Err(error) if is_end(&error) && !entries.is_empty() => break,
                read => read?,
            };
            let skip = usize::try_from(next - commit.first).unwrap_or(usize::MAX);
            entries.extend(commit.pieces.iter().skip(skip).map(|piece| piece.entry.to_bytes()));
        }
        Ok(entries)
    }

    /// Like [`Self::entries`], but returns `None` unless entry `from` is in memory.
    pub(crate) fn recent_entries(&self, from: u64, max: usize) -> Option<Vec<EntryBytes>> {
        let is_complete = from >= self.base.read().index;
        is_complete.then(|| self.recent.lock().get(from, max)).flatten()
    }

    /// Returns the first entry index of each file, starting with the file that holds entry `from`.
    pub(crate) fn files_from(&self, from: u64) -> Vec<u64> {
        let files = self.files.read();
        let start = files.range(..=from).next_back().map_or(from, |(first, _)| *first);
        files.range(start..).map(|(first, _)| *first).collect()
    }

    /// Returns the number in the name of the file that holds entry `index`.
    pub(crate) fn file_of(&self, index: u64) -> u64 {
        self.segment(index).map_or_else(|| self.file_range(index).start, |(it, _)| it.id())
    }

    /// Returns an entry's seal hash F, or `None` if the entry does not exist.
    pub(crate) fn seal(&self, index: u64) -> io::Result<Option<Digest>> {
        match self.entries(index, 1) {
            Ok(entries) => Ok(entries.first().and_then(Entry::from_bytes).map(|entry| entry.seal)),
            Err(error) if error.kind() == io::ErrorKind::NotFound || is_pruned(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Calls `visit` for each of `entries` that the journal has. Does not read the records of segments.
    pub(crate) fn each_entry(
        &self,
        entries: Range<u64>,
        mut visit: impl FnMut(u64, Entry),
    ) -> io::Result<()> {
        let mut next = entries.start;
        while next < entries.end {
            let count = ENTRIES_PER_READ.min(entries.end - next) as usize;
            let (first, read) = match self.stored_entries(next, count) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.is_end(next) => break,
                read => read?,
            };
            for (index, bytes) in (first..entries.end).zip(&read) {
                Entry::from_bytes(bytes).into_iter().for_each(|entry| visit(index, entry));
            }
            next = if read.is_empty() { entries.end } else { first + read.len() as u64 };
        }
        Ok(())
    }

    /// Returns whether entry `index` would be in the newest file.
    fn is_end(&self, index: u64) -> bool {
        self.file_range(index).end == u64::MAX
    }

    /// Returns the segment that holds entry `index` and its first entry index, or `None` while the
    /// entry is in the WAL.
    pub(crate) fn segment(&self, index: u64) -> Option<(Segment, u64)> {
        match self.find(index)? {
            CommitLocation::Segment(segment) => Some((segment.clone(), segment.first())),
            CommitLocation::Wal(..) => None,
        }
    }

    /// Returns the entries of the file that holds entry `index`. Those of the newest have no end.
    pub(crate) fn file_range(&self, index: u64) -> Range<u64> {
        let files = self.files.read();
        let first = files.range(..=index).next_back().map_or(0, |(first, _)| *first);
        first..files.range(index.saturating_add(1)..).next().map_or(u64::MAX, |(end, _)| *end)
    }

    /// Rewrites a segment's records without the ciphertexts whose keys were destroyed.
    ///
    /// [RET-7] It does nothing if a key is zeros without an erasure, because that call would pass for an expired one.
    pub(crate) fn compact(self: &Arc<Self>, first: u64, node: &PublicKey) -> io::Result<()> {
        let (segment, _) = self.segment(first).ok_or_else(|| missing(first))?;
        // Pruning rewrites the kept commits.
        if first < self.base().index {
            return Ok(());
        }
        let mut has_lost_key = false;
        let items = self.items_of(first, first)?.take_while(|item| {
            let Ok(Item::Commit(commit)) = item else { return true };
            let pieces = (commit.first..).zip(&commit.pieces);
            let mut keyless = pieces.filter(|(_, it)| !it.hidden.keys.has_content());
            has_lost_key = keyless.any(|(index, it)| self.check_key(index, it).is_err());
            !has_lost_key
        });
        let records = segment.emptied(node, items)?;
        if has_lost_key {
            return Ok(());
        }
        let guard = self.replacing.write();
        records.finish()?;
        drop(guard);
        self.update_catalog(first);
        Ok(())
    }

    /// Makes the catalog's row for the segment that starts at entry `first`.
    pub(crate) fn update_catalog(&self, first: u64) {
        let _guard = self.replacing.read();
        self.catalog.update(first);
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
        let mut pieces = Vec::new();
        let mut read = 0;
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
        let files = self.files.read();
        let (&first, file) = files.range(..=index).next_back()?;
        match file {
            JournalFile::Segment(segment) if segment.lacks(index) => None,
            JournalFile::Segment(segment) => Some(CommitLocation::Segment(segment.clone())),
            JournalFile::Wal(log, commits) => {
                let after = commits.partition_point(|(first, _)| *first <= index);
                let (_, at) = commits[..after].last()?;
                Some(CommitLocation::Wal(first, Arc::clone(log), *at))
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

/// About 300 kB of entries.
const ENTRIES_PER_READ: u64 = 4096;
/// Number of cached entries: 4.5 MB, and more than one second at full load.
const RECENT: usize = 1 << 16;

//! The Raft log and the vote, on disk.
//!
//! The log is a sequence of preallocated files that are only appended to. A file's header states
//! its first index, and so supersedes the entries of earlier files from that index on. Truncating
//! the log therefore just starts a file. Purging saves the new first index. In both cases the obsolete bytes
//! contain encryption keys, and [`RaftLog::scrub`] overwrites them later, or after a crash.

mod frame;
mod recovery;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::cluster::disk::{Disk, DiskFile, zero};
use crate::cluster::entry::{LogPosition, LogRecord, Vote};
use crate::cluster::log::frame::HEADER;
use crate::cluster::slots::{Slots, damaged};

/// A member's Raft log. Methods that return [`io::Result`] block on the disk, and the others never
/// wait for them.
pub(crate) struct RaftLog {
    disk: Arc<dyn Disk>,
    /// Size of a new file in bytes.
    file_bytes: u64,
    writer: Mutex<LogWriter>,
    table: Mutex<Table>,
    /// Held during a scrub, so that a second one does not return before the first has finished.
    scrubbing: Mutex<()>,
}

struct LogWriter {
    state_file: Slots<SavedState>,
    /// The files that may have live entries, oldest first. The last one is appended to.
    files: VecDeque<FileUse>,
    /// Index of the next entry.
    next: u64,
}

/// A file, and the range of it that has not been given to the scrub.
struct FileUse {
    file: Arc<LogFile>,
    used: Range<u64>,
}

struct LogFile {
    number: u64,
    size: u64,
    handle: Arc<dyn DiskFile>,
}

/// The content of the file `state`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SavedState {
    vote: Option<Vote>,
    purged: Option<LogPosition>,
    /// The file and the offset at which the entry after `purged` starts.
    start_file: u64,
    start_offset: u64,
}

/// The part of the log's state that readers need.
#[derive(Default)]
struct Table {
    state: SavedState,
    entries: VecDeque<Location>,
    /// The data of the last entries.
    recent: VecDeque<Bytes>,
    recent_bytes: u64,
    /// Bytes left in the last file.
    remaining: u64,
    garbage: VecDeque<Garbage>,
}

#[derive(Clone)]
struct Location {
    position: LogPosition,
    file: Arc<LogFile>,
    bytes: Range<u64>,
    /// Total size of all earlier entries since the log was opened.
    before: u64,
}

/// Obsolete bytes.
#[derive(Clone)]
struct Garbage {
    file: Arc<LogFile>,
    bytes: Range<u64>,
    /// Whether the file has no other content, and is to be removed afterwards.
    is_last: bool,
}

impl RaftLog {
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.table.lock().state.vote
    }

    pub(crate) fn purged(&self) -> Option<LogPosition> {
        self.table.lock().state.purged
    }

    /// Returns the position of the last entry, even if it was purged.
    pub(crate) fn last(&self) -> Option<LogPosition> {
        let table = self.table.lock();
        table.entries.back().map(|entry| entry.position).or(table.state.purged)
    }

    /// Returns the total size of the entries with these indexes, in bytes.
    pub(crate) fn bytes(&self, indexes: Range<u64>) -> u64 {
        let table = self.table.lock();
        let mut entries = table.entries.range(table.places(indexes));
        let Some(first) = entries.next() else { return 0 };
        entries.next_back().unwrap_or(first).after() - first.before
    }

    /// Returns the free disk space in bytes that appending about `bytes` would need.
    pub(crate) fn space_for(&self, bytes: u64) -> u64 {
        // The framing on disk is less than twice that in a message.
        if 2 * bytes <= self.table.lock().remaining { 0 } else { self.file_bytes.max(2 * bytes) }
    }

    /// Like [`Self::read`], but returns `None` if that would have to read the disk.
    pub(crate) fn read_recent(&self, indexes: Range<u64>, bytes: u64) -> Option<Vec<LogRecord>> {
        let table = self.table.lock();
        let uncached = table.entries.len() - table.recent.len();
        let record = |place: usize| {
            let data = table.recent.get(place.checked_sub(uncached)?)?.clone();
            Some(LogRecord { position: table.entries.get(place)?.position, data })
        };
        table.limited(indexes, bytes).map(record).collect()
    }

    /// Reads the entries with these indexes. Stops at the first one that brings their size to
    /// `bytes`.
    pub(crate) fn read(&self, indexes: Range<u64>, bytes: u64) -> io::Result<Vec<LogRecord>> {
        let locations: Vec<Location> = {
            let table = self.table.lock();
            table.entries.range(table.limited(indexes, bytes)).cloned().collect()
        };
        let mut records = Vec::with_capacity(locations.len());
        for Location { position, file, bytes, .. } in locations {
            match frame::decode(&file.handle.read(bytes)?.into(), 0) {
                Some(frame) => records.push(frame.record),
                None if self.table.lock().has(position) => return Err(damaged(&name(file.number))),
                // It was removed and scrubbed in the meantime.
                None => break,
            }
        }
        Ok(records)
    }

    pub(crate) fn save_vote(&self, vote: Vote) -> io::Result<()> {
        let writer = self.writer.lock();
        let state = SavedState { vote: Some(vote), ..self.table.lock().state };
        writer.state_file.save(&state)?;
        self.table.lock().state = state;
        Ok(())
    }

    /// [CLU-8] Durably appends consecutive entries, except those that are already purged.
    pub(crate) fn append(&self, mut records: Vec<LogRecord>) -> io::Result<()> {
        let purged = self.purged().map(|position| position.index);
        records.retain(|record| Some(record.position.index) > purged);
        let Some(first) = records.first().map(|record| record.position.index) else {
            return Ok(());
        };
        let mut writer = self.writer.lock();
        if first != writer.next && !self.table.lock().entries.is_empty() {
            return Err(io::Error::other(format!("Raft entry {first} is out of sequence")));
        }
        let size: u64 = records.iter().map(frame::size).sum();
        let fits = writer.files.back().is_some_and(|it| it.used.end + size <= it.file.size);
        if !fits || first != writer.next {
            self.start_file(&mut writer, first, size)?;
        }
        let Some(FileUse { file, used }) = writer.files.back_mut() else { return Ok(()) };
        let mut frames = Vec::with_capacity(usize::try_from(size).map_err(io::Error::other)?);
        records.iter().for_each(|record| frame::encode(record, used.end, &mut frames));
        file.handle.write(&frames, used.end)?;
        file.handle.sync()?;
        let (mut table, next) = (self.table.lock(), first + records.len() as u64);
        for record in records {
            let bytes = used.end..used.end + frame::size(&record);
            used.end = bytes.end;
            table.push(record, Arc::clone(file), bytes);
        }
        table.remaining = file.size - used.end;
        writer.next = next;
        Ok(())
    }

    /// Durably removes the entries from `index` on.
    pub(crate) fn truncate(&self, index: u64) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let cut = {
            let table = self.table.lock();
            table.entries.get(table.places(index..u64::MAX).start).cloned()
        };
        let Some(cut) = cut else { return Ok(()) };
        self.start_file(&mut writer, cut.position.index, 0)?;
        let mut table = self.table.lock();
        let kept = table.places(0..index).end;
        table.entries.truncate(kept);
        (table.recent, table.recent_bytes) = Default::default();
        let newest = writer.files.pop_back();
        while let Some(obsolete) = writer.files.pop_back_if(|it| it.file.number > cut.file.number) {
            table.garbage.push_back(obsolete.into_garbage());
        }
        if let Some(FileUse { file, used }) = writer.files.back_mut() {
            let bytes = cut.bytes.start..std::mem::replace(&mut used.end, cut.bytes.start);
            table.garbage.push_back(Garbage { file: Arc::clone(file), bytes, is_last: false });
        }
        writer.files.extend(newest);
        Ok(())
    }

    /// Durably removes the entries up to and including `through`, which may be beyond the last.
    pub(crate) fn purge(&self, through: LogPosition) -> io::Result<()> {
        let mut writer = self.writer.lock();
        let (before, first_kept) = {
            let table = self.table.lock();
            let kept = table.entries.get(table.places(through.index + 1..u64::MAX).start);
            (table.state, kept.map(|entry| (entry.file.number, entry.bytes.start)))
        };
        if before.purged.is_some_and(|purged| purged.index >= through.index) {
            return Ok(());
        }
        let end = writer.files.back().map_or((0, HEADER), |it| (it.file.number, it.used.end));
        let has_gap = first_kept.is_none() && writer.next != through.index + 1;
        let (start_file, start_offset) =
            first_kept.unwrap_or(if has_gap { (end.0 + 1, HEADER) } else { end });
        let state = SavedState { purged: Some(through), start_file, start_offset, ..before };
        writer.state_file.save(&state)?;
        if has_gap {
            self.start_file(&mut writer, through.index + 1, 0)?;
        }
        let mut table = self.table.lock();
        table.state = state;
        let purged = table.places(0..through.index + 1);
        table.entries.drain(purged);
        table.evict();
        while let Some(obsolete) = writer.files.pop_front_if(|it| it.file.number < start_file) {
            table.garbage.push_back(obsolete.into_garbage());
        }
        if let Some(FileUse { file, used }) = writer.files.front_mut() {
            let bytes = std::mem::replace(&mut used.start, start_offset)..start_offset;
            table.garbage.push_back(Garbage { file: Arc::clone(file), bytes, is_last: false });
        }
        Ok(())
    }

    /// Whether [`Self::scrub`] has anything to do.
    pub(crate) fn has_garbage(&self) -> bool {
        !self.table.lock().garbage.is_empty()
    }

    /// [CLU-17] Overwrites the entries that were truncated or purged.
    pub(crate) fn scrub(&self) -> io::Result<()> {
        let _scrubbing = self.scrubbing.lock();
        loop {
            let next = self.table.lock().garbage.front().cloned();
            let Some(Garbage { file, bytes, is_last }) = next else { return Ok(()) };
            zero(&*file.handle, bytes)?;
            if is_last {
                self.disk.remove(&name(file.number))?;
            }
            self.table.lock().garbage.pop_front();
        }
    }

    /// Starts a file whose first entry has index `first`, with space for at least `bytes`.
    fn start_file(&self, writer: &mut LogWriter, first: u64, bytes: u64) -> io::Result<()> {
        let after_last = writer.files.back().map_or(0, |it| it.file.number + 1);
        let number = after_last.max(self.table.lock().state.start_file);
        let size = self.file_bytes.max(HEADER + bytes);
        let handle = self.disk.open(&name(number), size)?;
        handle.write(&frame::header(first), 0)?;
        handle.sync()?;
        let file = Arc::new(LogFile { number, size, handle });
        writer.files.push_back(FileUse { file, used: HEADER..HEADER });
        writer.next = first;
        self.table.lock().remaining = size - HEADER;
        Ok(())
    }
}

impl FileUse {
    fn into_garbage(self) -> Garbage {
        Garbage { file: self.file, bytes: self.used, is_last: true }
    }
}

impl Location {
    const fn after(&self) -> u64 {
        self.before + (self.bytes.end - self.bytes.start)
    }
}

impl Table {
    /// Returns the places in `entries` of those with these indexes.
    fn places(&self, indexes: Range<u64>) -> Range<usize> {
        let first = self.entries.front().map_or(0, |entry| entry.position.index);
        let place = |index: u64| {
            let place = usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
            place.min(self.entries.len())
        };
        place(indexes.start)..place(indexes.end.max(indexes.start))
    }

    /// Like [`Self::places`], but ends with the entry that brings their size to `bytes`.
    fn limited(&self, indexes: Range<u64>, bytes: u64) -> Range<usize> {
        let places = self.places(indexes);
        let limit = self.entries.get(places.start).map_or(0, |it| it.before.saturating_add(bytes));
        let end = self.entries.partition_point(|entry| entry.before < limit);
        places.start..end.clamp(places.start, places.end)
    }

    fn has(&self, position: LogPosition) -> bool {
        let mut found = self.entries.range(self.places(position.index..position.index + 1));
        found.any(|entry| entry.position == position)
    }

    fn push(&mut self, record: LogRecord, file: Arc<LogFile>, bytes: Range<u64>) {
        let before = self.entries.back().map_or(0, Location::after);
        self.entries.push_back(Location { position: record.position, file, bytes, before });
        self.recent_bytes += record.data.len() as u64;
        self.recent.push_back(record.data);
        self.evict();
    }

    /// Drops the data of purged entries, and of old ones beyond the size limit.
    fn evict(&mut self) {
        while self.recent.len() > self.entries.len()
            || self.recent.len() > 1 && self.recent_bytes > RECENT_BYTES
        {
            self.recent_bytes -= self.recent.pop_front().map_or(0, |data| data.len() as u64);
        }
    }
}

fn name(number: u64) -> String {
    format!("{number:020}{EXTENSION}")
}

const EXTENSION: &str = ".log";
/// Size of the entries that stay in memory for followers and for the journal, in bytes.
const RECENT_BYTES: u64 = 4 << 20;

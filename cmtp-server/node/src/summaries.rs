//! Summaries of the journal's segments, for the console's lists. See `cmtp-spec/spec/39-console.md`.
//!
//! Each file covers a fixed range of one segment, or of the write-ahead log that becomes it. A file that is missing,
//! damaged or unreadable after an erasure is built again from the records, so none is ever synced. Everything here
//! blocks on the disk.

mod archived;
mod filters;
mod recent;

use std::collections::HashSet;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Once;

use cmtp_client_audit::summary::{FILE_ENTRIES, Rows, SummaryBuilder, SummaryKey, file_name};
use cmtp_codec::journal::Record;
use cmtp_journal::Item;
use cmtp_server_core::config::SUMMARIES;
use cmtp_server_store::journal::{Check, EntryBytes, Follower, unless_pruned};
use tempfile::NamedTempFile;

pub use crate::summaries::archived::ArchivedSummaries;
pub use crate::summaries::archived::archived_entries;
pub use crate::summaries::filters::Probed;
pub use crate::summaries::filters::Refreshed;
pub use crate::summaries::recent::forget_unused_parts;

/// The summaries of one journal.
#[derive(Clone, Debug)]
pub struct Summaries {
    directory: PathBuf,
    pub journal: Follower,
}

/// The rows of a range of entries.
pub struct Block {
    pub range: Range<u64>,
    pub rows: Rows,
}

impl Summaries {
    pub fn new(data: &Path, journal: Follower) -> Self {
        Self { directory: data.join(SUMMARIES), journal }
    }

    /// Returns the last rows of `range`, which must not be empty.
    pub fn last_of(&self, range: Range<u64>) -> io::Result<Block> {
        let base = self.journal.base();
        if range.end <= base.index {
            let run = base.stored_before(range.end).unwrap_or_default();
            let first = run.start.max(run.end.saturating_sub(READ_MAX)).max(range.start);
            return self.read(first..range.end, &mut None, |_, _| {});
        }
        let stored = self.stored_range(range.end - 1);
        // The next range then ends where a file does.
        let first = range.start.max(self.range_of(range.end - 1).start);
        match stored {
            Some(stored) if stored == (first..range.end) => self.load(stored),
            _ => self.read(
                first.max(range.end.saturating_sub(READ_MAX))..range.end,
                &mut None,
                |_, _| {},
            ),
        }
    }

    /// Returns the first rows of `range`, which must not be empty.
    pub fn first_of(&self, range: Range<u64>) -> io::Result<Block> {
        let base = self.journal.base();
        if range.start < base.index {
            let end = range.end.min(base.index).min(base.stored_from(range.start).start + READ_MAX);
            return self.read(range.start..end, &mut None, |_, _| {});
        }
        let stored = self.stored_range(range.start);
        let end = range.end.min(stored.as_ref().map_or(u64::MAX, |it| it.end));
        match stored {
            Some(stored) if stored == (range.start..end) => self.load(stored),
            _ => self.read(range.start..end.min(range.start + READ_MAX), &mut None, |_, _| {}),
        }
    }

    /// Returns the range of the file for the entry `index`, once all of its entries are durable. Kept commits
    /// have no file.
    pub fn stored_range(&self, index: u64) -> Option<Range<u64>> {
        // The log may end, and another begin, between the two reads.
        let durable = self.journal.durable();
        Some(self.range_of(index))
            .filter(|it| it.end <= durable && it.start >= self.journal.base().index)
    }

    fn range_of(&self, index: u64) -> Range<u64> {
        let file = self.journal.file_range(index);
        let start = index - (index - file.start) % FILE_ENTRIES;
        start..file.end.min(start.saturating_add(FILE_ENTRIES))
    }

    /// Returns the rows of a [`Self::stored_range`], and replaces its file if that is of no use.
    pub fn load(&self, range: Range<u64>) -> io::Result<Block> {
        if let Ok(mut file) = fs::read(self.directory.join(file_name(&range)))
            && let Ok(keys) = self.journal.record_keys(range.clone())
        {
            let mut key = SummaryKey::new(range.start);
            key.add(&keys);
            if let Some(rows) = key.decrypt(&mut file, &self.entry(range.end - 1)?) {
                return Ok(Block { range, rows });
            }
        }
        Ok(self.build(range, |_, _| {})?.0)
    }

    /// Writes the file of a [`Self::stored_range`], and passes each record to `visit`. Also returns whether all were intact.
    fn build(
        &self,
        range: Range<u64>,
        visit: impl FnMut(u64, &Record),
    ) -> io::Result<(Block, bool)> {
        let last = self.entry(range.end - 1)?;
        // [LOK-10] An erasure meanwhile must leave this file unreadable too.
        let mut key = Some(SummaryKey::new(range.start));
        let block = self.read(range, &mut key, visit)?;
        let is_intact = key.is_some();
        if let Some(file) = key.and_then(|key| key.encrypt(&block.rows, &last)) {
            self.store(&self.directory.join(file_name(&block.range)), &file);
        }
        Ok((block, is_intact))
    }

    fn entry(&self, index: u64) -> io::Result<EntryBytes> {
        let entries = self.journal.entries(index, 1)?;
        Ok(*entries.first().ok_or(io::ErrorKind::NotFound)?)
    }

    /// Makes the rows of `range` from its records. If they are for a file, it adds their keys to `key`, or
    /// removes that if one is damaged, because the file would outlast a repair.
    fn read(
        &self,
        range: Range<u64>,
        key: &mut Option<SummaryKey>,
        mut visit: impl FnMut(u64, &Record),
    ) -> io::Result<Block> {
        let check = if key.is_some() { Check::Signature } else { Check::Checksum };
        let mut builder = SummaryBuilder::new(range.start);
        let (mut next, mut zeroed) = (range.start, HashSet::new());
        while next < range.end {
            let Some(item) = unless_pruned(self.journal.item(next, check))? else {
                *key = None;
                next = self.journal.base().stored_from(next).start;
                continue;
            };
            let end = item.entries().end;
            let commit = match item {
                Item::Commit(commit) => Some(commit),
                Item::Gap(gap) => {
                    *key = None;
                    gap.stand_in()
                }
            };
            let records = commit.iter().flat_map(|it| (it.first..).zip(&it.pieces));
            for (index, record) in records.filter(|(index, _)| (next..range.end).contains(index)) {
                key.iter_mut().for_each(|key| key.add(&record.hidden.keys.0));
                builder.push(index, record);
                visit(index, record);
                let is_keyless = record.entry.is_of_message() && !record.hidden.keys.has_content();
                if is_keyless && self.journal.check_key(index, record).is_err() {
                    zeroed.insert(index);
                    *key = None;
                }
            }
            next = end;
        }
        let mut rows = builder.finish();
        rows.calls.iter_mut().for_each(|row| row.is_damaged |= zeroed.contains(&row.begin));
        if let Some(row) = rows.calls.iter().find(|row| row.is_damaged) {
            // The node's status then names the file.
            let _damage = self.journal.piece(row.begin);
        }
        Ok(Block { range, rows })
    }

    fn store(&self, path: &Path, bytes: &[u8]) {
        static WARNING: Once = Once::new();
        if let Err(error) = self.write(path, bytes) {
            WARNING.call_once(|| {
                tracing::warn!(%error, file = %path.display(), "can't store a summary, so the console is slow");
            });
        }
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        let mut file = NamedTempFile::new_in(&self.directory)?;
        file.write_all(bytes)?;
        file.persist(path).map(drop).map_err(|it| it.error)
    }
}

/// Entries that are read at once without a file. That takes a few milliseconds.
const READ_MAX: u64 = 256;

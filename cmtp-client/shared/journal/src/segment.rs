//! Reads the records, entries and keys of a segment in step.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cmtp_codec::journal::{
    ALIGN, Commit, EncryptionKeys, HEADER, Hidden, KeptSegment, PREFIX, Record, body_length,
    framed, header,
};
use cmtp_codec::{Entry, PublicKey};
use cmtp_spec::binding::COMMIT_MAGIC;

use crate::damage::{Cause, DamagedFile};
use crate::files::{self, ENTRIES, KEYS, RECORDS};
use crate::gap::{Gap, Item, Remains, unknown_entry, unsigned};
use crate::input::Input;

/// The location of the records' keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// The segment's own file.
    Segment,
    /// One file for the whole journal, with a header.
    Exported(PathBuf),
    /// None. All keys read as destroyed.
    None,
}

/// A reader of one segment.
#[derive(Debug)]
pub struct SegmentReader {
    /// The first entry, or [`files::id_of`] `kept`.
    first: u64,
    kept: Option<KeptSegment>,
    /// The end of the consecutive entries that are being read, and the number by which their indexes exceed their
    /// positions in the files.
    run_end: u64,
    shift: u64,
    /// The index of the next entry, and the offset of its record.
    next: u64,
    offset: u64,
    /// The time of the last commit that was read.
    time: u64,
    records: Input,
    size: u64,
    entries: Input,
    /// The file, and the offset of the first entry's keys in it.
    keys: Option<(Input, u64)>,
    /// Whether a commit is returned even if it has another index, or its entries another time.
    pub(crate) is_verbatim: bool,
    /// The bytes that false starts of records may still cost. A forged file could take quadratic time.
    budget: u64,
    is_finished: bool,
}

/// A record whose checksum is right.
struct Framed {
    /// Its commit, without the pieces.
    head: Commit,
    count: usize,
    body: Bytes,
    /// The offset of the next record.
    end: u64,
}

impl SegmentReader {
    /// The `read_ahead` for reading many commits.
    pub const SEQUENTIAL: usize = 1 << 20;

    /// Opens the segment whose first entry is `first`. Up to `read_ahead` bytes are read at once.
    ///
    /// # Errors
    /// If a file can't be opened. Missing records or keys are damage, and no error.
    pub fn open(dir: &Path, first: u64, keys: &KeySource, read_ahead: usize) -> io::Result<Self> {
        let path = |extension| files::path(dir, first, extension);
        let open = |extension| Input::open_or_empty(&path(extension), read_ahead);
        // The records come first, because retention empties them only after it has destroyed their keys.
        let records = open(RECORDS)?;
        let keys = match keys {
            KeySource::Segment => Some((open(KEYS)?, 0)),
            KeySource::Exported(path) => Some((Input::open(path, read_ahead)?, HEADER as u64)),
            KeySource::None => None,
        };
        let size = records.size()?;
        Ok(Self {
            first,
            kept: None,
            run_end: u64::MAX,
            shift: first,
            next: first,
            offset: HEADER as u64,
            time: 0,
            records,
            size,
            entries: Input::open(&path(ENTRIES), read_ahead)?,
            keys,
            is_verbatim: false,
            budget: size,
            is_finished: false,
        })
    }

    /// Like [`Self::open`], for kept commits.
    ///
    /// # Errors
    /// If a file can't be opened.
    pub fn open_kept(
        dir: &Path,
        kept: &KeptSegment,
        keys: &KeySource,
        read_ahead: usize,
    ) -> io::Result<Self> {
        let reader = Self::open(dir, files::id_of(kept), keys, read_ahead)?;
        Ok(Self { kept: Some(kept.clone()), shift: 0, next: 0, ..reader })
    }

    /// Passes the keys of `count` entries of earlier segments, in a file for the whole journal.
    pub(crate) const fn pass_exported_keys(&mut self, count: u64) {
        if let Some((_, start)) = &mut self.keys {
            *start = start.saturating_add(count.saturating_mul(EncryptionKeys::LENGTH as u64));
        }
    }

    /// Returns whether the records have the header of `node`'s journal.
    ///
    /// # Errors
    /// If the file can't be read.
    pub fn has_header(&mut self, node: &PublicKey) -> io::Result<bool> {
        let mut head = [0; HEADER];
        Ok(self.records.read_at(0, &mut head)? == HEADER && head == header(node, self.first))
    }

    /// Continues with the commit that starts with the entry `index`, whose record is at `offset`.
    pub fn seek(&mut self, index: u64, offset: u64) {
        self.next = if self.kept.is_some() { index } else { index.max(self.first) };
        self.offset = offset;
    }

    /// Returns the offset of the next record.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Reads the next commit or gap. Returns `None` at the end of the segment.
    ///
    /// # Errors
    /// If a file can't be read. A bad sector is a gap, and no error.
    pub fn read(&mut self) -> io::Result<Option<Item>> {
        if self.is_finished {
            return Ok(None);
        }
        if let Some(kept) = &self.kept {
            let Some((run, position)) = kept.run_from(self.next) else { return Ok(None) };
            (self.next, self.run_end, self.shift) = (run.start, run.end, run.start - position);
        }
        let item = match self.record_at(self.offset)? {
            Some(record) if self.is_next(&record) => Some(self.join(record)?),
            // [PRU-1] The base lists a commit that the file lacks.
            Some(later) if self.kept.is_some() && later.head.first > self.next => {
                Some(self.gap_until(later.head.first, Cause::Record)?)
            }
            _ => self.skip()?,
        };
        if let Some(item) = &item {
            let Range { start, end } = item.entries();
            self.next = self.next.saturating_add(end - start);
        }
        Ok(item)
    }

    const fn is_next(&self, record: &Framed) -> bool {
        match self.kept {
            Some(_) => {
                record.head.first == self.next && record.count as u64 <= self.run_end - self.next
            }
            None => self.is_verbatim || record.head.first == self.next,
        }
    }

    fn record_at(&mut self, offset: u64) -> io::Result<Option<Framed>> {
        let left = self.size.saturating_sub(offset);
        let mut bytes = vec![0; PREFIX];
        if left == 0 || self.records.read_at(offset, &mut bytes)? < PREFIX {
            return Ok(None);
        }
        let size = PREFIX as u64 + u64::from(body_length(&bytes).unwrap_or(0));
        // Do not allocate for a length that exceeds the file.
        if size > left || !bytes.starts_with(&COMMIT_MAGIC) {
            return Ok(None);
        }
        bytes.resize(usize::try_from(size).unwrap_or(PREFIX), 0);
        let length = self.records.read_at(offset + PREFIX as u64, &mut bytes[PREFIX..])?;
        bytes.truncate(PREFIX + length);
        let Some(body) = framed(&bytes, 0) else {
            self.budget = self.budget.saturating_sub(size / FALSE_STARTS);
            return Ok(None);
        };
        let body = Bytes::from(bytes).slice(body);
        let end = offset + size.next_multiple_of(ALIGN as u64);
        // Each entry has a row in the record, so the record's size bounds the allocations for them.
        let head = Commit::decode_bare(body.clone()).filter(|(_, count)| *count <= body.len());
        Ok(head.map(|(head, count)| Framed { head, count, body, end }))
    }

    /// Adds the entries and keys to a record.
    fn join(&mut self, Framed { head, count, body, end }: Framed) -> io::Result<Item> {
        self.offset = end;
        self.time = head.time;
        let entries = self.entries_from_next(count)?;
        let mut keys = self.keys_from_next(count)?;
        let (whole, _) = entries.as_chunks::<{ Entry::LENGTH }>();
        let decoded = whole.iter().take_while(|it| Entry::from_bytes(it).is_some()).count();
        let keyed = keys.len() / EncryptionKeys::LENGTH;
        let (cause, before) = if decoded < whole.len() {
            (Cause::NoEntry, decoded)
        } else if decoded < count {
            (Cause::FewEntries, decoded)
        } else if keyed < count {
            (Cause::FewKeys, keyed)
        } else if let Some(commit) = Commit::decode_record(body.clone(), &entries, &keys) {
            // [AUD-2] An entry has the time of its commit. No checksum covers the entries.
            let is_dated = commit.pieces.iter().all(|it| it.entry.time == commit.time);
            return Ok(match is_dated || self.is_verbatim {
                true => Item::Commit(commit),
                false => Gap::of_entries(self.first, commit).into(),
            });
        } else {
            (Cause::Record, 0)
        };
        keys.resize(count * EncryptionKeys::LENGTH, 0);
        let unknown = unknown_entry(0).to_bytes().repeat(count);
        let record = Commit::decode_record(body, &unknown, &keys);
        Ok(Item::from(Gap {
            damage: self.damage(self.next.saturating_add(count as u64), cause),
            remains: record.map_or(Remains::Nothing(head.time), Remains::Records),
            blamed: self.next.saturating_add(before as u64),
            decoded: whole[..decoded].to_vec(),
        }))
    }

    /// Passes the bytes up to the next intact record. Returns their gap, unless the segment has ended.
    fn skip(&mut self) -> io::Result<Option<Item>> {
        let cause = if self.offset < self.size { Cause::Record } else { Cause::FewRecords };
        let stored = self.entries.size()?;
        let found = if self.is_verbatim { None } else { self.find_record()? };
        let end = match found {
            Some((index, offset)) => {
                self.offset = offset;
                index
            }
            // Each further run is a gap too.
            None if self.kept.is_some() => {
                self.offset = self.size;
                self.run_end
            }
            None => {
                self.is_finished = true;
                self.first.saturating_add(stored / Entry::LENGTH as u64).max(self.next)
            }
        };
        let read = (self.next - self.shift).saturating_mul(Entry::LENGTH as u64);
        if cause == Cause::FewRecords && stored <= read && self.kept.is_none() {
            return Ok(None);
        }
        self.gap_until(end, cause).map(Some)
    }

    /// Returns the gap from the next entry to `end`, or to the end of its run.
    fn gap_until(&mut self, end: u64, cause: Cause) -> io::Result<Item> {
        let end = end.min(self.run_end);
        let last = self.shift.saturating_add(self.entries.size()? / Entry::LENGTH as u64);
        let remains =
            if end <= last && !self.is_verbatim { self.entries_until(end)? } else { None };
        let remains = remains.map_or(Remains::Nothing(self.time), Remains::Entries);
        Ok(Gap::new(self.damage(end, cause), remains).into())
    }

    /// Returns the first entry and the offset of the next intact record. Ciphertext can't imitate one.
    fn find_record(&mut self) -> io::Result<Option<(u64, u64)>> {
        let mut start = self.offset.saturating_add(ALIGN as u64);
        let mut sector = [0; SECTOR];
        while start < self.size {
            let wanted = SECTOR - (start % SECTOR as u64) as usize;
            let length = self.records.read_at(start, &mut sector[..wanted])?;
            let words = (start..).step_by(ALIGN).zip(sector[..length].as_chunks::<ALIGN>().0);
            for (offset, _) in words.filter(|(_, word)| **word == COMMIT_MAGIC) {
                if self.budget == 0 {
                    return Ok(None);
                }
                match self.record_at(offset)? {
                    Some(it) if it.head.first >= self.next => {
                        return Ok(Some((it.head.first, offset)));
                    }
                    Some(it) => self.budget = self.budget.saturating_sub(it.body.len() as u64),
                    None => {}
                }
            }
            start += wanted as u64;
        }
        Ok(None)
    }

    /// Returns the entries and keys up to `end` as a commit, if all can be read.
    fn entries_until(&mut self, end: u64) -> io::Result<Option<Commit>> {
        let Ok(count) = usize::try_from(end - self.next) else { return Ok(None) };
        let entries = self.entries_from_next(count)?;
        let keys = self.keys_from_next(count)?;
        let slots = (self.next..end).zip(entries.as_chunks().0).zip(keys.as_chunks().0);
        let pieces = slots.map_while(|((begin, entry), keys)| {
            let hidden = Hidden { keys: EncryptionKeys(*keys), ..Hidden::EMPTIED };
            Some(Record { entry: Entry::from_bytes(entry)?, begin, hidden })
        });
        let pieces = Vec::from_iter(pieces);
        Ok((pieces.len() == count).then(|| unsigned(self.next, pieces)))
    }

    fn entries_from_next(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let offset = (self.next - self.shift).saturating_mul(Entry::LENGTH as u64);
        read_up_to(&mut self.entries, offset, count * Entry::LENGTH)
    }

    fn keys_from_next(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let length = count * EncryptionKeys::LENGTH;
        let Some((file, start)) = &mut self.keys else { return Ok(vec![0; length]) };
        let offset = (self.next - self.shift).saturating_mul(EncryptionKeys::LENGTH as u64);
        read_up_to(file, offset.saturating_add(*start), length)
    }

    const fn damage(&self, end: u64, cause: Cause) -> DamagedFile {
        DamagedFile { first: self.first, entries: self.next..end, cause }
    }
}

pub(crate) fn read_up_to(file: &mut Input, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let length = file.read_at(offset, &mut bytes)?;
    bytes.truncate(length);
    Ok(bytes)
}

/// The unit in which a disk fails to read.
const SECTOR: usize = 4096;
/// The number of times that damaged lengths may make a reader pass the whole file.
const FALSE_STARTS: u64 = 16;

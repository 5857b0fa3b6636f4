//! Reads commits from the journal's files, and records the damage that it meets.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use cmtp_codec::journal::{Broken, Commit, Damage, Hidden, Record};
use cmtp_journal::{Cause, DamagedFile, Gap, Item, Remains, SegmentReader};

use crate::descriptors;
use crate::journal::body::{read_body, read_repaired_body, read_uncached_body};
use crate::journal::log_file::LogFile;
use crate::journal::store::pruned::{is_pruned, pruned, unless_pruned};
use crate::journal::store::{CommitLocation, JournalFile, JournalStore, missing};
use crate::journal::survey::damaged_key;

/// An entry that the journal has, but could not read.
#[derive(Clone, Debug)]
pub struct UnreadableEntry {
    pub index: u64,
    pub cause: String,
}

/// The checks of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Enough to use a record's content, which its encryption protects.
    Checksum,
    /// Also the commit's signature, for a reader that relies on the entries or passes them on.
    Signature,
}

/// The commits and gaps of one file.
pub(crate) type Items = Box<dyn Iterator<Item = io::Result<Item>>>;

impl JournalStore {
    /// Reads the commit that holds entry `index`.
    pub(crate) fn read(&self, index: u64) -> io::Result<Commit> {
        Ok(self.item(index, Check::Checksum)?.into_commit()?)
    }

    /// [JRN-24] Like [`Self::read`], for a commit that leaves the node.
    pub(crate) fn read_signed(&self, index: u64) -> io::Result<Commit> {
        Ok(self.item(index, Check::Signature)?.into_commit()?)
    }

    /// Reads the commit or the gap that holds entry `index`.
    pub(crate) fn item(&self, index: u64, check: Check) -> io::Result<Item> {
        let _guard = self.replacing.read();
        let absent = || if index < self.base().index { pruned(index) } else { missing(index) };
        let mut location = self.find(index).ok_or_else(absent)?;
        let read = loop {
            match location {
                CommitLocation::Segment(segment) => {
                    let item = segment.item_of(index);
                    break item.map(|it| it.map(|it| self.verify(segment.id(), it, check)));
                }
                CommitLocation::Wal(first, log, at) => match (read_wal(&log, at), self.find(index))
                {
                    (Ok(commit), _) => break Ok(Some(Item::Commit(commit))),
                    // The WAL file was moved and overwritten for reuse between the lookup and the read.
                    (Err(_), Some(moved @ CommitLocation::Segment(_))) => location = moved,
                    (Err(error), _) => break Err(name_wal(error, first, index, at)),
                },
            }
        };
        let item = read.inspect_err(|error| self.set_unreadable(index, error))?;
        let item = item.filter(|it| it.entries().contains(&index)).ok_or_else(|| missing(index))?;
        self.record_damage(&item);
        Ok(item)
    }

    /// See [`Follower::commits_from`](crate::journal::Follower::commits_from).
    pub(crate) fn commits_from(&self, index: u64, bytes: usize) -> Vec<Commit> {
        let _guard = self.replacing.read();
        let mut commits = Vec::new();
        let reader = self.segment(index).map(|(segment, _)| segment.reader_near(index, bytes / 2));
        let Some(Ok(mut reader)) = reader else { return commits };
        let end = reader.offset().saturating_add(bytes as u64);
        while reader.offset() < end
            && let Ok(Some(Item::Commit(commit))) = reader.read()
        {
            commits.push(commit);
        }
        commits
    }

    /// Lazily reads the file that starts at entry `first`, starting with the commit that holds entry `from`.
    pub(crate) fn items_of(self: &Arc<Self>, first: u64, from: u64) -> io::Result<Items> {
        self.items_with(first, from, Vec::new())
    }

    /// Like [`Self::items_of`], but bypasses the page cache for these commits of a WAL file, in ascending order.
    pub(crate) fn items_with(
        self: &Arc<Self>,
        first: u64,
        from: u64,
        uncached: Vec<Range<u64>>,
    ) -> io::Result<Items> {
        let store = Arc::clone(self);
        let file = self.files.read().get(&first).cloned();
        let segment = match file.ok_or_else(|| missing(first))? {
            JournalFile::Segment(segment) => segment,
            JournalFile::Wal(log, commits) => {
                let skipped = commits.partition_point(|(it, _)| *it <= from).saturating_sub(1);
                let direct = if uncached.is_empty() { None } else { log.open_direct() };
                let read_uncached = move |at: u64| {
                    let found = uncached.binary_search_by_key(&at, |it| it.start).ok()?;
                    Commit::decode(read_uncached_body(direct.as_ref()?, &uncached[found])?)
                };
                return Ok(Box::new(commits.into_iter().skip(skipped).map(move |(index, at)| {
                    if let Some(commit) = read_uncached(at) {
                        return Ok(Item::Commit(commit));
                    }
                    let commit = read_wal(&log, at).map_err(|it| name_wal(it, first, index, at));
                    commit.inspect_err(|error| store.set_unreadable(index, error)).map(Item::Commit)
                })));
            }
        };
        let mut reader = {
            let _guard = self.replacing.read();
            segment.reader_from(from, SegmentReader::SEQUENTIAL)?
        };
        let id = segment.id();
        let items = std::iter::from_fn(move || reader.read().transpose());
        let items = items.filter(move |it| !it.as_ref().is_ok_and(|it| it.entries().end <= from));
        Ok(Box::new(items.map(move |item| {
            let item = item?;
            // Most of an old journal has expired, and nothing relies on those entries.
            let is_keyless = |it: &Record| it.hidden.keys == Hidden::EMPTIED.keys;
            let check = match &item {
                Item::Commit(commit) if commit.pieces.iter().all(is_keyless) => Check::Checksum,
                _ => Check::Signature,
            };
            let item = store.verify(id, item, check);
            store.record_damage(&item);
            Ok(item)
        })))
    }

    /// Visits the pieces of these ascending entries, unless they are pruned. Of a damaged piece, only the keys can be trusted.
    pub(crate) fn each_remaining_piece(
        &self,
        mut entries: &[u64],
        mut visit: impl FnMut(u64, &Record),
    ) -> io::Result<()> {
        while let Some(&next) = entries.first() {
            let Some(item) = unless_pruned(self.item(next, Check::Checksum))? else {
                entries = &entries[1..];
                continue;
            };
            let commit = match item {
                Item::Commit(commit) => commit,
                Item::Gap(gap) => match gap.stand_in() {
                    Some(commit) if !matches!(gap.remains, Remains::Nothing(_)) => commit,
                    _ => return Err(gap.damage.into()),
                },
            };
            let end = commit.first + commit.pieces.len() as u64;
            let (within, rest) = entries.split_at(entries.partition_point(|it| *it < end));
            for &index in within {
                visit(index, &commit.pieces[(index - commit.first) as usize]);
            }
            entries = rest;
        }
        Ok(())
    }

    /// Returns the time of the first intact commit that ends after entry `index`, unless there is none.
    pub(crate) fn time_from(&self, mut index: u64) -> io::Result<Option<u64>> {
        loop {
            match self.item(index, Check::Checksum) {
                Ok(Item::Commit(commit)) => return Ok(Some(commit.time)),
                Ok(Item::Gap(gap)) => index = gap.damage.entries.end,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                Err(error) if is_pruned(&error) => index = self.base().stored_from(index).start,
                Err(error) => return Err(error),
            }
        }
    }

    /// [JRN-24] Fails if the piece of entry `index` has a key that does not decrypt it, or that is zeros without
    /// an erasure. No checksum covers the keys of a segment, and such a piece would be taken for an erased one.
    pub(crate) fn check_key(&self, index: u64, piece: &Record) -> io::Result<()> {
        self.check_decryption(index, piece)?;
        let Hidden { keys, content, .. } = &piece.hidden;
        // Only retention removes a ciphertext, and a checksum covers that.
        if keys.has_content() && keys.has_cores() || content.is_empty() || self.is_erased(index)? {
            return Ok(());
        }
        let cause = self.cause_of_lost_key(index);
        // A note may be unreadable because of its record.
        self.read(cause)?;
        Err(self.report_key(cause))
    }

    /// Like [`Self::check_key`], but accepts any key of zeros.
    pub(crate) fn check_decryption(&self, index: u64, piece: &Record) -> io::Result<()> {
        if piece.has_damaged_key() { Err(self.report_key(index)) } else { Ok(()) }
    }

    fn report_key(&self, index: u64) -> io::Error {
        let error = self.damaged_key(index).into();
        self.set_unreadable(index, &error);
        error
    }

    /// Describes the loss of the key of entry `index`.
    pub(crate) fn damaged_key(&self, index: u64) -> DamagedFile {
        damaged_key(self.file_of(index), index)
    }

    /// Returns the last entry that could not be read.
    pub(crate) fn unreadable(&self) -> Option<UnreadableEntry> {
        self.unreadable.lock().clone()
    }

    /// Reads that entry again, and forgets it if the error has passed.
    pub(crate) fn retry_unreadable(&self) {
        let Some(UnreadableEntry { index, .. }) = self.unreadable() else { return };
        let Ok(commit) = unless_pruned(self.read_signed(index)) else { return };
        let mut pieces = commit.iter().flat_map(|it| (it.first..).zip(&it.pieces));
        if pieces.all(|(at, it)| self.check_key(at, it).is_ok()) {
            self.unreadable.lock().take_if(|entry| entry.index == index);
        }
    }

    /// Turns a commit of the segment with the ID `first` into a gap, if it fails `check`.
    fn verify(&self, first: u64, item: Item, check: Check) -> Item {
        match item {
            Item::Commit(commit) if check == Check::Signature => {
                self.signers.learn(&commit);
                match self.signers.have_signed(&commit, self.log_of(commit.first)) {
                    true => Item::Commit(commit),
                    false => Gap::of_entries(first, commit).into(),
                }
            }
            item => item,
        }
    }

    fn record_damage(&self, item: &Item) {
        if let Item::Gap(gap) = item {
            self.set_unreadable(gap.damage.entries.start, &gap.damage.clone().into());
        }
    }

    pub(crate) fn set_unreadable(&self, index: u64, error: &io::Error) {
        if !descriptors::ran_out(error) {
            *self.unreadable.lock() = Some(UnreadableEntry { index, cause: error.to_string() });
        }
    }
}

/// Reads the commit at byte `at` of a WAL file.
fn read_wal(log: &File, at: u64) -> io::Result<Commit> {
    let body = read_body(log, at).or_else(|error| read_repaired_body(log, at).ok_or(error))?;
    Commit::decode(body).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// Adds the name of the WAL file that starts at entry `first` to the `error` for its commit at byte `offset`.
fn name_wal(error: io::Error, first: u64, index: u64, offset: u64) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }
    let cause = Cause::Wal(Damage { offset, what: Broken::Commit });
    DamagedFile { first, entries: index..index + 1, cause }.into()
}

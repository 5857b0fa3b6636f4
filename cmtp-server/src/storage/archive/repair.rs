//! [ARC-11] Uploads the parts again that have disappeared from an archive.

use std::ops::Range;

use cmtp_client::archive::{NodeArchive, Part, Shelf};
use cmtp_codec::Entry;
use cmtp_codec::journal::Degree;
use cmtp_spec::EntryType;

use crate::storage::archive::{
    Destruction, Lease, PART_BYTES, PARTS_PER_CALL, Tail, UploadError, part_of, read_commits,
    write_part,
};
use crate::storage::journal::Follower;

/// A pass over the listings of an archive, one page at a time. It does not read the objects.
#[derive(Default)]
pub(super) struct Repair {
    /// The first entry that this pass has not checked.
    next: u64,
}

/// Entries that the archive lacks.
enum Missing {
    /// One object of this part.
    Half(Part),
    Entries(Range<u64>),
}

impl Repair {
    /// Checks the recent parts and one page of the others. Returns whether it has uploaded any.
    pub(super) fn step(
        &mut self,
        archive: &NodeArchive,
        lease: &Lease,
        journal: &Follower,
        tail: &Tail,
    ) -> Result<bool, UploadError> {
        let mut missing = missing_recent(archive, tail)?;
        let start = self.next;
        self.next = self.find_missing(archive, tail.merged, &mut missing)?;
        if missing.is_empty() {
            return Ok(false);
        }
        self.next = start;
        // The journal destroys keys some time after it has recorded that.
        let destroyed =
            notes(journal, missing.iter().map(Missing::first).min().unwrap_or(0)..tail.end())?;
        for _ in 0..PARTS_PER_CALL {
            let (entries, bytes, is_recent) = match missing.pop() {
                Some(Missing::Half(part)) => (part.first..part.end, usize::MAX, part.is_recent),
                Some(Missing::Entries(entries)) => (entries, PART_BYTES, false),
                None => break,
            };
            let mut commits = read_commits(journal, entries.clone(), bytes)?;
            let Some(part) = part_of(&commits, is_recent) else { continue };
            destroyed.apply_to(part, &mut commits);
            write_part(archive, lease, part, commits)?;
            tracing::warn!(
                first = part.first,
                end = part.end,
                "uploaded a part again that the archive had lost"
            );
            missing.extend(
                (part.end < entries.end).then_some(Missing::Entries(part.end..entries.end)),
            );
        }
        Ok(true)
    }

    /// Adds the gaps in the next page below entry `end` to `missing`. Returns the start of the following page.
    fn find_missing(
        &self,
        archive: &NodeArchive,
        end: u64,
        missing: &mut Vec<Missing>,
    ) -> Result<u64, UploadError> {
        let records = archive.parts(Shelf::Records, false, self.next)?;
        let keys = archive.parts(Shelf::Keys, false, self.next)?;
        // A full page says nothing about later parts.
        let full = [&records, &keys].into_iter().filter(|it| it.len() >= NodeArchive::PAGE);
        let until = full.filter_map(|it| Some(it.last()?.end - 1)).fold(end, u64::min);
        let is_whole = |part: &Part| records.contains(part) && keys.contains(part);
        let mut parts = Vec::from_iter(records.iter().chain(&keys).filter(|it| it.end <= until));
        parts.sort_by_cached_key(|part| (part.first, !is_whole(part)));
        let mut next = self.next;
        for part in parts {
            if part.end > next {
                missing.extend((next < part.first).then_some(Missing::Entries(next..part.first)));
                missing.extend((!is_whole(part)).then_some(Missing::Half(*part)));
                next = part.end;
            }
        }
        if until < end {
            return Ok(next);
        }
        missing.extend((next < end).then_some(Missing::Entries(next..end)));
        Ok(0)
    }
}

impl Missing {
    const fn first(&self) -> u64 {
        match self {
            Self::Half(part) => part.first,
            Self::Entries(entries) => entries.start,
        }
    }
}

/// Returns the recent parts that lack an object, and deletes those that a late request has brought back.
fn missing_recent(archive: &NodeArchive, tail: &Tail) -> Result<Vec<Missing>, UploadError> {
    let mut whole = tail.recent.clone();
    for shelf in [Shelf::Records, Shelf::Keys] {
        let listed = archive.parts(shelf, true, 0)?;
        whole.retain(|part| listed.contains(part));
        let merged = listed.iter().filter(|part| part.end <= tail.merged);
        archive.bucket(shelf).delete(merged.map(|part| part.name(shelf)))?;
    }
    Ok(tail
        .recent
        .iter()
        .filter(|part| !whole.contains(part))
        .copied()
        .map(Missing::Half)
        .collect())
}

/// Returns the keys that the notes among `entries` declare destroyed.
fn notes(journal: &Follower, mut entries: Range<u64>) -> Result<Destruction, UploadError> {
    let mut destroyed = Destruction::default();
    while !entries.is_empty() {
        let read = journal.entries(entries.start, ENTRIES_AT_ONCE)?;
        if read.is_empty() {
            break;
        }
        for (bytes, index) in read.iter().zip(entries.by_ref()) {
            let kind = Entry::from_bytes(bytes).map(|it| it.entry_type);
            if kind.is_some_and(|it| it == EntryType::EXPIRED || Degree::of(it).is_some()) {
                destroyed.add_note(index, &journal.piece(index)?);
            }
        }
    }
    Ok(destroyed)
}

const ENTRIES_AT_ONCE: usize = 4096;

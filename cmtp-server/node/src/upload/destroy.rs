//! [ARC-5] Destruction of keys in an archive.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, PartKind};
use cmtp_codec::journal::{Commit, Degree, EncryptionKeys, Erasure, Expiry, Hidden, Record};
use serde::{Deserialize, Serialize};

use crate::upload::{UploadError, check_unversioned};

/// Keys to destroy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Destruction(Vec<Run>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Run {
    entries: RangeInclusive<u64>,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Redacted,
    Forgotten,
    /// The records may be emptied too.
    Expired,
}

impl Destruction {
    /// Adds the keys that the entry at `index` declares destroyed, if it is such a note.
    pub fn add_note(&mut self, index: u64, record: &Record) {
        if let Some(degree) = Degree::of(record.entry.entry_type) {
            let pieces = Erasure::read(record).into_iter().flat_map(|it| it.pieces);
            // A note follows the entries that it names.
            let pieces = pieces.filter(|it| *it < index);
            let kind = if degree == Degree::Forget { Kind::Forgotten } else { Kind::Redacted };
            self.0.extend(pieces.map(|it| Run { entries: it..=it, kind }));
        }
        self.add_expired(Expiry::read(index, record).into_iter().flat_map(|it| it.pieces));
    }

    /// Adds entries of which nothing is to remain.
    pub fn add_expired(&mut self, ranges: impl IntoIterator<Item = RangeInclusive<u64>>) {
        self.0.extend(ranges.into_iter().map(|entries| Run { entries, kind: Kind::Expired }));
    }

    /// Adds the keys of `other`, and joins adjacent runs of entries.
    pub fn add(&mut self, other: &Self) {
        if other.is_empty() {
            return;
        }
        self.0.extend_from_slice(&other.0);
        // This sort is quick for runs that are already in order.
        self.0.sort_by_key(|run| (run.kind, *run.entries.start()));
        self.0.dedup_by(|next, run| {
            let first = *run.entries.start();
            let last = *run.entries.end();
            let joins = next.kind == run.kind && *next.entries.start() <= last.saturating_add(1);
            if joins {
                run.entries = first..=last.max(*next.entries.end());
            }
            joins
        });
    }

    /// Returns the number of its runs of entries.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the runs that have one of `entries`.
    pub fn within(&self, entries: &Range<u64>) -> Self {
        Self(self.0.iter().filter(|run| run.overlaps(entries)).cloned().collect())
    }

    /// Returns whether it has a key of one of `entries`.
    pub(super) fn overlaps(&self, entries: &Range<u64>) -> bool {
        self.0.iter().any(|run| run.overlaps(entries))
    }

    /// [ARC-19] Destroys the keys in the object of `part`. Returns whether it had any.
    pub(super) fn apply_again(
        &self,
        archive: &NodeArchive,
        part: Part,
    ) -> Result<bool, UploadError> {
        destroy_keys(archive, part, &self.0)
    }

    /// Destroys the keys that the notes in `commits` name, in the same commits. The journal may still have them.
    pub(crate) fn apply_within(part: Part, commits: &mut [Commit]) {
        let mut own = Self::default();
        for commit in commits.iter() {
            (commit.first..).zip(&commit.pieces).for_each(|(index, it)| own.add_note(index, it));
        }
        own.apply_to(part, commits);
    }

    /// Destroys the keys in the `commits` of `part`.
    pub(super) fn apply_to(&self, part: Part, commits: &mut [Commit]) {
        let mut records = Vec::from_iter(commits.iter_mut().flat_map(|commit| &mut commit.pieces));
        for run in &self.0 {
            run.offsets(part).for_each(|at| run.destroy(&mut records[at].hidden.keys.0));
        }
    }

    /// Destroys the keys in every part that has them, and then forgets them. A failed call can be repeated.
    pub fn apply(&mut self, archive: &NodeArchive) -> Result<(), UploadError> {
        if let Some(part) = self.apply_to_readable(archive)?.first() {
            let url = archive.keys.below(&part.name(PartKind::Keys)).url().to_string();
            return Err(ArchiveError::Frozen { url }.into());
        }
        self.0.clear();
        Ok(())
    }

    /// Destroys the keys in every part that has them, except in the frozen ones. Returns those.
    pub(super) fn apply_to_readable(
        &mut self,
        archive: &NodeArchive,
    ) -> Result<Vec<Part>, UploadError> {
        let mut frozen = Vec::new();
        if !self.0.is_empty() {
            archive.uncover_parts(PartKind::Keys)?;
        }
        self.0.sort_unstable_by_key(|run| *run.entries.start());
        // The last entry of each run and of all before it.
        let mut reach = Vec::from_iter(self.0.iter().map(|run| *run.entries.end()));
        (1..reach.len()).for_each(|at| reach[at] = reach[at].max(reach[at - 1]));
        let from = |index: u64| &self.0[reach.partition_point(|last| *last < index)..];
        for is_recent in [true, false] {
            let (mut index, mut done) = (0, BTreeSet::new());
            while let Some(next) = from(index).first() {
                let parts =
                    archive.parts(PartKind::Keys, is_recent, index.max(*next.entries.start()))?;
                let new =
                    Vec::from_iter(parts.into_iter().filter(|it| done.insert((it.end, it.first))));
                let Some(last) = new.last() else { break };
                // Two parts may have the same end.
                index = last.end - 1;
                for &part in &new {
                    let runs = from(part.first);
                    let runs = &runs[..runs.partition_point(|it| *it.entries.start() < part.end)];
                    match destroy(archive, part, runs) {
                        Err(UploadError::Storage(ArchiveError::Frozen { .. })) => frozen.push(part),
                        destroyed => destroyed?,
                    }
                }
            }
        }
        Ok(frozen)
    }
}

impl Run {
    const fn overlaps(&self, entries: &Range<u64>) -> bool {
        *self.entries.start() < entries.end && entries.start <= *self.entries.end()
    }

    /// Returns the positions of its entries in `part`.
    fn offsets(&self, part: Part) -> impl Iterator<Item = usize> {
        let own = part.first.max(*self.entries.start())..=(part.end - 1).min(*self.entries.end());
        own.map_while(move |index| usize::try_from(index - part.first).ok())
    }

    fn destroy(&self, keys: &mut [u8; EncryptionKeys::LENGTH]) {
        let length = if self.kind == Kind::Redacted { keys.len() / 2 } else { keys.len() };
        keys[..length].fill(0);
    }
}

fn destroy(archive: &NodeArchive, part: Part, runs: &[Run]) -> Result<(), UploadError> {
    destroy_keys(archive, part, runs)?;
    let expires = |run: &Run| run.kind == Kind::Expired && run.overlaps(&(part.first..part.end));
    if runs.iter().any(expires) { compact(archive, part) } else { Ok(()) }
}

/// Returns whether it has changed the object.
fn destroy_keys(archive: &NodeArchive, part: Part, runs: &[Run]) -> Result<bool, UploadError> {
    let runs = Vec::from_iter(runs.iter().filter(|run| run.overlaps(&(part.first..part.end))));
    if runs.is_empty() {
        return Ok(false);
    }
    let name = part.name(PartKind::Keys);
    let found = match archive.keys.get_part(&name) {
        // No node has written an object of that size.
        Err(ArchiveError::Damaged { .. }) => {
            return Ok(archive.keys.delete([name]).map(|()| true)?);
        }
        read => read?,
    };
    let Some(found) = found else { return Ok(false) };
    let mut bytes = found.bytes.to_vec();
    let (keys, _) = bytes.as_chunks_mut();
    let count = keys.len();
    for run in &runs {
        run.offsets(part).take_while(|at| *at < count).for_each(|at| run.destroy(&mut keys[at]));
    }
    if bytes == found.bytes {
        return Ok(false);
    }
    check_unversioned(&archive.keys, &archive.keys.replace(&name, bytes, Some(&found.tag))?)?;
    Ok(true)
}

/// Empties the records that have no keys, if they are a quarter of the part.
fn compact(archive: &NodeArchive, part: Part) -> Result<(), UploadError> {
    // A damaged part must not keep later erasures from the archive. Audits report it.
    let Ok(Some(mut commits)) = archive.read(part) else { return Ok(()) };
    let size: usize = commits.iter().map(Commit::size).sum();
    let records = commits.iter_mut().flat_map(|commit| &mut commit.pieces);
    records
        .filter(|it| it.hidden.keys == Hidden::EMPTIED.keys)
        .for_each(|it| it.hidden = Hidden::EMPTIED);
    if commits.iter().map(Commit::size).sum::<usize>() * 4 <= size * 3 {
        archive.records.put(&part.name(PartKind::Records), part.encode(&archive.did, commits).0)?;
    }
    Ok(())
}

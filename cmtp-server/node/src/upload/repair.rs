//! [ARC-11] Uploads the parts again that have disappeared from an archive, or are frozen in it.

use std::ops::Range;

use cmtp_client_audit::archive::{ListedPart, NodeArchive, Part, PartKind};
use cmtp_server_store::clock;

use crate::upload::rewrite::Rewriter;
use crate::upload::{OwnEntries, PARTS_PER_CALL, Tail, UploadError, delete_if_stray};

/// A pass over the listings of an archive, one page at a time. It reads only the objects that look wrong there.
#[derive(Default)]
pub(super) struct Repair {
    /// The first entry that this pass has not checked.
    next: u64,
}

/// The kind of parts that a step has uploaded. More of them may be left.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repaired {
    Nothing,
    Frozen,
    Missing,
}

/// The faults in some listings.
#[derive(Default)]
struct Faults {
    missing: Vec<Missing>,
    /// The objects in a cold storage class.
    cold: Vec<(PartKind, Part)>,
}

/// Entries that the archive lacks.
enum Missing {
    /// One object of this part.
    Half(Part),
    Entries(Range<u64>),
}

impl Repair {
    /// Checks the recent parts and one page of the others, and uploads some.
    pub(super) fn step(
        &mut self,
        archive: &NodeArchive,
        tail: &Tail,
        own: OwnEntries<'_>,
        rewriter: &mut Rewriter,
    ) -> Result<Repaired, UploadError> {
        archive.uncover();
        let mut faults = Faults::default();
        faults.add_recent(archive, tail, own)?;
        let next_page = faults.add_page(archive, self.next..tail.merged, own)?;
        // [PRU-9] The journal has only the kept commits of older entries.
        let base = own.journal.base();
        for missing in std::mem::take(&mut faults.missing) {
            match missing {
                Missing::Entries(it) => {
                    let kept = Vec::from_iter(base.stored(it.clone()));
                    // An older gap lacks no kept commit any more.
                    if !kept.is_empty()
                        && kept.iter().map(|it| it.end - it.start).sum::<u64>() < it.end - it.start
                    {
                        rewriter.lost.add(it.start..it.end.min(base.index));
                    }
                    faults.missing.extend(kept.into_iter().map(Missing::Entries));
                }
                Missing::Half(_) => faults.missing.push(missing),
            }
        }
        let mut repaired = Repaired::Nothing;
        for _ in 0..PARTS_PER_CALL {
            let is_uploaded = match faults.missing.pop() {
                Some(Missing::Half(part)) => rewriter.replace(part, tail)?,
                Some(Missing::Entries(entries)) => {
                    let rest = rewriter.fill(entries, tail)?;
                    faults.missing.extend((!rest.is_empty()).then_some(Missing::Entries(rest)));
                    true
                }
                None => break,
            };
            if is_uploaded {
                repaired = Repaired::Missing;
            }
        }
        if repaired == Repaired::Missing {
            return Ok(repaired);
        }
        // A cold object may be served, as after a restore. With a fixed start, those would hide the others.
        let start = clock::now().checked_rem(faults.cold.len() as u64);
        faults.cold.rotate_left(start.and_then(|it| it.try_into().ok()).unwrap_or(0));
        for (kind, part) in faults.cold.into_iter().take(PARTS_PER_CALL) {
            if archive.bucket(kind).is_frozen(&part.name(kind))? {
                rewriter.replace_frozen(part, tail)?;
                repaired = Repaired::Frozen;
            }
        }
        if repaired == Repaired::Nothing {
            self.next = next_page;
            rewriter.rest();
        }
        Ok(repaired)
    }
}

impl Faults {
    /// Adds the recent parts that lack an object, and deletes those that a late request has brought back.
    fn add_recent(
        &mut self,
        archive: &NodeArchive,
        tail: &Tail,
        own: OwnEntries<'_>,
    ) -> Result<(), UploadError> {
        let mut whole = tail.recent.clone();
        for kind in [PartKind::Records, PartKind::Keys] {
            let listed = archive.listed_parts(kind, true, 0)?;
            whole.retain(|part| listed.iter().any(|it| it.part == *part));
            let mut merged = Vec::new();
            for ListedPart { part, is_cold, .. } in listed {
                if tail.recent.contains(&part) {
                    self.cold.extend(is_cold.then_some((kind, part)));
                } else if part.end <= tail.merged {
                    merged.push(part.name(kind));
                } else if kind == PartKind::Records {
                    delete_if_stray(archive, part, own)?;
                }
            }
            archive.bucket(kind).delete(merged)?;
        }
        let halves = tail.recent.iter().filter(|part| !whole.contains(part));
        self.missing.extend(halves.copied().map(Missing::Half));
        Ok(())
    }

    /// Adds the gaps in the first page of the merged `entries`. Returns the start of the following page.
    fn add_page(
        &mut self,
        archive: &NodeArchive,
        entries: Range<u64>,
        own: OwnEntries<'_>,
    ) -> Result<u64, UploadError> {
        let Range { start: mut next, end } = entries;
        let mut list = |kind| {
            let listed = archive.listed_parts(kind, false, next)?;
            let cold = listed.iter().filter(|it| it.is_cold && it.part.end <= end);
            self.cold.extend(cold.map(|it| (kind, it.part)));
            Ok::<_, UploadError>(Vec::from_iter(listed.iter().map(|it| it.part)))
        };
        let mut records = list(PartKind::Records)?;
        let mut keys = list(PartKind::Keys)?;
        // A full page says nothing about later parts.
        let full = [&records, &keys].into_iter().filter(|it| it.len() >= NodeArchive::PAGE);
        let until = full.filter_map(|it| Some(it.last()?.end - 1)).fold(end, u64::min);
        let overlapping = records.windows(2).filter(|it| it[1].first < it[0].end).flatten();
        let mut doubtful =
            Vec::from_iter(records.iter().filter(|it| it.end > end).chain(overlapping).copied());
        doubtful.dedup();
        for part in doubtful {
            if delete_if_stray(archive, part, own)? {
                records.retain(|it| *it != part);
                keys.retain(|it| *it != part);
            }
        }
        let is_whole = |part: &Part| records.contains(part) && keys.contains(part);
        let mut parts = Vec::from_iter(records.iter().chain(&keys).filter(|it| it.end <= until));
        parts.sort_by_cached_key(|part| (part.first, !is_whole(part)));
        for part in parts {
            if part.end > next {
                self.missing
                    .extend((next < part.first).then_some(Missing::Entries(next..part.first)));
                self.missing.extend((!is_whole(part)).then_some(Missing::Half(*part)));
                next = part.end;
            }
        }
        if until < end {
            return Ok(next);
        }
        self.missing.extend((next < end).then_some(Missing::Entries(next..end)));
        Ok(0)
    }
}

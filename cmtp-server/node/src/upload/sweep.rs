//! [ARC-19] Passes over the keys in an archive, which destroy those again that an older copy has brought back.
//!
//! A pass lists the objects, one page at a time. It reads only those that have changed since it last found them
//! free of such keys.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use cmtp_client_audit::archive::{ListedPart, NodeArchive, PartKind};
use cmtp_codec::Digest;
use cmtp_server_store::clock;
use serde::{Deserialize, Serialize};

use crate::upload::{Destruction, UploadError};

/// The state of the passes.
#[derive(Default, Serialize, Deserialize)]
pub struct Sweep {
    pub(super) clean: CleanObjects,
    /// The entry after which the next page's parts end.
    next: u64,
    /// The start of this pass, in microseconds since 1970.
    began: u64,
    /// The start of the last complete pass, unless there is a reason to doubt its result.
    checked: Option<u64>,
    /// Whether it has found a key since the last complete pass.
    has_found: bool,
}

/// The objects that were free of destroyed keys. Each group is filed under the end of its first part.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CleanObjects {
    recent: BTreeMap<u64, Group>,
    merged: BTreeMap<u64, Group>,
}

/// Consecutive objects of a listing.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Group {
    entries: Range<u64>,
    count: usize,
    /// The digest of their revisions.
    digest: String,
}

/// The record of an archive's erasures.
pub trait DestroyedKeys {
    /// Returns the destroyed keys of `entries`, or `None` if it needs another call after `deadline`.
    fn of(
        &mut self,
        entries: &Range<u64>,
        deadline: Instant,
    ) -> Result<Option<Destruction>, UploadError>;

    /// Fails unless keys may be destroyed now.
    fn check_write(&mut self) -> Result<(), UploadError>;
}

/// The comparison of some listings.
struct Step<'a> {
    archive: &'a NodeArchive,
    destroyed: &'a mut dyn DestroyedKeys,
    deadline: Instant,
    /// The number of objects that had a destroyed key.
    found: usize,
    /// Whether it has left an object to the next step.
    is_unfinished: bool,
}

impl Sweep {
    /// Returns the time since which every object was found free of destroyed keys, in microseconds since 1970.
    /// Without one, the next step is urgent.
    pub const fn checked(&self) -> Option<u64> {
        self.checked
    }

    /// Returns whether it has found destroyed keys, and more of them may be left.
    pub const fn has_found(&self) -> bool {
        self.has_found
    }

    /// Starts an urgent pass, unless this one is.
    pub fn hurry(&mut self) {
        if self.checked.take().is_some() {
            self.next = 0;
        }
    }

    /// Forgets the objects with keys that were `destroyed` since. An older copy of such an object would look clean.
    pub fn forget(&mut self, destroyed: &Destruction) {
        for groups in [&mut self.clean.recent, &mut self.clean.merged] {
            groups.retain(|_, group| !destroyed.overlaps(&group.entries));
        }
    }

    /// Compares the recent parts and one page of the others, or some of them until `deadline`. Returns the number of
    /// objects in which it has destroyed keys.
    pub fn step(
        &mut self,
        archive: &NodeArchive,
        destroyed: &mut dyn DestroyedKeys,
        deadline: Instant,
    ) -> Result<usize, UploadError> {
        if self.next == 0 {
            self.began = clock::now();
        }
        let mut step = Step { archive, destroyed, deadline, found: 0, is_unfinished: false };
        let compared = self.compare_page(&mut step);
        if step.found > 0 {
            self.has_found = true;
            self.hurry();
        }
        let next = compared?;
        if step.found == 0 && !step.is_unfinished {
            self.next = next;
            if next == 0 {
                self.checked = Some(self.began);
                self.has_found = false;
            }
        }
        Ok(step.found)
    }

    /// Returns the start of the following page, which is 0 after the last.
    fn compare_page(&mut self, step: &mut Step) -> Result<u64, UploadError> {
        step.archive.uncover_parts(PartKind::Keys)?;
        let mut next = step.compare_page(&mut self.clean.recent, true, 0)?;
        while next > 0 {
            next = step.compare_page(&mut self.clean.recent, true, next)?;
        }
        step.compare_page(&mut self.clean.merged, false, self.next)
    }
}

impl Step<'_> {
    /// Compares the page of the parts that end `after` this entry. Returns the start of the following one, or 0.
    fn compare_page(
        &mut self,
        groups: &mut BTreeMap<u64, Group>,
        is_recent: bool,
        after: u64,
    ) -> Result<u64, UploadError> {
        let page = self.archive.listed_parts(PartKind::Keys, is_recent, after)?;
        // Two parts may have the same end.
        let next = page.get(NodeArchive::PAGE - 1).map(|last| (last.part.end - 1).max(after + 1));
        let listed = Vec::from_iter(page.chunks(GROUP_SIZE).map(|it| (it[0].part.end, it)));
        groups.retain(|end, _| {
            let is_on_page = *end > after && next.is_none_or(|next| *end <= next);
            !is_on_page || listed.iter().any(|it| it.0 == *end)
        });
        for (end, objects) in listed {
            let is_unchanged = |group: &&Group| {
                objects.get(..group.count).is_some_and(|it| Group::of(it) == **group)
            };
            let known = groups.get(&end).filter(is_unchanged).map_or(0, |it| it.count);
            if known < objects.len() {
                let clean = known + self.compare(&objects[known..])?;
                groups.insert(end, Group::of(&objects[..clean]));
                self.is_unfinished |= clean < objects.len();
            }
        }
        Ok(next.unwrap_or(0))
    }

    /// Returns how many of the first `objects` are free of destroyed keys, in their listed revisions.
    fn compare(&mut self, objects: &[ListedPart]) -> Result<usize, UploadError> {
        if self.is_unfinished && Instant::now() >= self.deadline {
            return Ok(0);
        }
        let Some(destroyed) = self.destroyed.of(&entries_of(objects), self.deadline)? else {
            return Ok(0);
        };
        let mut clean = 0;
        for (position, object) in objects.iter().enumerate() {
            let has_destroyed_keys = destroyed.overlaps(&entries_of(&[*object]));
            if has_destroyed_keys {
                self.destroyed.check_write()?;
            }
            if destroyed.apply_again(self.archive, object.part)? {
                self.found += 1;
            } else if clean == position {
                clean += 1;
            }
            if has_destroyed_keys && Instant::now() >= self.deadline {
                break;
            }
        }
        Ok(clean)
    }
}

impl Group {
    fn of(objects: &[ListedPart]) -> Self {
        let revisions = Vec::from_iter(objects.iter().flat_map(|it| it.revision.0));
        let digest = Digest::of(&revisions).to_string();
        Self { entries: entries_of(objects), count: objects.len(), digest }
    }
}

fn entries_of(objects: &[ListedPart]) -> Range<u64> {
    let first = objects.iter().map(|it| it.part.first).min().unwrap_or(0);
    first..objects.last().map_or(0, |it| it.part.end)
}

/// One changed object costs this many reads at most. The state has 150 bytes for each gigabyte of records.
const GROUP_SIZE: usize = 250;

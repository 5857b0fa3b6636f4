//! [ARC-20] Writes the heads of an archive's merged parts, each from the previous one and the journal.

use cmtp_client_audit::archive::{HeadBuilder, NodeArchive, Part, PartKind};
use cmtp_codec::Entry;
use cmtp_server_store::journal::{Follower, unless_pruned};

use crate::upload::{Lease, PARTS_PER_CALL, UploadError, part_of, read_part};

/// The writer of a running node's heads.
pub(super) struct Heads {
    archive: NodeArchive,
    lease: Lease,
    journal: Follower,
    /// The first entry after the last head. `None` at first, and after an error.
    end: Option<u64>,
    /// The first entry that the search for lost heads has not checked.
    checked: u64,
    /// The state after the head that was written last.
    builder: Option<HeadBuilder>,
    is_failing: bool,
}

impl Heads {
    pub(super) const fn new(archive: NodeArchive, lease: Lease, journal: Follower) -> Self {
        Self { archive, lease, journal, end: None, checked: 0, builder: None, is_failing: false }
    }

    /// Writes some heads for the first `merged` entries. Heads only save time, so an error stops nothing.
    pub(super) fn keep_up(&mut self, merged: u64, should_repair: bool) {
        let result = self.step(merged, should_repair);
        if let Some(error) = result.as_ref().err().filter(|_| !self.is_failing) {
            tracing::warn!(%error, "can't write a head to the archive; until then, readers download more of it");
        }
        self.is_failing = result.is_err();
    }

    fn step(&mut self, merged: u64, should_repair: bool) -> Result<(), UploadError> {
        let end = match self.end.take().filter(|end| *end <= merged) {
            Some(end) => end,
            None => self.last_end(merged)?,
        };
        let end = self.fill(end, merged)?;
        if should_repair {
            self.checked = Some(self.fill(self.checked, end)?).filter(|it| *it < end).unwrap_or(0);
        }
        self.end = Some(end);
        Ok(())
    }

    fn last_end(&self, until: u64) -> Result<u64, UploadError> {
        Ok(self.archive.last_head(until)?.map_or(0, |it| it.part().end))
    }

    /// Checks one page of the parts from entry `next` on, and writes some of their heads. Returns the entry
    /// from which to continue.
    fn fill(&mut self, mut next: u64, merged: u64) -> Result<u64, UploadError> {
        if next >= merged {
            return Ok(next);
        }
        let parts = self.archive.parts(PartKind::Records, false, next)?;
        let listed = self.archive.listed_heads(next, NodeArchive::PAGE)?;
        let heads = Vec::from_iter(listed.iter().map(|it| it.part));
        // A full page says nothing about later objects.
        let full = [&parts, &heads].into_iter().filter(|it| it.len() >= NodeArchive::PAGE);
        let until = full.filter_map(|it| Some(it.last()?.end - 1)).fold(u64::MAX, u64::min);
        let strays = heads.iter().filter(|it| it.end <= until && !parts.contains(it));
        strays.take(WRITES_MAX).try_for_each(|it| self.delete(*it))?;
        // A repair can choose other boundaries.
        if parts.iter().all(|it| it.first != next) {
            next = parts.iter().find(|it| it.contains(next)).map_or(next, |it| it.first);
        }
        let mut written = 0;
        for &part in parts.iter().filter(|it| it.end <= until.min(merged)) {
            if part.first > next || written == WRITES_MAX {
                break;
            }
            if part.first < next {
                continue;
            }
            if !listed.iter().any(|it| it.part == part && !it.is_cold) {
                let builder = match self.builder_at(next)? {
                    Ok(builder) => builder,
                    Err(earlier) => return Ok(earlier),
                };
                if !self.write(part, builder)? {
                    continue;
                }
                written += 1;
            }
            next = part.end;
        }
        Ok(next)
    }

    /// Returns `false` if `part` is not from this journal.
    fn write(&mut self, part: Part, mut builder: HeadBuilder) -> Result<bool, UploadError> {
        let commits = read_part(&self.archive, &self.journal, part)?;
        let is_own = part_of(&commits, false) == Some(part);
        if is_own {
            commits.iter().for_each(|commit| builder.push(commit));
            let head = builder.finish_part().encode();
            self.lease.check()?;
            self.archive.records.put(&part.head_name(), head)?;
        }
        self.builder = Some(builder);
        Ok(is_own)
    }

    /// Returns the state before entry `index`. Without a usable head that ends there, it returns an earlier
    /// entry from which to write.
    fn builder_at(&mut self, index: u64) -> Result<Result<HeadBuilder, u64>, UploadError> {
        let own = self.builder.take().filter(|it| it.next_index() == index);
        let Some(last) = index.checked_sub(1).filter(|_| own.is_none()) else {
            return Ok(Ok(own.unwrap_or_default()));
        };
        let Some(part) = self.archive.heads(last, 1)?.pop().filter(|it| it.end == index) else {
            return Ok(Err(self.last_end(index)?));
        };
        // After a restore, a head can be of entries that were lost.
        let own = unless_pruned(self.journal.entries(last, 1))?;
        let leaf = own.map(|it| it.first().and_then(Entry::from_bytes).map(|it| it.leaf()));
        let head = self
            .archive
            .head(part)?
            .filter(|it| leaf.is_none_or(|leaf| Some(it.last_leaf()) == leaf));
        let builder = head.and_then(HeadBuilder::after);
        if builder.is_none() {
            self.delete(part)?;
        }
        Ok(builder.ok_or(part.first))
    }

    fn delete(&self, part: Part) -> Result<(), UploadError> {
        self.lease.check()?;
        Ok(self.archive.records.delete([part.head_name()])?)
    }
}

/// More than the parts of one call, so that the heads catch up.
const WRITES_MAX: usize = 2 * PARTS_PER_CALL;

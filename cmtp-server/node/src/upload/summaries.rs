//! [LOK-13] Writes the summaries of an archive's merged parts, and replaces those that an erasure has outdated.

use cmtp_client_audit::archive::{ListedPart, NodeArchive, Part, PartKind};
use cmtp_server_store::journal::Follower;

use crate::upload::{Lease, PARTS_PER_CALL, UploadError, part_of, read_part};

/// The writer of a running node's summaries.
pub(super) struct PartSummaries {
    archive: NodeArchive,
    lease: Lease,
    journal: Follower,
    /// The first entry of the new parts that have no summary yet. `None` at first.
    end: Option<u64>,
    /// The first entry that the search for missing and outdated summaries has not checked.
    checked: u64,
    /// Whether that search has more to write.
    is_behind: bool,
    is_failing: bool,
}

impl PartSummaries {
    pub(super) const fn new(archive: NodeArchive, lease: Lease, journal: Follower) -> Self {
        Self { archive, lease, journal, end: None, checked: 0, is_behind: true, is_failing: false }
    }

    /// Writes some summaries for the first `merged` entries. They only save time, so an error stops nothing.
    pub(super) fn keep_up(&mut self, merged: u64, should_repair: bool) {
        let result = self.step(merged, should_repair);
        if let Some(error) = result.as_ref().err().filter(|_| !self.is_failing) {
            tracing::warn!(%error, "can't write a summary to the archive; until then, the console downloads more of it");
        }
        self.is_failing = result.is_err();
    }

    fn step(&mut self, merged: u64, should_repair: bool) -> Result<(), UploadError> {
        // After an error, the search takes over.
        let end = self.end.replace(merged).unwrap_or(merged).min(merged);
        let (end, _) = self.fill(end, merged)?;
        self.end = Some(end);
        if std::mem::take(&mut self.is_behind) || should_repair {
            let (checked, written) = self.fill(self.checked, end)?;
            self.is_behind = written == PARTS_PER_CALL;
            self.checked = if checked < end { checked } else { 0 };
        }
        Ok(())
    }

    /// Checks one page of the parts from entry `next` on, and writes some of their summaries. Returns the entry
    /// from which to continue, and the number of attempts to write.
    fn fill(&self, next: u64, merged: u64) -> Result<(u64, usize), UploadError> {
        if next >= merged {
            return Ok((merged, 0));
        }
        let keys = self.archive.listed_parts(PartKind::Keys, false, next)?;
        let summaries = self.archive.listed_summaries(next)?;
        // A full page says nothing about later objects.
        let ends =
            [&keys, &summaries].map(|it| it.get(NodeArchive::PAGE - 1).map(|it| it.part.end));
        let until = ends.into_iter().flatten().fold(merged, u64::min);
        let is_stray =
            |part: &Part| part.end < until && keys.iter().all(|listed| listed.part != *part);
        for part in summaries.iter().map(|it| it.part).filter(is_stray).take(PARTS_PER_CALL) {
            self.lease.check()?;
            self.archive.records.delete([part.summary_name()])?;
        }
        // An erasure replaces the keys.
        let is_current = |keys: &&ListedPart| {
            summaries
                .iter()
                .any(|it| it.part == keys.part && !it.is_cold && it.modified >= keys.modified)
        };
        let missing = keys.iter().filter(|it| it.part.end <= until && !is_current(it));
        let missing = Vec::from_iter(missing.map(|it| it.part).take(PARTS_PER_CALL));
        missing.iter().try_for_each(|part| self.write(*part))?;
        Ok((missing.get(PARTS_PER_CALL - 1).map_or(until, |it| it.end), missing.len()))
    }

    fn write(&self, part: Part) -> Result<(), UploadError> {
        let commits = read_part(&self.archive, &self.journal, part)?;
        let own = Some(part).filter(|_| part_of(&commits, false) == Some(part));
        if let Some(summary) = own.and_then(|part| self.archive.encode_summary(part, &commits)) {
            self.lease.check()?;
            self.archive.records.put(&part.summary_name(), summary)?;
        }
        Ok(())
    }
}

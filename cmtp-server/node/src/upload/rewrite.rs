//! [ARC-11] Writes parts of an archive again from the journal, without the keys that are destroyed.

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{NodeArchive, Part, PartKind};
use cmtp_codec::journal::{Commit, EncryptionKeys};
use cmtp_server_store::journal::{Follower, unless_pruned};

use crate::upload::key_repair::repair_keys;
use crate::upload::lost::LostEntries;
use crate::upload::notes::Notes;
use crate::upload::write_keys;
use crate::upload::{
    Lease, PART_BYTES, Tail, UploadError, delete_part, part_of, read_commits, write_part,
};

/// The writer of the parts that a running node has uploaded before.
pub(super) struct Rewriter {
    archive: NodeArchive,
    lease: Lease,
    journal: Follower,
    notes: Notes,
    /// The time at which it last found a frozen object.
    frozen_at: Option<Instant>,
    /// The pruned entries that the archive has lost or frozen.
    pub(super) lost: LostEntries,
}

impl Rewriter {
    pub(super) fn new(
        archive: NodeArchive,
        lease: Lease,
        journal: Follower,
        lost_file: PathBuf,
    ) -> Self {
        let lost = LostEntries::new(lost_file);
        Self { archive, lease, journal, notes: Notes::default(), frozen_at: None, lost }
    }

    /// Uploads one part with the first of `entries`, and returns the others.
    pub(super) fn fill(
        &mut self,
        entries: Range<u64>,
        tail: &Tail,
    ) -> Result<Range<u64>, UploadError> {
        let commits = read_commits(&self.journal, entries.clone(), PART_BYTES)?;
        let Some(part) = part_of(&commits, false) else { return Ok(entries) };
        self.write(part, commits, tail)?;
        Ok(part.end..entries.end)
    }

    /// Uploads `part` again, or deletes it if this node cannot have written it. Returns whether it did the former.
    pub(super) fn replace(&mut self, part: Part, tail: &Tail) -> Result<bool, UploadError> {
        // A part ends with the commit that fills it.
        let entries = part.first..part.end.min(tail.end());
        let Some(commits) = unless_pruned(read_commits(&self.journal, entries, 2 * PART_BYTES))?
        else {
            return self.replace_pruned(part, tail);
        };
        if part_of(&commits, part.is_recent) != Some(part) {
            self.lease.check()?;
            delete_part(&self.archive, part)?;
            return Ok(false);
        }
        self.write(part, commits, tail).map(|()| true)
    }

    /// [PRU-9] Like [`Rewriter::replace`], for a part with pruned entries. Its records are their only copy.
    fn replace_pruned(&mut self, part: Part, tail: &Tail) -> Result<bool, UploadError> {
        let name = part.name(PartKind::Keys);
        if !self.archive.parts(PartKind::Records, part.is_recent, part.first)?.contains(&part) {
            if !part.is_recent {
                self.lost.add(part.first..part.end);
            }
            // The kept commits then get parts of their own.
            self.lease.check()?;
            return Ok(self.archive.keys.delete([name]).map(|()| true)?);
        }
        match self.archive.keys.get_part(&name) {
            Ok(Some(_)) => return Ok(false),
            Err(error) if !error.is_unreadable() => return Err(error.into()),
            _ => {}
        }
        while self.notes.scan(&self.journal, &(part.first..tail.end()))? {}
        let mut keys = vec![0; (part.end - part.first) as usize * EncryptionKeys::LENGTH];
        for run in self.journal.base().stored(part.first..part.end) {
            let mut commits = read_commits(&self.journal, run.clone(), usize::MAX)?;
            let Some(own) = part_of(&commits, false) else { continue };
            self.notes.destroyed.apply_to(own, &mut commits);
            let slots = &mut keys.as_chunks_mut().0[(run.start - part.first) as usize..];
            let pieces = commits.iter().flat_map(|it| &it.pieces);
            slots.iter_mut().zip(pieces).for_each(|(slot, piece)| *slot = piece.hidden.keys.0);
        }
        write_keys(&self.archive, &self.lease, part, keys).map(|()| true)
    }

    /// Like [`Rewriter::replace`], for a part with a frozen object.
    pub(super) fn replace_frozen(&mut self, part: Part, tail: &Tail) -> Result<(), UploadError> {
        self.frozen_at = Some(Instant::now());
        if !self.replace(part, tail)? && part.first < self.journal.base().index {
            self.lost.add(part.first..part.end);
        }
        Ok(())
    }

    /// Returns a warning if the storage lacks a pruned part, or has frozen an object lately.
    pub(super) fn warning(&self) -> Option<String> {
        if let Some(warning) = self.lost.warning(&self.archive) {
            return Some(warning);
        }
        let url = self.archive.records.url();
        let is_recent = |at: &Instant| at.elapsed() < LIFECYCLE_PERIOD;
        self.frozen_at.filter(is_recent).map(|_| {
            format!(
                "{url} has had frozen objects in the last day, which the node uploads again; remove the lifecycle rule that moves them to a cold storage class"
            )
        })
    }

    /// Frees the memory that it needs only while parts are left to write.
    pub(super) fn rest(&mut self) {
        self.notes = Notes::default();
    }

    fn write(
        &mut self,
        part: Part,
        mut commits: Vec<Commit>,
        tail: &Tail,
    ) -> Result<(), UploadError> {
        while self.notes.scan(&self.journal, &(part.first..tail.end()))? {}
        repair_keys(&self.archive, &[part], &mut commits)?;
        self.notes.destroyed.apply_to(part, &mut commits);
        write_part(&self.archive, &self.lease, part, commits)?;
        tracing::warn!(
            first = part.first,
            end = part.end,
            "uploaded a part again that was missing from the archive, damaged or in cold storage"
        );
        Ok(())
    }
}

/// S3 applies lifecycle rules once a day.
const LIFECYCLE_PERIOD: Duration = Duration::from_secs(24 * 3600);

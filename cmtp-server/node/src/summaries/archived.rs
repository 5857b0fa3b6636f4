//! [LOK-12] The rows of another node of the fleet, from its archive. Everything here blocks on the storage.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Part, Seeker};
use cmtp_client_audit::summary::SummaryBuilder;
use cmtp_codec::fleet::RosterNode;
use cmtp_codec::journal::Commit;

use crate::summaries::Block;
use crate::summaries::recent::RecentParts;

/// A reader for one request.
pub struct ArchivedSummaries {
    archive: NodeArchive,
    /// The number of entries that are archived with their erasures.
    entries: u64,
    known: Option<Known>,
}

/// The objects that were read since some time. An erasure may have changed them.
struct Known {
    since: Instant,
    recent: RecentParts,
    seeker: Seeker,
}

impl ArchivedSummaries {
    /// Creates a reader of the first `entries`, without a request.
    pub const fn new(archive: NodeArchive, entries: u64) -> Self {
        Self { archive, entries, known: None }
    }

    pub const fn entries(&self) -> u64 {
        self.entries
    }

    /// Adds the entries that have been archived since.
    pub fn grow(&mut self) -> Result<(), ArchiveError> {
        let entries = archived_entries(&self.archive)?;
        if entries > self.entries {
            self.entries = entries;
            self.known = None;
        }
        Ok(())
    }

    /// Returns the end of the last part that starts at `time` or before.
    pub fn entries_until(&mut self, time: u64) -> Result<u64, ArchiveError> {
        let mut left = 0..self.entries;
        // [JRN-8] Times do not decrease. Most searches are for a time in the last part.
        let mut next = left.end.saturating_sub(1);
        while !left.is_empty() {
            let part = self.part_of(next)?;
            if self.first_time(part)? <= time {
                left.start = part.end;
            } else {
                left.end = part.first;
            }
            next = left.start.midpoint(left.end);
        }
        // The bisection has read no checksum.
        let is_right = left.start < self.entries && self.time_of(left.start)? > time;
        Ok(if is_right { left.start } else { self.entries })
    }

    /// Returns the entries of the part that has the entry `index`.
    pub fn range_of(&mut self, index: u64) -> Result<Range<u64>, ArchiveError> {
        let part = self.part_of(index)?;
        Ok(part.first..part.end.min(self.entries))
    }

    /// Returns the rows of `range`, which must be within one part. They are quick to get for a whole one.
    pub fn load(&mut self, range: Range<u64>) -> Result<Block, ArchiveError> {
        self.known.take_if(|it| it.since.elapsed() > KNOWN_FOR);
        let merged = Part { first: range.start, end: range.end, is_recent: false };
        if self.recent_part_of(range.start)?.is_none()
            && let Some(rows) = self.archive.summary(merged)?
        {
            return Ok(Block { range, rows });
        }
        let mut builder = SummaryBuilder::new(range.start);
        let mut next = range.start;
        while next < range.end {
            let commit = self.commit_from(next)?;
            let records = (commit.first..).zip(&commit.pieces);
            records
                .filter(|it| (next..range.end).contains(&it.0))
                .for_each(|it| builder.push(it.0, it.1));
            next = commit.first + commit.pieces.len() as u64;
        }
        Ok(Block { range, rows: builder.finish() })
    }

    /// Returns the commit with the entry `index`.
    pub fn commit(&mut self, index: u64) -> Result<Arc<Commit>, ArchiveError> {
        let Known { recent, seeker, .. } = self.known()?;
        let of_recent = match seeker.has(index) {
            true => None,
            false => recent.commits(seeker.archive(), index)?,
        };
        let commit = match of_recent {
            Some(all) => all[..all.partition_point(|it| it.first <= index)].last().cloned(),
            None => seeker.commit(index)?,
        };
        let commit =
            commit.filter(|it| (it.first..it.first + it.pieces.len() as u64).contains(&index));
        commit.ok_or_else(|| self.missing())
    }

    fn part_of(&mut self, index: u64) -> Result<Part, ArchiveError> {
        // [ARC-3] A merged part exists before the recent ones go, so this order misses neither.
        match self.recent_part_of(index)? {
            Some(part) => Ok(part),
            None => match self.archive.merged_part_of(index)? {
                Some(part) => Ok(part),
                None => self.gap_of(index)?.ok_or_else(|| self.missing()),
            },
        }
    }

    /// Like [`Self::commit`], but returns the next kept commit if the archive lacks a pruned one.
    fn commit_from(&mut self, index: u64) -> Result<Arc<Commit>, ArchiveError> {
        match self.commit(index) {
            Err(error @ ArchiveError::Damaged { .. }) => {
                self.commit(self.gap_of(index)?.ok_or(error)?.end)
            }
            commit => commit,
        }
    }

    /// [PRU-9] Returns the pruned entries around `index`, which take the place of a missing part.
    fn gap_of(&self, index: u64) -> Result<Option<Part>, ArchiveError> {
        Ok(self.archive.base()?.filter(|it| it.is_pruned(index)).map(|base| Part {
            first: base.stored_before(index).map_or(0, |it| it.end),
            end: base.stored_from(index).start,
            is_recent: false,
        }))
    }

    /// A stray object may have the name of a part, so this reads it.
    fn recent_part_of(&mut self, index: u64) -> Result<Option<Part>, ArchiveError> {
        let Known { recent, seeker, .. } = self.known()?;
        Ok(recent.commits(seeker.archive(), index)?.and(recent.part_of(index)))
    }

    fn first_time(&mut self, part: Part) -> Result<u64, ArchiveError> {
        match Some(part).filter(|it| !it.is_recent).and_then(|it| self.archive.first_time(it)) {
            Some(time) => Ok(time),
            None => self.time_of(part.first),
        }
    }

    fn time_of(&mut self, index: u64) -> Result<u64, ArchiveError> {
        let commit = self.commit_from(index)?;
        Ok(commit.pieces[index.saturating_sub(commit.first) as usize].entry.time)
    }

    fn known(&mut self) -> Result<&mut Known, ArchiveError> {
        let known = match self.known.take() {
            Some(known) => known,
            None => Known {
                since: Instant::now(),
                recent: RecentParts::list(&self.archive)?,
                seeker: Seeker::new(self.archive.clone()),
            },
        };
        Ok(self.known.insert(known))
    }

    fn missing(&self) -> ArchiveError {
        self.archive.records.damaged("", "a part is missing")
    }
}

/// Returns the number of entries that a reader of `archive` may use.
pub fn archived_entries(archive: &NodeArchive) -> Result<u64, ArchiveError> {
    let listed = archive.listed.as_ref().map_or(0, RosterNode::size);
    // [FLT-6] A thief may have written the rest.
    let own = if archive.revoked().is_some() { None } else { archive.checkpoint()? };
    // [ARC-8] An older checkpoint must not hide calls.
    Ok(own.map_or(0, |it| it.checkpoint.untrusted().size).max(listed))
}

const KNOWN_FOR: Duration = Duration::from_secs(2);

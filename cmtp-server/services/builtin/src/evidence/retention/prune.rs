//! One run of pruning: moves the journal's base past the expired segments, thins out the kept commits, and removes
//! the log's old files. See `cmtp-spec/spec/17-journal.md`, section Pruning. Everything here blocks on the disk.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use cmtp_client_audit::archive::NodeArchive;
use cmtp_codec::journal::{Base, KeptSegment};
use cmtp_server_core::config::SUMMARIES;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::Journal;
use cmtp_server_store::log::TransparencyLog;

use crate::evidence::retention::is_worth_compacting;
use crate::evidence::retention::kept::Kept;
use crate::evidence::retention::read_back::ReadBack;

/// The storage of a single node or a member.
#[derive(Clone)]
pub struct Storage {
    pub data: PathBuf,
    pub journal: Arc<Journal>,
    pub index: Arc<Index>,
    pub log: Arc<TransparencyLog>,
    /// The log's size in the roster of the node's fleet, or 0.
    pub listed_size: u64,
}

/// The limits of one run. Times are in microseconds since 1970.
pub(super) struct Run {
    pub(super) storage: Storage,
    /// The time up to which calls have expired.
    pub(super) expired_until: u64,
    /// The time up to which the log may lose its hashes.
    pub(super) log_until: u64,
    pub(super) archive: Option<NodeArchive>,
}

/// The result of one step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// Another step may do more.
    More,
    /// Retention, a checkpoint, the archive or a reader has to come first.
    Waiting,
    Done,
}

impl Run {
    /// Replaces the base at most once. The caller holds [`Journal::lock_upkeep`].
    pub(super) fn step(&self) -> io::Result<Progress> {
        let base = self.storage.journal.base();
        // Damage in one file must not keep the others on the disk.
        let advanced = self.advance(&base);
        if matches!(advanced, Ok(Progress::More)) {
            return advanced;
        }
        let mut result = advanced;
        let thinned = (0..base.segments.len()).map(|position| self.thin(&base, position));
        for progress in thinned.chain(std::iter::once_with(|| self.prune_log(&base))) {
            match progress {
                Ok(Progress::More) => return progress,
                Ok(Progress::Done) => {}
                _ => result = result.and(progress),
            }
        }
        result
    }

    /// [PRU-2] Moves the base past the next segments.
    fn advance(&self, old: &Base) -> io::Result<Progress> {
        let Storage { journal, index, log, .. } = &self.storage;
        let expired = self.expired_segments(old.index)?;
        let Some((last, _)) = expired.last() else { return Ok(Progress::Done) };
        let end = self.copied_until(old.index..last.end)?;
        let mut base = old.clone();
        let mut kept = Kept::default();
        let mut copy = self.archive.as_ref().map(|it| ReadBack::new(it, old.index));
        for (entries, time) in expired.into_iter().take_while(|(it, _)| it.end <= end) {
            let next = Kept::read(journal, index, entries.start, u64::MAX).and_then(|next| {
                if let Some(copy) = copy.as_mut().filter(|_| !next.has_unexpired_call) {
                    copy.confirm(&journal.follow(), entries.end)?;
                }
                Ok(next)
            });
            let next = match next {
                Ok(next) if !next.has_unexpired_call => next,
                Err(error) if base.index == old.index => return Err(error),
                _ => break,
            };
            kept.append(next);
            base.index = entries.end;
            base.times.pop_if(|(_, earlier)| *earlier / DAY == time / DAY);
            base.times.push((entries.end, time));
            if kept.bytes >= KEPT_BYTES || copy.as_ref().is_some_and(|it| it.parts >= PARTS_AT_ONCE)
            {
                break;
            }
        }
        if base.index == old.index {
            return Ok(Progress::Waiting);
        }
        let tail = Base::edge_size(base.index);
        base.edge = log.edge(tail).map_err(io::Error::other)?;
        let first = journal.follow().commit(tail.max(old.index))?.first;
        kept.commits.retain(|it| it.end <= first);
        kept.commits.push(first..base.index);
        self.replace(old.segments.last(), old.index..base.index, kept, &base)
    }

    /// Returns the entries of the first segments from entry `first` on that are old enough, each with its last time.
    fn expired_segments(&self, mut first: u64) -> io::Result<Vec<(Range<u64>, u64)>> {
        let journal = self.storage.journal.follow();
        let mut segments = Vec::new();
        while segments.len() < SEGMENTS_AT_ONCE && self.storage.journal.is_moved(first) {
            let entries = journal.file_range(first);
            let time = journal.time_from(entries.end - 1)?;
            let Some(time) = time.filter(|it| *it <= self.expired_until) else { break };
            first = entries.end;
            segments.push((entries, time));
        }
        Ok(segments)
    }

    /// Returns the end of those first `entries` that are under a checkpoint, and listed in the archive if there is one.
    fn copied_until(&self, entries: Range<u64>) -> io::Result<u64> {
        let end = entries.end.min(self.storage.log.checkpoint().size);
        let Some(archive) = &self.archive else { return Ok(end) };
        let checkpoint = archive.checkpoint().map_err(io::Error::other)?;
        let end = end.min(checkpoint.map_or(0, |it| it.checkpoint.untrusted().size));
        // The node merges the recent parts from its journal.
        archive.merged_until(entries.start..end).map_err(io::Error::other)
    }

    /// Rewrites the segment at `position`, if enough of its commits have expired since.
    fn thin(&self, base: &Base, position: usize) -> io::Result<Progress> {
        let Storage { journal, index, .. } = &self.storage;
        let segment = &base.segments[position];
        if !journal.take_change(segment.span().start) {
            return Ok(Progress::Done);
        }
        let thinned =
            Kept::read(journal, index, segment.span().start, base.edge.size()).and_then(|kept| {
                if !is_worth_compacting(kept.other_bytes, kept.bytes) {
                    return Ok(Progress::Done);
                }
                self.replace(base.segments[..position].last(), segment.span(), kept, base)
            });
        if !matches!(thinned, Ok(Progress::More | Progress::Done)) {
            journal.set_changed(segment.span().start);
        }
        thinned
    }

    /// Replaces the files of `span` by the `kept` commits. If those and the `previous` segment are small, they are merged.
    fn replace(
        &self,
        previous: Option<&KeptSegment>,
        mut span: Range<u64>,
        mut kept: Kept,
        base: &Base,
    ) -> io::Result<Progress> {
        let Storage { journal, index, .. } = &self.storage;
        if let Some(first) = previous.map(|it| it.span().start)
            && journal.segment_size(first)? as usize + kept.bytes <= KEPT_BYTES
            && let Ok(mut merged) = Kept::read(journal, index, first, base.edge.size())
        {
            merged.append(kept);
            kept = merged;
            span.start = first;
        }
        let Some(_locked) = journal.lock_records()? else { return Ok(Progress::Waiting) };
        journal.prune(span, &kept.commits, base)?;
        Ok(Progress::More)
    }

    /// [PRU-7] Moves the log's start, or else removes the files that the base has made unnecessary.
    fn prune_log(&self, old: &Base) -> io::Result<Progress> {
        let Storage { data, journal, log, listed_size, .. } = &self.storage;
        if old.index == 0 {
            return Ok(Progress::Done);
        }
        let due = old.times.iter().rfind(|(_, time)| *time <= self.log_until);
        let log_start = due.map_or(0, |(index, _)| Base::edge_size(*index));
        if log_start > old.log_start {
            let mut base = Base { log_start, ..old.clone() };
            base.times.retain(|(index, _)| *index > log_start);
            return self.replace(None, 0..0, Kept::default(), &base);
        }
        let Some(_locked) = journal.lock_records()? else { return Ok(Progress::Waiting) };
        log.prune(old, *listed_size)?;
        remove_summaries(data, old.index)?;
        Ok(Progress::Done)
    }
}

/// [PRU-1] Signs the base again if the node has a new layer key, because the old one may be declared stolen.
pub(super) fn renew_signature(journal: &Journal) -> io::Result<Progress> {
    let base = journal.base();
    if base.signed_by.is_none_or(|(_, signer)| signer == journal.signing().layer_key().public()) {
        return Ok(Progress::Done);
    }
    let Some(_locked) = journal.lock_records()? else { return Ok(Progress::Waiting) };
    journal.prune(0..0, &[], &base).map(|()| Progress::Done)
}

/// Removes the summaries and filters in the data directory `data` that begin before entry `index`.
fn remove_summaries(data: &Path, index: u64) -> io::Result<()> {
    for file in fs::read_dir(data.join(SUMMARIES)).into_iter().flatten() {
        let file = file?;
        let first =
            file.file_name().to_str().and_then(|it| it.split_once('-')?.0.parse::<u64>().ok());
        if first.is_some_and(|it| it < index) {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

/// The size up to which kept commits share a segment. Each run may copy the last one, while erasures wait.
pub const KEPT_BYTES: usize = 4 << 20;
/// The segments that one step removes. Retention waits for a step.
const SEGMENTS_AT_ONCE: usize = 64;
/// A step adds no further segment once it has downloaded this many parts, of about 4 MiB each.
const PARTS_AT_ONCE: usize = 16;
/// In microseconds.
const DAY: u64 = 86_400_000_000;

//! [ARC-21] Reads single commits of an archive. Without a head, it reads whole parts instead.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cmtp_codec::Digest;
use cmtp_codec::journal::Commit;
use cmtp_codec::log::{Levels, LogProof, SignedCheckpoint, Tile};

use crate::archive::error::ArchiveError;
use crate::archive::head::{CommitPlace, PartHead};
use crate::archive::node::NodeArchive;
use crate::archive::reader::PartReader;

/// A reader for one request. It remembers what it has read last, even if that is erased meanwhile.
#[derive(Debug)]
pub struct Seeker {
    parts: PartReader,
    head: Option<Arc<PartHead>>,
    /// Entries that have no usable head.
    headless: Range<u64>,
    /// The commits that were read last, by their first entries.
    commits: BTreeMap<u64, Arc<Commit>>,
    cached_bytes: usize,
    /// The part from which single commits were last read, and the number of those reads.
    ranged: (Range<u64>, usize),
}

/// A place from which to read, instead of the first entry.
#[derive(Debug, Default)]
pub struct Start {
    /// The earlier commits with the log's number, the key list, the peers and the team.
    pub notes: Vec<Arc<Commit>>,
    /// An entry of the first commit to read after those.
    pub index: u64,
}

impl Seeker {
    /// Creates a reader.
    pub const fn new(archive: NodeArchive) -> Self {
        Self {
            parts: PartReader::new(archive),
            head: None,
            headless: 0..0,
            commits: BTreeMap::new(),
            cached_bytes: 0,
            ranged: (0..0, 0),
        }
    }

    /// Returns the archive.
    pub const fn archive(&self) -> &NodeArchive {
        &self.parts.archive
    }

    /// Returns whether [`Self::commit`] needs no request for entry `index`.
    pub fn has(&self, index: u64) -> bool {
        self.cached(index).is_some()
    }

    /// Returns the commit with entry `index`, or `None` if the archive ends before that.
    pub fn commit(&mut self, index: u64) -> Result<Option<Arc<Commit>>, ArchiveError> {
        if let Some(commit) = self.cached(index) {
            return Ok(Some(commit));
        }
        let place = self.head_of(index)?.and_then(|head| head.place_of(index));
        self.read(index, place.as_ref())
    }

    /// [PRU-9] Like [`Self::commit`]. If the archive lacks that entry because it is pruned, returns the next kept commit.
    pub fn commit_from(&mut self, index: u64) -> Result<Option<Arc<Commit>>, ArchiveError> {
        match self.commit(index) {
            Err(error @ ArchiveError::Damaged { .. }) => match self.archive().base() {
                Ok(Some(base)) if base.is_pruned(index) => {
                    self.commit(base.stored_from(index).start)
                }
                _ => Err(error),
            },
            commit => commit,
        }
    }

    /// Returns an entry from `index` on, before which the message `begin` does not continue.
    pub fn skip(&mut self, begin: u64, index: u64) -> Result<u64, ArchiveError> {
        let head = if self.has(index) { None } else { self.head_of(index)? };
        Ok(head.map_or(index, |head| head.next_of(begin, index)))
    }

    /// Returns the last start that is not after entry `index`.
    pub fn start_at(&mut self, index: u64) -> Result<Start, ArchiveError> {
        let head = match self.head_of(index)? {
            Some(head) => Some(head),
            None => self.archive().last_head(index)?.map(Arc::new),
        };
        let Some(head) = head else { return Ok(Start::default()) };
        let mut start = Start { notes: Vec::new(), index: index.min(head.part().end) };
        for place in head.notes_before(start.index) {
            start.notes.extend(self.read(place.entries.start, Some(&place))?);
        }
        Ok(start)
    }

    /// Returns a start near the archive's end.
    pub fn last_start(&mut self) -> Result<Start, ArchiveError> {
        self.start_at(self.checkpoint().map_or(0, |it| it.untrusted().size))
    }

    /// Returns the start of a part, such that all earlier entries are before `time`.
    pub fn start_before(&mut self, time: u64) -> Result<Start, ArchiveError> {
        let size = self.checkpoint().map_or(0, |it| it.untrusted().size);
        let mut left = 0..size;
        let mut first = 0;
        // [JRN-8] Times do not decrease. They come from the records, which an audit verifies.
        while !left.is_empty() {
            let middle = left.start.midpoint(left.end);
            match self.archive().heads(middle, 1)?.pop().filter(|it| it.first < left.end) {
                Some(part) if self.archive().first_time(part).is_some_and(|it| it < time) => {
                    first = part.first;
                    left.start = part.end;
                }
                part => left.end = part.map_or(middle, |it| it.first.min(middle)),
            }
        }
        // The bisection has read no checksum.
        let is_before = |it: Arc<Commit>| {
            it.first == first && it.pieces.iter().take(1).all(|it| it.entry.time < time)
        };
        if first > 0 && self.commit(first)?.is_some_and(is_before) {
            self.start_at(first)
        } else {
            Ok(Start::default())
        }
    }

    /// Returns an unverified inclusion proof of entry `index`, under the archive's last checkpoint.
    pub fn inclusion_proof(&mut self, index: u64) -> Option<LogProof> {
        let checkpoint = self.checkpoint().filter(|it| index < it.untrusted().size)?;
        let head = self.archive().last_head(checkpoint.untrusted().size).ok()?;
        let levels = head.and_then(|head| head.levels());
        let quick = levels.and_then(|levels| self.prove(index, checkpoint.clone(), levels));
        quick.or_else(|| {
            let first = self.archive().first_tree().ok().filter(|it| it.size() <= index)?;
            self.prove(index, checkpoint, first)
        })
    }

    /// Takes the tiles in `levels` from heads, and hashes the later entries.
    fn prove(
        &mut self,
        index: u64,
        checkpoint: SignedCheckpoint,
        mut levels: Levels,
    ) -> Option<LogProof> {
        let size = checkpoint.untrusted().size;
        let mut tiles: Vec<(Tile, Vec<Digest>)> = Vec::new();
        for level in 0..7 {
            let number = index >> (Tile::FULL.ilog2() * (u32::from(level) + 1));
            let tile = Tile { level, number, width: Tile::FULL };
            if tile.leaf(Tile::FULL) <= levels.size() {
                tiles.push((tile, self.head_of(tile.leaf(Tile::FULL) - 1).ok()??.tile(tile)?));
            }
        }
        let mut parts = PartReader::new(self.archive().clone().without_keys());
        while levels.size() < size {
            let commits = match self.cached(levels.size()) {
                Some(commit) => vec![Commit::clone(&commit)],
                None => parts.read_from(levels.size()).ok()?,
            };
            let skipped = levels.size().checked_sub(commits.first()?.first)? as usize;
            let left = usize::try_from(size - levels.size()).unwrap_or(usize::MAX);
            for record in commits.iter().flat_map(|commit| &commit.pieces).skip(skipped).take(left)
            {
                levels.push(record.entry.leaf(), |tile, hashes| {
                    if (tile.first_leaf()..tile.leaf(Tile::FULL)).contains(&index) {
                        tiles.push((tile, hashes.to_vec()));
                    }
                });
            }
        }
        tiles.extend(levels.partial().map(|(tile, hashes)| (tile, hashes.to_vec())));
        LogProof::from_tiles(index, checkpoint, |tile| {
            Some(tiles.iter().find(|it| it.0 == tile)?.1.clone())
        })
    }

    fn checkpoint(&self) -> Option<SignedCheckpoint> {
        match self.archive().revoked() {
            Some(revoked) => revoked.checkpoint.clone(),
            None => Some(self.archive().checkpoint().ok()??.checkpoint),
        }
    }

    fn head_of(&mut self, index: u64) -> Result<Option<Arc<PartHead>>, ArchiveError> {
        let is_known = self.head.as_ref().is_some_and(|it| it.part().contains(index));
        if !is_known && !self.headless.contains(&index) {
            match self.archive().heads(index, 1)?.pop() {
                Some(part) if part.contains(index) => {
                    self.head = self.archive().head(part)?.map(Arc::new);
                    self.headless = if self.head.is_none() { part.first..part.end } else { 0..0 };
                }
                later => self.headless = index..later.map_or(u64::MAX, |it| it.first),
            }
        }
        Ok(self.head.clone().filter(|it| it.part().contains(index)))
    }

    /// Reads the commit with entry `index` from `place`, or else with its whole part. Compaction moves commits.
    fn read(
        &mut self,
        index: u64,
        place: Option<&CommitPlace>,
    ) -> Result<Option<Arc<Commit>>, ArchiveError> {
        if !self.has(index) {
            let mut single = None;
            if let Some(place) = place {
                self.count_ranged_read(place);
                if self.ranged.1 <= RANGED_MAX {
                    single = self.archive().read_commit(place);
                }
            }
            let commits = match single {
                Some(commit) => vec![commit],
                None => self.parts.read_part_of(index)?,
            };
            if self.cached_bytes > CACHED_MAX {
                self.commits.clear();
                self.cached_bytes = 0;
            }
            self.cached_bytes += commits.iter().map(Commit::size).sum::<usize>();
            self.commits.extend(commits.into_iter().map(|it| (it.first, Arc::new(it))));
        }
        Ok(self.cached(index))
    }

    /// Counts a read of the single commit at `place`. A read in another part restarts the count.
    fn count_ranged_read(&mut self, place: &CommitPlace) {
        let (part, count) = &self.ranged;
        let count = if *part == place.part { count + 1 } else { 1 };
        self.ranged = (place.part.clone(), count);
    }

    fn cached(&self, index: u64) -> Option<Arc<Commit>> {
        let (first, commit) = self.commits.range(..=index).next_back()?;
        (index - first < commit.pieces.len() as u64).then(|| Arc::clone(commit))
    }
}

/// More than all recent parts have, so that none is read twice.
const CACHED_MAX: usize = 6 << 20;
/// Two requests for each further commit of a long stream would take longer than its whole part.
const RANGED_MAX: usize = 12;

//! Comparison of entries with the log's tiles, its checkpoint and earlier checkpoints.

use std::collections::VecDeque;

use crate::audit::finding::{Finding, RootOf, TileName, What};
use crate::audit::preamble::Preamble;
use crate::hash::Digest;
use crate::keylist::{KeyList, Mark};
use crate::log::{Levels, Tile};

/// The size and hash of a Merkle tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeHead {
    /// Number of entries.
    pub size: u64,
    /// The RFC 6962 tree hash.
    pub root: Digest,
}

/// A tree that is rebuilt from the entries and compared with the published log.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreeCheck {
    log: Option<TreeHead>,
    /// The number of that log.
    number: u32,
    known: Vec<KnownHead>,
    marks: Vec<MarkedHead>,
    marked: Marked,
    /// The tree at the edge of the journal's base.
    edge: Option<TreeHead>,
    entries: Levels,
    /// The latest leaves. A data directory names a mark only after the entries that it covers.
    recent: VecDeque<Digest>,
    /// The tree of the leaves before `recent`.
    older: Levels,
    preamble: Option<Preamble>,
    /// The tree over the tiles' leaves. Built only after an entry has differed from its leaf.
    tiles: Option<Levels>,
    /// The log's leaf hashes for upcoming entries. `None` if the tile is missing.
    ahead: VecDeque<Option<Digest>>,
    /// Number of leaves covered by the tiles supplied so far.
    supplied: u64,
    /// Computed tiles above the leaves that await comparison.
    computed: VecDeque<ComputedTile>,
}

/// A previously seen tree head.
#[derive(Clone, Copy, Debug)]
struct KnownHead {
    /// Number of its log.
    number: u32,
    head: TreeHead,
}

/// The tree head of a mark.
#[derive(Clone, Copy, Debug)]
struct MarkedHead {
    head: TreeHead,
    not_after: u64,
    /// Whether the entries have another root at this size.
    differs: bool,
}

/// The largest size and the latest `not_after` of the marks that match the entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Marked {
    pub(crate) size: u64,
    pub(crate) not_after: u64,
}

impl Marked {
    fn add(&mut self, size: u64, not_after: u64) {
        self.size = self.size.max(size);
        self.not_after = self.not_after.max(not_after);
    }
}

/// A tile above the leaves, computed from the entries, and also from the leaf tiles if those
/// differ.
#[derive(Clone, Debug)]
struct ComputedTile {
    tile: Tile,
    by_entries: Vec<Digest>,
    by_tiles: Option<Vec<Digest>>,
}

impl TreeCheck {
    /// Sets the current checkpoint of log `number`.
    ///
    /// Returns the known size if a larger checkpoint, or one of a later log, was seen before.
    pub(crate) fn set_checkpoint(&mut self, number: u32, head: TreeHead) -> Option<u64> {
        self.log = Some(head);
        self.number = number;
        let is_later = |known: &KnownHead| number < known.number;
        let is_more = |known: &KnownHead| known.number == number && known.head.size > head.size;
        let more = self.known.iter().filter(|known| is_later(known) || is_more(known));
        let known_size = more.map(|known| known.head.size.max(head.size)).max();
        // A later log has different entries at these indexes.
        self.known.retain(|known| !is_later(known));
        known_size
    }

    pub(crate) fn knows_later_log(&self, number: u32) -> bool {
        self.known.iter().any(|known| known.number > number)
    }

    /// Adds a previously seen checkpoint of log `number`.
    pub(crate) fn add_known(&mut self, number: u32, head: TreeHead) {
        self.known.push(KnownHead { number, head });
    }

    /// Returns whether there are stored checkpoints, and all are smaller than `size`.
    pub(crate) fn knows_only_heads_before(&self, size: u64) -> bool {
        self.known.iter().map(|it| it.head.size).max().is_some_and(|newest| newest < size)
    }

    /// Returns the number of the checkpoint's log, and the largest known size of an earlier one that exceeds the tree.
    pub(crate) fn lost_head(&self) -> Option<(u32, u64)> {
        let earlier = self.known.iter().filter(|it| it.number < self.number);
        let size = earlier.map(|it| it.head.size).max()?;
        (size > self.size().max(self.leaves())).then_some((self.number, size))
    }

    /// Sets the tree that a base has signed.
    pub(crate) fn expect_edge(&mut self, edge: &Levels) {
        self.edge = Some(TreeHead { size: edge.size(), root: edge.root() });
    }

    /// Starts with the leaves of `tree`, whose number is a multiple of [`Tile::FULL`].
    pub(crate) fn begin_with(&mut self, tree: Levels, findings: &mut Vec<Finding>) {
        self.end_preamble(findings);
        self.supplied = tree.size();
        self.older = tree.clone();
        self.recent.clear();
        self.entries = tree;
        self.tiles = None;
        self.ahead.clear();
        if self.supplied > 0 {
            self.check_heads(findings);
        }
    }

    /// Returns the number of leaves so far.
    pub(crate) const fn leaves(&self) -> u64 {
        self.entries.size()
    }

    /// Returns whether the tile of the next leaf is still to be supplied.
    pub(crate) fn needs_tile(&self) -> bool {
        self.ahead.is_empty() && self.supplied < self.size()
    }

    /// Adds a mark, which ends keys at `not_after`.
    pub(crate) fn add_mark(&mut self, head: TreeHead, not_after: u64) {
        if !self.marks.iter().any(|it| it.head == head && it.not_after == not_after) {
            self.marks.push(MarkedHead { head, not_after, differs: false });
        }
    }

    /// [AUD-37] Compares a mark with the latest leaves. A difference is no finding, because a restore may have lost its tree.
    pub(crate) fn match_recent(&mut self, head: TreeHead, not_after: u64) {
        if !(self.older.size()..=self.entries.size()).contains(&head.size) {
            return;
        }
        let mut tree = self.older.clone();
        for (_, leaf) in (tree.size()..head.size).zip(&self.recent) {
            tree.push(*leaf, |_, _| {});
        }
        if tree.root() == head.root {
            self.marked.add(head.size, not_after);
        }
    }

    pub(crate) const fn marked(&self) -> Marked {
        self.marked
    }

    /// [AUD-13] Reports the marks of `keys` since the last restore that do not match the entries.
    pub(crate) fn mark_findings(&self, keys: &KeyList) -> impl Iterator<Item = Finding> {
        let wrong = self.marks.iter().filter(move |it| {
            let mark = Mark { size: it.head.size, root: it.head.root };
            it.differs && keys.keys.contains(&KeyList::mark(mark, it.not_after))
        });
        wrong
            .map(|mark| Finding::of_log(What::OtherRoot { size: mark.head.size, by: RootOf::Kept }))
    }

    /// Records that the next entry opens log `number` at `time`. Returns the largest known size of
    /// an earlier log whose entries are missing here, or 0.
    pub(crate) fn opened(&mut self, number: u32, time: u64) -> u64 {
        // The restore may have lost the tree of an earlier mark.
        self.marks.retain(|mark| mark.not_after > time.saturating_add(MARK_DELAY));
        let size = self.entries.size();
        let lost =
            self.known.extract_if(.., |known| known.number < number && known.head.size > size);
        let lost = lost.map(|known| known.head.size).max();
        let conflicts = self.preamble.iter_mut().flat_map(|it| {
            it.conflicts.extract_if(.., move |(known, _)| *known < number).map(|(_, size)| size)
        });
        conflicts.chain(lost).max().unwrap_or(0)
    }

    pub(crate) const fn preamble(&self) -> Option<&Preamble> {
        self.preamble.as_ref()
    }

    /// Returns the index from which the entries so far are a preamble that the checkpoint does not cover.
    pub(crate) fn first_unlogged_note(&self) -> Option<u64> {
        let first = self.preamble.as_ref()?.first().max(self.size());
        (first < self.entries.size()).then_some(first)
    }

    /// Drops the differing checkpoints and marks with more than `size` entries. Returns the largest such checkpoint.
    pub(crate) fn take_conflicts_after(&mut self, size: u64) -> Option<u64> {
        self.marks.retain(|it| !it.differs || it.head.size <= size);
        let conflicts = &mut self.preamble.as_mut()?.conflicts;
        conflicts.extract_if(.., |(_, known)| *known > size).map(|(_, known)| known).max()
    }

    /// Ends the preamble, and reports the stored checkpoints that no restore has explained.
    pub(crate) fn end_preamble(&mut self, findings: &mut Vec<Finding>) {
        for (_, size) in self.preamble.take().into_iter().flat_map(|it| it.conflicts) {
            findings.push(Finding::of_log(What::OtherRoot { size, by: RootOf::Kept }));
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.log.map_or(0, |log| log.size)
    }

    /// Returns the log's leaf hashes for upcoming entries, as far as tiles have been supplied.
    pub(crate) fn ahead(&self) -> impl Iterator<Item = Digest> {
        self.ahead.iter().map_while(|leaf| *leaf)
    }

    pub(crate) fn root(&self) -> Digest {
        self.entries.root()
    }

    /// Returns the next tile needed to check the entries below `through`.
    pub(crate) fn wanted(&self, through: u64) -> Option<Tile> {
        if let Some(computed) = self.computed.front() {
            return Some(computed.tile);
        }
        if self.supplied >= through.min(self.size()) {
            return None;
        }
        let left = usize::try_from(self.size() - self.supplied).unwrap_or(usize::MAX);
        let number = self.supplied / Tile::FULL as u64;
        Some(Tile { level: 0, number, width: left.min(Tile::FULL) })
    }

    /// Supplies a requested tile. `hashes` is `None` if the tile is unreadable.
    pub(crate) fn tile(&mut self, tile: Tile, hashes: Option<&[Digest]>) -> Option<Finding> {
        let hashes = hashes.filter(|hashes| hashes.len() == tile.width);
        let missing = Finding::at(tile.first_leaf(), What::NoTile(TileName(tile)));
        if tile.level == 0 {
            self.supplied += tile.width as u64;
            match hashes {
                Some(hashes) => self.ahead.extend(hashes.iter().copied().map(Some)),
                None => self.ahead.extend(std::iter::repeat_n(None, tile.width)),
            }
            return hashes.is_none().then_some(missing);
        }
        let computed = self.computed.pop_front()?;
        let Some(hashes) = hashes else { return Some(missing) };
        let other = |computed: &[Digest]| {
            computed.iter().zip(hashes).position(|(computed, stored)| computed != stored)
        };
        // If only the lower tiles were changed, the mismatch was already reported for the leaf.
        let position =
            other(&computed.by_entries)?.max(computed.by_tiles.map_or(Some(0), |it| other(&it))?);
        Some(Finding::at(tile.leaf(position), What::OtherTile(TileName(tile))))
    }

    /// Appends the leaf hash of a pruned entry, which may have been a restore's note.
    pub(crate) fn pruned_leaf(&mut self, leaf: Digest, findings: &mut Vec<Finding>) {
        // A preamble stores its leaves.
        let size = self.entries.size();
        if self.preamble.as_ref().is_some_and(|it| size - it.first() >= RECENT_MAX as u64) {
            self.end_preamble(findings);
        }
        self.leaf(leaf, true, findings);
    }

    /// Appends the next entry's leaf hash. Returns `false` if the log has a different leaf there.
    pub(crate) fn leaf(
        &mut self,
        leaf: Digest,
        may_be_offline_note: bool,
        findings: &mut Vec<Finding>,
    ) -> bool {
        if may_be_offline_note {
            self.preamble.get_or_insert_with(|| Preamble::after(&self.entries)).push(leaf);
        } else {
            self.end_preamble(findings);
        }
        let is_logged = self.entries.size() < self.size();
        let stored = if is_logged { self.ahead.pop_front().flatten() } else { None };
        let is_same = stored.is_none_or(|stored| stored == leaf);
        if !is_same && self.tiles.is_none() {
            self.tiles = Some(self.entries.clone());
        }
        let (mut by_entries, mut by_tiles) = (Vec::new(), Vec::new());
        let collect_upper = |computed: &mut Vec<_>, tile: Tile, hashes: &[Digest]| {
            if is_logged && tile.level > 0 {
                computed.push((tile, hashes.to_vec()));
            }
        };
        self.entries.push(leaf, |tile, hashes| collect_upper(&mut by_entries, tile, hashes));
        if self.recent.len() == RECENT_MAX
            && let Some(oldest) = self.recent.pop_front()
        {
            self.older.push(oldest, |_, _| {});
        }
        self.recent.push_back(leaf);
        if let Some(tiles) = &mut self.tiles {
            tiles.push(stored.unwrap_or(leaf), |tile, hashes| {
                collect_upper(&mut by_tiles, tile, hashes)
            });
        }
        self.queue(by_entries, by_tiles);
        self.check_heads(findings);
        is_same
    }

    /// Compares the tree with all heads of the current size.
    fn check_heads(&mut self, findings: &mut Vec<Finding>) {
        let size = self.entries.size();
        let differs = |head: &TreeHead| {
            head.size == size
                && self.entries.root() != head.root
                && self.tiles.as_ref().is_none_or(|tiles| tiles.root() != head.root)
        };
        // [AUD-9] The first entries MUST match the stored checkpoint.
        for known in self.known.iter().filter(|known| differs(&known.head)) {
            match &mut self.preamble {
                Some(preamble) => preamble.conflicts.push((known.number, size)),
                None => findings.push(Finding::of_log(What::OtherRoot { size, by: RootOf::Kept })),
            }
        }
        // [AUD-38] The thief of the log key can make other tiles, but no other base.
        if self.edge.is_some_and(|edge| differs(&edge)) {
            findings.push(Finding::of_log(What::Files("its base belongs to another log")));
        }
        for mark in &mut self.marks {
            mark.differs |= differs(&mark.head);
            if mark.head.size == size && mark.head.root == self.entries.root() {
                self.marked.add(size, mark.not_after);
            }
        }
        let Some(log) = self.log.filter(|log| log.size == size) else { return };
        let by_entries = self.entries.root() == log.root;
        let by_tiles = self.tiles.as_ref().map(|tiles| tiles.root() == log.root);
        match (by_entries, by_tiles) {
            (true, Some(false)) => findings.push(Finding::of_log(What::TileAtFault)),
            (true, _) | (false, Some(true)) => {}
            (false, _) => {
                findings.push(Finding::of_log(What::OtherRoot { size, by: RootOf::Checkpoint }));
            }
        }
        let above = |levels: &Levels| {
            let above = levels.partial().filter(|(tile, _)| tile.level > 0);
            above.map(|(tile, hashes)| (tile, hashes.to_vec())).collect()
        };
        let by_tiles = self.tiles.as_ref().map_or(Vec::new(), above);
        self.queue(above(&self.entries), by_tiles);
    }

    /// Queues computed tiles for comparison. `by_tiles` is empty or lists the same tiles as
    /// `by_entries`.
    fn queue(&mut self, by_entries: Vec<(Tile, Vec<Digest>)>, by_tiles: Vec<(Tile, Vec<Digest>)>) {
        let mut by_tiles = by_tiles.into_iter().map(|(_, hashes)| hashes);
        let computed = by_entries.into_iter().map(|(tile, by_entries)| ComputedTile {
            tile,
            by_entries,
            by_tiles: by_tiles.next(),
        });
        self.computed.extend(computed);
    }
}

/// [NKY-3] The time from a mark to its `not_after`, in microseconds.
const MARK_DELAY: u64 = 2_000_000;
/// The number of leaves in 1 MiB. For an older mark, the next audit has the key list from its start.
const RECENT_MAX: usize = 32_768;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_log_is_later_than_the_highest_number() {
        let mut tree = TreeCheck::default();
        tree.add_known(1, TreeHead { size: 9, root: Digest::ZERO });
        assert_eq!(tree.set_checkpoint(u32::MAX, TreeHead { size: 2, root: Digest::ZERO }), None);
    }

    #[test]
    fn a_pruned_entry_differs_by_a_loss_only_before_a_restore() {
        // [AUD-26]
        for is_restored in [false, true] {
            let mut tree = TreeCheck::default();
            let mut findings = Vec::new();
            tree.add_known(0, TreeHead { size: 2, root: Digest::ZERO });
            tree.leaf(Digest([1; 32]), false, &mut findings);
            tree.pruned_leaf(Digest([2; 32]), &mut findings);
            if is_restored {
                assert_eq!(tree.opened(1, 0), 2);
            }
            tree.leaf(Digest([3; 32]), false, &mut findings);
            assert_eq!(findings.is_empty(), is_restored);
        }
    }
}

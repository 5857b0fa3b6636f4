//! Entries against the log: tiles, checkpoint, and the checkpoint that was kept.

use std::collections::VecDeque;

use crate::audit::finding::{Finding, RootOf, TileName, What};
use crate::hash::Digest;
use crate::log::{Levels, Tile};

/// A tree hash and how many entries it is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeHead {
    /// Entries.
    pub size: u64,
    /// RFC 6962's tree hash.
    pub root: Digest,
}

/// The tree of the entries as they come, beside what the log says of them.
#[derive(Clone, Debug, Default)]
pub(crate) struct TreeCheck {
    log: Option<TreeHead>,
    known: Vec<KnownHead>,
    /// Entries that a log is known to have had which another followed, where some of them are not in that one.
    pub(crate) lost: u64,
    entries: Levels,
    /// The tree of the tiles' leaves, once an entry was another.
    tiles: Option<Levels>,
    /// Leaf hashes of the log ahead of the entries; `None` where the tile is missing.
    ahead: VecDeque<Option<Digest>>,
    /// Leaves that the tiles so far stand for.
    supplied: u64,
    /// Tiles above the leaves, to be compared.
    computed: VecDeque<ComputedTile>,
}

/// What is known of the tree from before.
#[derive(Clone, Copy, Debug)]
struct KnownHead {
    /// Number of its log; the highest there is where it is of any.
    number: u32,
    head: TreeHead,
}

/// A tile above the leaves, as the entries make it, and as the tiles below make it where they differ from those.
#[derive(Clone, Debug)]
struct ComputedTile {
    tile: Tile,
    by_entries: Vec<Digest>,
    by_tiles: Option<Vec<Digest>>,
}

impl TreeCheck {
    /// Takes what the checkpoint of the log `number` says; how many entries are known of it, or of one that followed it, where
    /// that is more than there is.
    pub(crate) fn set_checkpoint(&mut self, number: u32, head: TreeHead) -> Option<u64> {
        self.log = Some(head);
        let is_later = |known: &KnownHead| (number + 1..u32::MAX).contains(&known.number);
        let is_more = |known: &KnownHead| known.number == number && known.head.size > head.size;
        let more = self.known.iter().filter(|known| is_later(known) || is_more(known));
        let known_size = more.map(|known| known.head.size.max(head.size)).max();
        // What followed has entries of its own at these places.
        self.known.retain(|known| !is_later(known));
        known_size
    }

    /// What a checkpoint of the log `number` said.
    pub(crate) fn add_known(&mut self, number: u32, head: TreeHead) {
        self.known.push(KnownHead { number, head });
    }

    /// What any log of the node began with.
    pub(crate) fn add_mark(&mut self, head: TreeHead) {
        self.add_known(u32::MAX, head);
    }

    /// The next entry opens the log `number`. What one that it follows had behind this place it need not have.
    pub(crate) fn opened(&mut self, number: u32) {
        let size = self.entries.size();
        let is_lost = |known: &KnownHead| known.number < number && known.head.size > size;
        let lost =
            self.known.iter().filter(|known| is_lost(known)).map(|known| known.head.size).max();
        self.lost = lost.unwrap_or(0).max(self.lost);
        self.known.retain(|known| !is_lost(known));
    }

    pub(crate) fn size(&self) -> u64 {
        self.log.map_or(0, |log| log.size)
    }

    /// The log's leaf hashes behind the entries so far, as far as their tiles were handed in.
    pub(crate) fn ahead(&self) -> impl Iterator<Item = Digest> {
        self.ahead.iter().map_while(|leaf| *leaf)
    }

    pub(crate) fn root(&self) -> Digest {
        self.entries.root()
    }

    /// The tile that is to be handed in before the entries below `through`.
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

    /// Takes a tile that was wanted; `None`: it can't be read.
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
        // Where the tiles below were changed, and this one was not, that was said of the leaf.
        let position =
            other(&computed.by_entries)?.max(computed.by_tiles.map_or(Some(0), |it| other(&it))?);
        Some(Finding::at(tile.leaf(position), What::OtherTile(TileName(tile))))
    }

    /// Takes the next entry's leaf hash; whether it is the log's, where the log has one there.
    pub(crate) fn leaf(&mut self, leaf: Digest, findings: &mut Vec<Finding>) -> bool {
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
        if let Some(tiles) = &mut self.tiles {
            tiles.push(stored.unwrap_or(leaf), |tile, hashes| {
                collect_upper(&mut by_tiles, tile, hashes)
            });
        }
        self.queue(by_entries, by_tiles);
        self.check_heads(findings);
        is_same
    }

    /// Compares with the heads that are over as many entries as there are now.
    fn check_heads(&mut self, findings: &mut Vec<Finding>) {
        let size = self.entries.size();
        // [AUD-9] The first entries MUST be those that the kept checkpoint was over.
        for KnownHead { head: known, .. } in
            self.known.iter().filter(|known| known.head.size == size)
        {
            let by_tiles = self.tiles.as_ref().is_some_and(|tiles| tiles.root() == known.root);
            if self.entries.root() != known.root && !by_tiles {
                findings.push(Finding::of_log(What::OtherRoot { size, by: RootOf::Kept }));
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

    /// Both have the same tiles, or `by_tiles` has none.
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

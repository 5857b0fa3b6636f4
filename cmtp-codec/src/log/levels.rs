//! The right edge of a log's RFC 6962 tree, divided into tiles as in C2SP tlog-tiles.

use std::ops::Range;

use crate::hash::Digest;
use crate::log::tile::tile_path;
use crate::merkle::{Tree, node};

/// The coordinates of a tile of hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tile {
    /// The level, where level 0 contains the leaf hashes.
    pub level: u8,
    /// The tile's index within its level.
    pub number: u64,
    /// Number of hashes, from 1 to [`Tile::FULL`].
    pub width: usize,
}

impl Tile {
    /// Number of hashes in a full tile.
    pub const FULL: usize = 256;

    /// Returns the tile's path relative to the log's prefix (C2SP tlog-tiles).
    pub fn path(self) -> String {
        tile_path(&self.to_tlog_tile(false))
    }

    /// Returns the path of the entry bundle for this leaf tile.
    pub fn bundle_path(self) -> String {
        tile_path(&self.to_tlog_tile(true))
    }

    /// Returns the full-width tile at the same position.
    #[must_use]
    pub const fn full(self) -> Self {
        Self { width: Self::FULL, ..self }
    }

    /// Returns the leaf tile that contains leaf `index` in a log of `size` leaves.
    pub fn of_leaf(index: u64, size: u64) -> Self {
        let number = index / Self::FULL as u64;
        let left = size.saturating_sub(number.saturating_mul(Self::FULL as u64));
        let width = usize::try_from(left).unwrap_or(usize::MAX).min(Self::FULL);
        Self { level: 0, number, width }
    }

    /// Returns the last tile of each level in a log of `size` leaves, lowest level first. Its width is 0 if the
    /// one before it is full.
    pub fn after(size: u64) -> impl Iterator<Item = Self> {
        let hashes = std::iter::successors(Some(size), |it| Some(it >> BITS));
        (0..).zip(hashes.take_while(|it| *it > 0)).map(|(level, hashes)| Self {
            level,
            number: hashes >> BITS,
            width: (hashes % Self::FULL as u64) as usize,
        })
    }

    /// Returns the tiles of all levels that have one of `leaves`, in a log that ends with them.
    pub fn covering(leaves: Range<u64>) -> impl Iterator<Item = Self> {
        Self::after(leaves.end).flat_map(move |last| {
            let first = leaves.start.checked_shr((u32::from(last.level) + 1) * BITS).unwrap_or(0);
            let full = (first..last.number).map(move |number| Self { number, ..last.full() });
            full.chain((last.width > 0).then_some(last))
        })
    }

    /// Returns the width of the tile at this position in a log of `size` leaves.
    pub fn width_in(self, size: u64) -> usize {
        let hashes = size.checked_shr(u32::from(self.level) * BITS).unwrap_or(0);
        Self::of_leaf(self.number.saturating_mul(Self::FULL as u64), hashes).width
    }

    fn to_tlog_tile(self, is_data: bool) -> tlog_tiles::Tile {
        let width = u32::try_from(self.width.clamp(1, Self::FULL)).unwrap_or(1);
        let level = if is_data { 0 } else { self.level };
        tlog_tiles::Tile::new(HEIGHT, level, self.number, width, is_data)
    }

    /// Returns the index of the first leaf under the tile.
    pub fn first_leaf(self) -> u64 {
        self.leaf(0)
    }

    /// Returns the index of the first leaf under the hash at position `place`.
    pub fn leaf(self, place: usize) -> u64 {
        let hashes = self.number.saturating_mul(Self::FULL as u64).saturating_add(place as u64);
        hashes.saturating_mul(1 << (u32::from(self.level).min(MAX_LEVEL) * BITS))
    }
}

/// A function that returns the hashes of a tile, as a source for `tlog_tiles`.
pub(super) struct Tiles<F>(pub(super) F);

impl<F: Fn(Tile) -> Option<Vec<Digest>>> tlog_tiles::TileReader for Tiles<F> {
    fn height(&self) -> u8 {
        HEIGHT
    }

    fn read_tiles(&self, tiles: &[tlog_tiles::Tile]) -> Result<Vec<Vec<u8>>, tlog_tiles::Error> {
        let read = |tile: &tlog_tiles::Tile| {
            let width = tile.width() as usize;
            let tile = Tile { level: tile.level(), number: tile.level_index(), width };
            let hashes = self.0(tile).filter(|hashes| hashes.len() == width);
            let hashes = hashes.ok_or_else(|| tlog_tiles::Error::InvalidInput(tile.path()))?;
            Ok(hashes.iter().flat_map(|hash| hash.0).collect())
        };
        tiles.iter().map(read).collect()
    }

    fn save_tiles(&self, _tiles: &[tlog_tiles::Tile], _data: &[Vec<u8>]) {}
}

/// The partial tile of each level, which is all the state needed to append to a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    size: u64,
    levels: Vec<Vec<Digest>>,
    /// The roots of the largest complete subtrees, from left to right: one for each bit of `size`.
    subtrees: Vec<Digest>,
}

impl Levels {
    /// Returns the number of leaves.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Restores the edge of a tree of `size` leaves from each level's partial tile. Returns `None`
    /// if their widths do not match `size`.
    pub fn restore(size: u64, levels: Vec<Vec<Digest>>) -> Option<Self> {
        let width = |level: u32| size.checked_shr(level * BITS).unwrap_or(0) % Tile::FULL as u64;
        let matches = (0..).zip(&levels).all(|(level, it)| it.len() as u64 == width(level));
        let above = u32::try_from(levels.len()).unwrap_or(u32::MAX).saturating_mul(BITS);
        if !matches || size.checked_shr(above).unwrap_or(0) != 0 {
            return None;
        }
        let mut subtrees = Vec::new();
        for mut hashes in levels.iter().rev().map(Vec::as_slice) {
            while let Some(height) = hashes.len().checked_ilog2() {
                let complete;
                (complete, hashes) = hashes.split_at(1 << height);
                subtrees.push(Tree::new(complete.to_vec()).root());
            }
        }
        Some(Self { size, levels, subtrees })
    }

    /// Appends a leaf hash, and calls `full` for each tile that it completes, lowest level first.
    pub fn push(&mut self, leaf: Digest, mut full: impl FnMut(Tile, &[Digest])) {
        let (mut hash, mut level) = (leaf, 0);
        self.size += 1;
        let mut above = self.size;
        // The roots of the tiles that this leaf completes, lowest level first.
        let mut tile_roots = Vec::new();
        let mut subtree = leaf;
        for height in 1..=self.size.trailing_zeros() {
            let Some(left) = self.subtrees.pop() else { break };
            subtree = node(&left, &subtree);
            tile_roots.extend(Some(subtree).filter(|_| height % BITS == 0));
        }
        self.subtrees.push(subtree);
        loop {
            if self.levels.len() <= level {
                self.levels.push(Vec::with_capacity(Tile::FULL));
            }
            let hashes = &mut self.levels[level];
            hashes.push(hash);
            above /= Tile::FULL as u64;
            let Some(&root) = tile_roots.get(level) else { return };
            // A tree of 2^64 leaves has eight levels of tiles.
            let number = above - 1;
            let tile =
                Tile { level: u8::try_from(level).unwrap_or(u8::MAX), number, width: Tile::FULL };
            full(tile, hashes);
            hashes.clear();
            hash = root;
            level += 1;
        }
    }

    /// Returns the tree hash of all leaves so far.
    pub fn root(&self) -> Digest {
        let root = self.subtrees.iter().copied().rev().reduce(|right, left| node(&left, &right));
        root.unwrap_or_else(|| Tree::new(Vec::new()).root())
    }

    /// Returns the partial tiles with their hashes, lowest level first.
    pub fn partial(&self) -> impl Iterator<Item = (Tile, &[Digest])> {
        let tile = |(level, hashes): (u8, &'_ Vec<Digest>)| {
            let below = (u32::from(level) + 1) * BITS;
            let number = self.size.checked_shr(below).unwrap_or(0);
            Tile { level, number, width: hashes.len() }
        };
        let levels = (0..).zip(&self.levels).filter(|(_, hashes)| !hashes.is_empty());
        levels.map(move |(level, hashes)| (tile((level, hashes)), hashes.as_slice()))
    }
}

/// Tile height: each level multiplies the leaves under a hash by 2^`BITS`.
const BITS: u32 = Tile::FULL.ilog2();
/// [`BITS`] in the type that `tlog_tiles` expects.
const HEIGHT: u8 = 8;
/// The highest level. Above it, a hash would cover more leaves than a `u64` can index.
const MAX_LEVEL: u32 = 7;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merkle::leaf;

    #[test]
    fn a_restored_edge_continues_like_the_original() {
        let leaves: Vec<_> = (0..65_800_u32).map(|n| leaf(&n.to_be_bytes())).collect();
        let mut levels = Levels::default();
        for (count, leaf) in (1..).zip(&leaves) {
            levels.push(*leaf, |_, _| {});
            if [1, 255, 256, 257, 777, 65_535, 65_536, 65_537, 65_800].contains(&count) {
                assert_eq!(levels.root(), Tree::new(leaves[..count].to_vec()).root(), "{count}");
                let restored = Levels::restore(levels.size, levels.levels.clone());
                assert_eq!(restored.as_ref(), Some(&levels), "{count}");
            }
        }
    }

    #[test]
    fn right_edge_gives_the_tree_root() {
        let leaves: Vec<_> = (0..1_000_u32).map(|n| leaf(&n.to_be_bytes())).collect();
        let (mut levels, mut tiles) = (Levels::default(), 0);
        assert_eq!(levels.root(), Tree::new(Vec::new()).root());
        for (count, leaf) in (1..).zip(&leaves) {
            levels.push(*leaf, |tile, hashes| {
                tiles += 1;
                assert_eq!((tile.level, tile.width, hashes.len()), (0, 256, 256));
                assert_eq!(hashes[0], leaves[usize::try_from(tile.first_leaf()).unwrap_or(0)]);
            });
            if count % 37 == 0 || count % 256 < 2 {
                assert_eq!(levels.root(), Tree::new(leaves[..count].to_vec()).root(), "{count}");
            }
        }
        assert_eq!(tiles, 3);
        let edge: Vec<_> = levels.partial().map(|(_, hashes)| hashes.to_vec()).collect();
        assert_eq!(Levels::restore(1_000, edge.clone()), Some(levels.clone()));
        assert_eq!(Levels::restore(1_001, edge.clone()), None);
        assert_eq!(Levels::restore(1_000, edge[..1].to_vec()), None);
        let partial: Vec<_> = levels.partial().map(|(tile, _)| tile).collect();
        let expected =
            [Tile { level: 0, number: 3, width: 232 }, Tile { level: 1, number: 0, width: 3 }];
        assert_eq!(partial, expected);
        let paths: Vec<_> = expected.iter().map(|tile| tile.path()).collect();
        assert_eq!(paths, ["tile/0/003.p/232", "tile/1/000.p/3"]);
        assert_eq!(expected[0].full().bundle_path(), "tile/entries/003");
        assert_eq!(Tile::of_leaf(999, 1_000), expected[0]);
        assert_eq!(Tile::of_leaf(1_234_067 * 256, u64::MAX).path(), "tile/0/x001/x234/067");
    }
}

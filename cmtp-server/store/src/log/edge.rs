//! The right edge of the tree: the hashes and entries that are not in full tiles yet. See
//! `cmtp-spec/spec/18-log.md`.

use std::io;

use cmtp_codec::Digest;
use cmtp_codec::journal::Base;
use cmtp_codec::log::{Levels, Tile, bundle};
use cmtp_codec::merkle::leaf;
use tlog_tiles::tlog::Hash;

use crate::journal::{EntryBytes, Follower};
use crate::log::sequencer::READ_BATCH;

/// An append-only tree that emits each tile and entry bundle as it fills.
#[derive(Clone, Debug, Default)]
pub struct Edge {
    levels: Levels,
    /// The entries after the last full bundle.
    entries: Vec<EntryBytes>,
}

/// A file of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TileFile {
    pub name: TileName,
    pub data: Vec<u8>,
}

/// The name of a log file: a tile of hashes, or the entry bundle for a tile of leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TileName {
    Hashes(Tile),
    Entries(Tile),
}

impl Edge {
    /// Restores the edge of a tree of `size` leaves from the hashes of each level's last tile and
    /// the entries after the last full bundle. Returns `None` if they do not fit such a tree.
    pub(crate) fn restore(
        size: u64,
        levels: Vec<Vec<Digest>>,
        entries: Vec<EntryBytes>,
    ) -> Option<Self> {
        // Rehash the leaves, so that entries and hashes cannot come from different trees.
        let leaves = entries.iter().map(|entry| leaf(entry));
        let is_same = leaves.eq(levels.first().into_iter().flatten().copied());
        let levels = Levels::restore(size, levels).filter(|_| is_same)?;
        Some(Self { levels, entries })
    }

    /// Returns the tree from which the entries of a journal with this `base` continue.
    pub fn at(base: &Base) -> Self {
        Self { levels: base.edge.clone(), entries: Vec::new() }
    }

    pub fn into_levels(self) -> Levels {
        self.levels
    }

    /// Builds the tree of the first `size` entries of `journal`, or of all if it has fewer. Passes the
    /// files that fill after the base to `take`, in batches. Blocks on the disk.
    pub fn from_journal(
        journal: &Follower,
        size: u64,
        mut take: impl FnMut(Vec<TileFile>) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut edge = Self::at(&journal.base());
        while edge.size() < size {
            let left = usize::try_from(size - edge.size()).unwrap_or(usize::MAX);
            let entries = journal.entries(edge.size(), left.min(READ_BATCH))?;
            if entries.is_empty() {
                break;
            }
            let mut full = Vec::new();
            entries.iter().for_each(|entry| edge.push(entry, &mut full));
            take(full)?;
        }
        Ok(edge)
    }

    /// Returns the number of leaves.
    pub const fn size(&self) -> u64 {
        self.levels.size()
    }

    /// Appends a leaf, and adds the files that it completes to `full`.
    pub fn push(&mut self, entry: &EntryBytes, full: &mut Vec<TileFile>) {
        let entries = &mut self.entries;
        entries.push(*entry);
        self.levels.push(leaf(entry), |tile, hashes| {
            if tile.level == 0 {
                full.push(TileFile { name: TileName::Entries(tile), data: bundle(&*entries) });
                entries.clear();
            }
            full.push(TileFile { name: TileName::Hashes(tile), data: concat(hashes) });
        });
    }

    /// Returns the partial files: one tile per level, and the last bundle.
    pub fn partial(&self) -> Vec<TileFile> {
        let hashes = self
            .levels
            .partial()
            .map(|(tile, hashes)| TileFile { name: TileName::Hashes(tile), data: concat(hashes) });
        let leaves = self.levels.partial().map(|(tile, _)| tile).find(|tile| tile.level == 0);
        let entries = leaves
            .map(|tile| TileFile { name: TileName::Entries(tile), data: bundle(&self.entries) });
        hashes.chain(entries).collect()
    }

    /// Returns the root hash.
    pub fn root(&self) -> Hash {
        Hash(self.levels.root().0)
    }
}

impl TileName {
    /// [LOG-6] Returns the path relative to the log's directory.
    pub fn path(&self) -> String {
        match self {
            Self::Hashes(tile) => tile.path(),
            Self::Entries(tile) => tile.bundle_path(),
        }
    }

    /// For a full tile or bundle, returns the directory of its partial versions.
    pub(crate) fn partial_dir(&self) -> Option<String> {
        let (Self::Hashes(tile) | Self::Entries(tile)) = self;
        (tile.width == Tile::FULL).then(|| self.path() + ".p")
    }
}

fn concat(hashes: &[Digest]) -> Vec<u8> {
    hashes.iter().flat_map(|hash| hash.0).collect()
}

#[cfg(test)]
mod tests {
    use cmtp_codec::merkle::Tree;

    use super::*;

    fn entry(number: u32) -> EntryBytes {
        let mut entry: EntryBytes = [0; _];
        entry[..4].copy_from_slice(&number.to_be_bytes());
        entry
    }

    #[test]
    fn the_root_is_that_of_rfc_6962_at_every_size() {
        let (mut edge, mut full, mut leaves) = (Edge::default(), Vec::new(), Vec::new());
        assert_eq!(edge.root().0, Tree::new(Vec::new()).root().0);
        for number in 0..66_000 {
            edge.push(&entry(number), &mut full);
            leaves.push(leaf(&entry(number)));
            if number < 600 || number > 65_530 && number % 97 == 0 || number == 65_535 {
                assert_eq!(edge.root().0, Tree::new(leaves.clone()).root().0, "{number}");
            }
        }
        let full: Vec<_> = full.iter().map(|file| file.name.path()).collect();
        // 257 tiles of leaves, one above them, 257 bundles.
        assert_eq!(full.len(), 257 + 1 + 257);
        assert_eq!(full[..2], ["tile/entries/000", "tile/0/000"]);
        assert!(full.contains(&"tile/1/000".to_owned()));
        let partial: Vec<_> = edge.partial().iter().map(|file| file.name.path()).collect();
        let expected = ["tile/0/257.p/208", "tile/1/001.p/1", "tile/2/000.p/1"];
        assert_eq!(partial[..3], expected);
        assert_eq!(partial[3], "tile/entries/257.p/208");
    }

    #[test]
    fn paths_are_those_of_tlog_tiles() {
        let full = Tile { level: 0, number: 1_234_067, width: Tile::FULL };
        let name = TileName::Entries(full);
        assert_eq!(name.path(), "tile/entries/x001/x234/067");
        assert_eq!(name.partial_dir().as_deref(), Some("tile/entries/x001/x234/067.p"));
        let name = TileName::Hashes(Tile { level: 3, number: 1_234, width: 5 });
        assert_eq!((name.path().as_str(), name.partial_dir()), ("tile/3/x001/234.p/5", None));
    }
}

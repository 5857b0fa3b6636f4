//! The hashes of subtrees, from the tiles on disk. A subtree whose leaves are unchanged is not hashed again.

use std::cell::RefCell;
use std::mem;

use cmtp_codec::log::Tile;
use tlog_tiles::tlog::{Error, HASH_SIZE, Hash, HashReader, node_hash, split_stored_hash_index};

use crate::log::directory::LogDir;

/// The tiles that the last proof has used.
#[derive(Default)]
pub(crate) struct KnownTiles(Vec<KnownTile>);

struct KnownTile {
    tile: Tile,
    data: Vec<u8>,
    /// The subtrees that have been hashed. The children of number `n` are `2n` and `2n + 1`.
    subtrees: Vec<Option<Hash>>,
}

/// A source of hashes for one proof. It authenticates nothing, so the proof must be verified.
pub(super) struct SubtreeReader<'a> {
    dir: &'a LogDir,
    size: u64,
    earlier: RefCell<Vec<KnownTile>>,
    /// The tiles that have been read from disk for this proof.
    current: RefCell<&'a mut Vec<KnownTile>>,
}

impl KnownTiles {
    /// Returns a reader for the tree of `size` leaves. It reads each tile that it needs from `dir`.
    pub(super) fn reader<'a>(&'a mut self, dir: &'a LogDir, size: u64) -> SubtreeReader<'a> {
        let earlier = RefCell::new(mem::take(&mut self.0));
        SubtreeReader { dir, size, earlier, current: RefCell::new(&mut self.0) }
    }
}

impl KnownTile {
    fn subtree(&mut self, number: usize) -> Option<Hash> {
        if let Some(leaf) = number.checked_sub(Tile::FULL) {
            return self.data.as_chunks::<HASH_SIZE>().0.get(leaf).copied().map(Hash);
        }
        if self.subtrees[number].is_none() {
            let hash = node_hash(self.subtree(2 * number)?, self.subtree(2 * number + 1)?);
            self.subtrees[number] = Some(hash);
        }
        self.subtrees[number]
    }
}

impl SubtreeReader<'_> {
    fn hash(&self, index: u64) -> Result<Hash, Error> {
        let (height, position) = split_stored_hash_index(index);
        let level = height / HEIGHT;
        let in_tile = height % HEIGHT;
        let hashes = self.size >> (level * HEIGHT);
        let tile = Tile { level, ..Tile::of_leaf(position << in_tile, hashes) };
        let invalid = |cause: &str| Error::InvalidInput(format!("{}: {cause}", tile.path()));
        let mut current = self.current.borrow_mut();
        let at = match current.iter().position(|it| it.tile == tile) {
            Some(at) => at,
            None => {
                let data = self.dir.read(tile).map_err(|error| invalid(&error.to_string()))?;
                current.push(self.with_known_subtrees(tile, data));
                current.len() - 1
            }
        };
        let row = Tile::FULL >> in_tile;
        let number = row + usize::try_from(position % row as u64).unwrap_or_default();
        current[at].subtree(number).ok_or_else(|| invalid("the tile is too short"))
    }

    fn with_known_subtrees(&self, tile: Tile, data: Vec<u8>) -> KnownTile {
        let mut earlier = self.earlier.borrow_mut();
        let is_same =
            |it: &mut KnownTile| it.tile.full() == tile.full() && data.starts_with(&it.data);
        let known = earlier.extract_if(.., is_same).next();
        let subtrees = known.map_or_else(|| vec![None; Tile::FULL], |it| it.subtrees);
        KnownTile { tile, data, subtrees }
    }
}

impl HashReader for SubtreeReader<'_> {
    fn read_hashes(&self, indexes: &[u64]) -> Result<Vec<Hash>, Error> {
        indexes.iter().map(|index| self.hash(*index)).collect()
    }
}

/// The levels of the tree in one tile.
const HEIGHT: u8 = 8;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;

    use cmtp_codec::Entry;
    use tlog_tiles::tlog::{check_tree, prove_tree};

    use super::*;
    use crate::log::edge::Edge;

    #[test]
    fn a_proof_needs_the_tiles_as_they_are_on_disk() {
        // [LOG-5]
        let folder = tempfile::tempdir().unwrap();
        let dir = LogDir::new(folder.path());
        let mut edge = Edge::default();
        let mut known = KnownTiles::default();
        edge.push(&[0; Entry::LENGTH], &mut Vec::new());
        for size in [2, 3, 100, 255, 256, 257, 300, 1_000, 1_001, 1_024, 1_100] {
            let before = edge.clone();
            let mut files = Vec::new();
            while edge.size() < size {
                let mut entry = [0; Entry::LENGTH];
                entry[..8].copy_from_slice(&edge.size().to_be_bytes());
                edge.push(&entry, &mut files);
            }
            dir.write(&files).unwrap();
            dir.write(&edge.partial()).unwrap();
            let mut is_proved = || {
                let proof = prove_tree(size, before.size(), &known.reader(&dir, size));
                proof.is_ok_and(|it| {
                    check_tree(&it, size, edge.root(), before.size(), before.root()).is_ok()
                })
            };
            assert!(is_proved(), "{size}");
            // A proof omits an earlier tree that is a complete subtree.
            if before.size().is_power_of_two() {
                continue;
            }
            // A leaf changes after its subtree has been hashed.
            let path = folder.path().join(Tile::of_leaf(before.size() - 1, size).path());
            let intact = fs::read(&path).unwrap();
            fs::write(&path, [&[!intact[0]], &intact[1..]].concat()).unwrap();
            assert!(!is_proved(), "{size}");
            fs::write(&path, intact).unwrap();
            assert!(is_proved(), "{size}");
        }
    }
}

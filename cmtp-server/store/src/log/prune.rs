//! [PRU-7] The log's files before the journal's base, which the journal can no longer make again.

use std::collections::HashSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use cmtp_codec::Digest;
use cmtp_codec::journal::Base;
use cmtp_codec::log::{Levels, SignedCheckpoint, Tile};

use crate::log::directory::{COSIGNED, LogDir};
use crate::log::{CHECKPOINT, LogError, TransparencyLog};

impl TransparencyLog {
    /// Returns the tree of the first `size` entries, once its tiles are known to be intact. Blocks on the disk.
    pub fn edge(&self, size: u64) -> Result<Levels, LogError> {
        Ok(self.repair_until(size)?.into_levels())
    }

    /// Returns the hash of entry `index`, which a checkpoint must cover. Blocks on the disk.
    pub fn leaf(&self, index: u64) -> Result<Digest, LogError> {
        let tile = Tile::of_leaf(index, self.checkpoint().size);
        let hashes = self.dir.read(tile)?;
        let hash = hashes.as_chunks().0.get((index - tile.first_leaf()) as usize);
        Ok(Digest(*hash.ok_or(io::Error::from(ErrorKind::UnexpectedEof))?))
    }

    /// Removes the files of all logs that `base` has made unnecessary. The tree of `known` leaves can still be proved
    /// to be a prefix. Blocks on the disk.
    pub fn prune(&self, base: &Base, known: u64) -> io::Result<()> {
        let mut pinned = self.dir.pinned_tiles()?;
        pinned.extend(path_of(known).map(Tile::path));
        for (number, dir) in self.dir.all()? {
            dir.prune(base, &pinned)?;
            self.stamps.remove_until(number, base.log_start)?;
        }
        Ok(())
    }
}

impl LogDir {
    /// Makes all logs start again from a `base` that is beyond their end. Their files would otherwise stay before a gap.
    pub fn skip_to(&self, base: &Base) -> io::Result<()> {
        let pinned = self.pinned_tiles()?;
        for (_, dir) in self.all()? {
            dir.prune(base, &pinned)?;
            let _none = fs::remove_file(dir.path().join(CHECKPOINT));
            let _none = fs::remove_dir_all(dir.path().join("tile/entries"));
        }
        Ok(())
    }

    fn prune(&self, base: &Base, pinned: &HashSet<String>) -> io::Result<()> {
        let note = self.checkpoint()?.and_then(|it| SignedCheckpoint::parse(&it).ok());
        let size = note.map_or(u64::MAX, |it| it.untrusted().size);
        for last in Tile::after(base.log_start.min(size)) {
            self.remove_before(last, Tile::path, pinned)?;
        }
        self.remove_before(Tile::of_leaf(base.edge.size().min(size), 0), Tile::bundle_path, pinned)
    }

    /// Returns the full tiles that a log with this `base` has before the base's edge.
    pub fn older_tiles(&self, base: &Base) -> io::Result<impl Iterator<Item = String> + use<>> {
        let tiles = Tile::covering(base.log_start..base.edge.size());
        let full = tiles.filter(|it| it.width == Tile::FULL).map(Tile::path);
        let mut pinned = self.pinned_tiles_before(base.log_start)?;
        pinned.sort();
        Ok(pinned.into_iter().chain(full))
    }

    /// Takes the [`Self::older_tiles`] that this log lacks from the node's other logs.
    pub fn share_older_tiles(&self, base: &Base) -> io::Result<()> {
        if base.index == 0 {
            return Ok(());
        }
        fs::create_dir_all(self.path())?;
        let logs = self.all()?;
        for name in self.older_tiles(base)? {
            let own = self.path().join(&name);
            let mut others = logs.iter().rev().map(|(_, it)| it.path().join(&name));
            if let Some(other) = others.find(|it| it.exists()).filter(|_| !own.exists()) {
                fs::create_dir_all(own.parent().unwrap_or(self.path()))?;
                fs::hard_link(&other, &own)
                    .or_else(|_unsupported| fs::copy(&other, &own).map(drop))?;
            }
        }
        cmtp_base::platform::sync_tree(self.path().parent().unwrap_or(self.path()))
    }

    /// Returns all logs of the node, oldest first.
    fn all(&self) -> io::Result<Vec<(u32, Self)>> {
        let numbers = Self::new(self.path().parent().unwrap_or(self.path())).sizes("")?;
        let numbers = numbers.into_iter().filter_map(|it| u32::try_from(it).ok());
        Ok(numbers.map(|number| (number, self.sibling(number))).collect())
    }

    /// Returns the tiles from which a witness that is away can be brought up to date.
    fn pinned_tiles(&self) -> io::Result<HashSet<String>> {
        Ok(self.pinned_tiles_before(u64::MAX)?.into_iter().collect())
    }

    fn pinned_tiles_before(&self, leaf: u64) -> io::Result<Vec<String>> {
        let mut tiles = Vec::new();
        for (_, dir) in self.all()? {
            tiles.extend(dir.sizes(COSIGNED)?.into_iter().flat_map(path_of));
        }
        Ok(tiles.into_iter().filter(|it| it.leaf(Tile::FULL) <= leaf).map(Tile::path).collect())
    }

    /// Removes the files of one level that precede `tile`. They go in ascending order, so those that a crash has
    /// left are found again.
    fn remove_before(
        &self,
        tile: Tile,
        name: fn(Tile) -> String,
        pinned: &HashSet<String>,
    ) -> io::Result<()> {
        let name = |number| name(Tile { number, ..tile.full() });
        let stored = (0..tile.number).rev().take_while(|it| self.path().join(name(*it)).exists());
        let first = stored.last().unwrap_or(tile.number);
        for name in (first..tile.number).map(name).filter(|it| !pinned.contains(it)) {
            fs::remove_file(self.path().join(&name))?;
            // Each directory has a thousand files or directories.
            let full =
                Path::new(&name).ancestors().take_while(|it| it.to_string_lossy().ends_with("999"));
            for dir in full.filter_map(Path::parent) {
                let _not_empty = fs::remove_dir(self.path().join(dir));
            }
        }
        Ok(())
    }
}

/// Returns the tiles above the last leaf of a tree of `size`. A consistency proof from there needs no earlier ones.
fn path_of(size: u64) -> impl Iterator<Item = Tile> {
    let last = size.saturating_sub(1);
    (0..LEVELS).filter(move |_| size > 0).map(move |level| Tile {
        level,
        number: last >> (Tile::FULL.ilog2() * (u32::from(level) + 1)),
        width: Tile::FULL,
    })
}

/// The levels that can have more than one tile.
const LEVELS: u8 = 7;

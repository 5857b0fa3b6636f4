//! [FLT-23] The comparison of a node's archived entries with its checkpoint in the roster.
//!
//! It can take several runs, and a part may change afterwards. So it stores a digest of each part that it has read.

use std::collections::BTreeMap;
use std::time::Instant;

use cmtp_client_audit::archive::{ArchiveError, PartReader};
use cmtp_codec::fleet::RosterNode;
use cmtp_codec::log::Levels;
use cmtp_codec::{Digest, Entry};
use data_encoding::BASE64_NOPAD;
use serde::{Deserialize, Serialize};

use crate::fleet::retired::read_intact;

/// The state of the comparison.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ListedTree {
    size: u64,
    /// The hashes of each level's partial tile.
    edge: Vec<Vec<[u8; 32]>>,
    /// The digest of the entries of each part, by the first.
    parts: BTreeMap<u64, String>,
    /// Whether the entries have the listed tree. `None` until the end.
    matches: Option<bool>,
}

impl ListedTree {
    /// Reads further parts. Returns `false` if it needs another call after `deadline`.
    pub(super) fn compare(
        &mut self,
        parts: &mut PartReader,
        listed: &RosterNode,
        deadline: Instant,
    ) -> Result<bool, ArchiveError> {
        if self.size == 0 && self.matches.is_none() {
            self.set_edge(&parts.archive.first_tree()?);
        }
        while self.matches.is_none() {
            let mut levels = self.levels();
            let entries = read_entries(parts, levels.size(), listed)?;
            if entries.is_empty() {
                let tree = listed.checkpoint.as_ref().map(|it| it.untrusted().root);
                self.matches = Some(tree == Some(levels.root()));
                break;
            }
            self.parts.insert(levels.size(), digest(&entries));
            for entry in &entries {
                levels.push(entry.leaf(), |_, _| {});
            }
            self.set_edge(&levels);
            if Instant::now() >= deadline {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the first entry of the part with entry `index`, if the parts have had the listed tree.
    pub(super) fn part_of(&self, index: u64) -> Option<u64> {
        let (first, _) = self.parts.range(..=index).next_back()?;
        (self.matches == Some(true) && index < self.size).then_some(*first)
    }

    /// Reads the entries of the part that starts at `first`. Returns none if they have changed.
    pub(super) fn read(
        &self,
        parts: &mut PartReader,
        listed: &RosterNode,
        first: u64,
    ) -> Result<Vec<Entry>, ArchiveError> {
        let entries = read_entries(parts, first, listed)?;
        Ok(if self.parts.get(&first) == Some(&digest(&entries)) { entries } else { Vec::new() })
    }

    fn levels(&self) -> Levels {
        let edge = self.edge.iter().map(|level| level.iter().copied().map(Digest).collect());
        Levels::restore(self.size, edge.collect()).unwrap_or_default()
    }

    fn set_edge(&mut self, levels: &Levels) {
        self.size = levels.size();
        self.edge.clear();
        for (tile, hashes) in levels.partial() {
            self.edge.resize(usize::from(tile.level), Vec::new());
            self.edge.push(hashes.iter().map(|it| it.0).collect());
        }
    }
}

/// Reads the listed entries of one part, from `first` on.
fn read_entries(
    parts: &mut PartReader,
    first: u64,
    listed: &RosterNode,
) -> Result<Vec<Entry>, ArchiveError> {
    let wanted = first..listed.size();
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let commits = read_intact(parts, first)?;
    let records = commits.iter().flat_map(|it| (it.first..).zip(&it.pieces));
    Ok(records.filter(|(index, _)| wanted.contains(index)).map(|(_, it)| it.entry).collect())
}

/// Half of a SHA-256 is enough against a second preimage, and the state must fit into one object.
fn digest(entries: &[Entry]) -> String {
    let bytes = Vec::from_iter(entries.iter().flat_map(Entry::to_bytes));
    BASE64_NOPAD.encode(&Digest::of(&bytes).0[..16])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_edge_continues_the_tree() {
        let mut whole = Levels::default();
        let mut tree = ListedTree::default();
        for size in [1, 255, 256, 257, 512, 65_536, 65_537, 65_800_u64] {
            let mut continued = tree.levels();
            for index in whole.size()..size {
                let leaf = Digest::of(&index.to_be_bytes());
                whole.push(leaf, |_, _| {});
                continued.push(leaf, |_, _| {});
            }
            tree.set_edge(&continued);
            assert_eq!(tree.levels().root(), whole.root(), "{size}");
        }
    }
}

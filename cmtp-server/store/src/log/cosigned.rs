//! [LOG-29] Earlier checkpoints that are kept for their cosignatures, which the node cannot make again.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::{fs, io};

use cmtp_codec::Mark;
use cmtp_codec::log::VerifierKey;

use crate::log::directory::{COSIGNED, LogDir, MARKS};
use crate::log::{SignedTree, read};

/// The latest published checkpoints, of which the node stores those that it will need.
pub(crate) struct RecentCheckpoints {
    dir: LogDir,
    /// Oldest first, each with the most cosignatures that it has had.
    trees: VecDeque<SignedTree>,
}

impl RecentCheckpoints {
    pub(super) fn new(dir: LogDir, last: SignedTree) -> Self {
        Self { dir, trees: VecDeque::from([last]) }
    }

    /// Adds a checkpoint, and stores the previous one if this lacks one of its signers.
    pub(super) fn push(&mut self, tree: &SignedTree) -> io::Result<()> {
        let previous = self
            .trees
            .back()
            .filter(|it| !signers(&it.note).is_subset(&signers(&tree.note)))
            .cloned();
        self.trees.retain(|it| it.size != tree.size || previous.is_some());
        self.trees.push_back(tree.clone());
        if self.trees.len() > RECENT {
            self.trees.pop_front();
        }
        match previous {
            Some(it) => self.store_previous(&it),
            None => Ok(()),
        }
    }

    /// Stores the recent checkpoints that `marks` name.
    pub(super) fn store_marked(&self, marks: &[Mark]) -> io::Result<()> {
        for mark in marks {
            let same =
                self.trees.iter().filter(|it| (it.size, it.root.0) == (mark.size, mark.root.0));
            let stored = fs::read_to_string(self.dir.file(MARKS, mark.size)).unwrap_or_default();
            let best = same.max_by_key(|it| signers(&it.note).len());
            if let Some(tree) =
                best.filter(|it| signers(&it.note).len() > signers(&stored).len().max(1))
            {
                self.dir.write_file(MARKS, tree.size, tree.note.as_bytes())?;
            }
        }
        Ok(())
    }

    /// Stores `tree`, and removes the earlier ones that have no other signer. So an unreliable witness
    /// adds no files.
    fn store_previous(&self, tree: &SignedTree) -> io::Result<()> {
        self.dir.write_file(COSIGNED, tree.size, tree.note.as_bytes())?;
        for size in self.dir.sizes(COSIGNED)?.into_iter().filter(|size| *size < tree.size) {
            let path = self.dir.file(COSIGNED, size);
            if fs::read_to_string(&path)
                .is_ok_and(|note| signers(&note).is_subset(&signers(&tree.note)))
            {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// Returns the stored checkpoints of one log that have one of `sizes` and more signers than `than`,
/// those with the most first. Unreadable ones are left out.
pub(super) fn better(
    dir: &LogDir,
    log: &VerifierKey,
    sizes: &RangeInclusive<u64>,
    than: &SignedTree,
) -> Vec<SignedTree> {
    let kept = [COSIGNED, MARKS].into_iter().flat_map(|subdirectory| {
        let found =
            dir.sizes(subdirectory).unwrap_or_default().into_iter().filter(|it| sizes.contains(it));
        found.filter_map(move |size| fs::read_to_string(dir.file(subdirectory, size)).ok())
    });
    let notes = kept.chain(dir.checkpoint().ok().flatten());
    let notes = notes.filter(|note| signers(note).len() > signers(&than.note).len());
    let mut trees: Vec<_> = notes
        .filter_map(|note| read(&note, log).ok())
        .filter(|it| sizes.contains(&it.size))
        .collect();
    trees.sort_by_key(|it| std::cmp::Reverse(signers(&it.note).len()));
    trees
}

/// Returns the names in the signature lines of a note, including the log's own.
fn signers(note: &str) -> BTreeSet<&str> {
    note.lines().filter_map(|line| line.strip_prefix("\u{2014} ")?.split(' ').next()).collect()
}

/// A mark names a checkpoint from seconds before the node gets the list. This is about four minutes.
const RECENT: usize = 256;

//! [AUD-26] The notes that a restored node may have journalled before it opened its new log.
//!
//! Such notes have the indexes of lost entries, so they differ from what callers and auditors saw
//! of the old log. That is a loss if an `opened` entry follows them, or if they end a copy and no
//! checkpoint covers them. Otherwise it is a split view.

use crate::audit::tree::TreeHead;
use crate::hash::Digest;
use crate::log::Levels;

/// A run of such notes at the end of the entries so far.
#[derive(Clone, Debug)]
pub(crate) struct Preamble {
    /// The tree before the first note.
    before: Levels,
    leaves: Vec<Digest>,
    /// The log number and size of each stored checkpoint that ends at a note, and has another root.
    pub(crate) conflicts: Vec<(u32, u64)>,
}

impl Preamble {
    pub(crate) fn after(tree: &Levels) -> Self {
        Self { before: tree.clone(), leaves: Vec::new(), conflicts: Vec::new() }
    }

    pub(crate) fn push(&mut self, leaf: Digest) {
        self.leaves.push(leaf);
    }

    /// Returns the index of the first note.
    pub(crate) fn first(&self) -> u64 {
        self.before.size()
    }

    /// Returns whether `head` ends at one of the notes, and has another root.
    pub(crate) fn conflicts_with(&self, head: TreeHead) -> bool {
        let count = head.size.checked_sub(self.first()).and_then(|it| usize::try_from(it).ok());
        let Some(leaves) = count.and_then(|count| self.leaves.get(..count)) else { return false };
        let mut tree = self.before.clone();
        leaves.iter().for_each(|leaf| tree.push(*leaf, |_, _| {}));
        !leaves.is_empty() && tree.root() != head.root
    }
}

//! The space that a sweep frees in each file. A message that expires may have begun in an earlier file.

use std::collections::BTreeMap;

use cmtp_codec::journal::Record;

/// The ciphertext in the files that a sweep has read.
#[derive(Default)]
pub(super) struct Space {
    /// The files that may still shrink, by first entry.
    files: BTreeMap<u64, Usage>,
    /// Files in which nothing is left to expire once the due work is done.
    pub(super) swept: Vec<u64>,
}

#[derive(Default)]
struct Usage {
    /// Bytes that have no key once the due work is done.
    free: usize,
    /// Bytes that may expire later.
    left: usize,
    /// Whether a commit is damaged. A rewrite would lose its place.
    is_damaged: bool,
}

impl Space {
    /// Starts to count the file whose first entry is `first`.
    pub(super) fn begin(&mut self, first: u64) {
        self.files.insert(first, Usage::default());
    }

    /// Keeps the file with the entry `at` from being rewritten, and from counting as swept.
    pub(super) fn set_damaged(&mut self, at: u64) {
        if let Some(usage) = self.file_of(at) {
            usage.is_damaged = true;
        }
    }

    /// Counts bytes of the entry `at`.
    pub(super) fn add(&mut self, at: u64, bytes: usize) {
        if let Some(usage) = self.file_of(at) {
            usage.left += bytes;
        }
    }

    /// Marks bytes as free that [`Self::add`] has counted.
    pub(super) fn free(&mut self, at: u64, bytes: usize) {
        if let Some(usage) = self.file_of(at) {
            usage.left -= bytes;
            usage.free += bytes;
        }
    }

    /// Returns the files that are worth rewriting, and counts them as rewritten.
    pub(super) fn take_compactable(&mut self) -> Vec<u64> {
        let mut compactable = Vec::new();
        self.files.retain(|&first, usage| {
            if usage.is_damaged {
                return true;
            }
            if is_worth_compacting(usage.free, usage.left) {
                compactable.push(first);
                usage.free = 0;
            }
            if usage.left == 0 {
                self.swept.push(first);
            }
            usage.left > 0
        });
        compactable
    }

    fn file_of(&mut self, at: u64) -> Option<&mut Usage> {
        self.files.range_mut(..=at).next_back().map(|(_, usage)| usage)
    }
}

/// Returns the bytes of a piece that a rewrite drops once its keys are destroyed.
pub fn ciphertext_size(piece: &Record) -> usize {
    piece.hidden.cores.len() + piece.hidden.content.len()
}

/// Whether a file is worth rewriting, given the bytes that this would free and those it would copy.
pub const fn is_worth_compacting(free: usize, left: usize) -> bool {
    free * MAX_COPY_RATIO > left
}

/// Maximum number of bytes that compaction copies per byte reclaimed.
const MAX_COPY_RATIO: usize = 3;

//! Finds the part of an entry, while the node may be merging parts.

use cmtp_codec::journal::Commit;

use crate::archive::bucket::ArchiveError;
use crate::archive::node::NodeArchive;
use crate::archive::part::{Part, Shelf};

/// A reader that remembers its last listing.
#[derive(Clone, Debug)]
pub struct PartReader {
    /// The archive.
    pub archive: NodeArchive,
    listed: Vec<Part>,
}

impl PartReader {
    /// Creates a reader.
    pub const fn new(archive: NodeArchive) -> Self {
        Self { archive, listed: Vec::new() }
    }

    /// Returns the commit that has entry `index`, and the later ones of its part. The result is empty if
    /// the archive ends before that entry.
    ///
    /// # Errors
    /// [`ArchiveError::Damaged`] if that part is damaged, or is missing although later ones exist.
    pub fn read_from(&mut self, index: u64) -> Result<Vec<Commit>, ArchiveError> {
        let mut missing = "a part is missing before later ones";
        for _ in 0..ATTEMPTS {
            if self.find(index).is_none() {
                // [ARC-3] A merged part exists before the recent ones go, so this order misses neither.
                let recent = self.archive.parts(Shelf::Records, true, index)?;
                self.listed = [self.archive.parts(Shelf::Records, false, index)?, recent].concat();
            }
            if self.listed.is_empty() {
                return Ok(Vec::new());
            }
            let Some(part) = self.find(index) else { continue };
            if let Some(mut commits) = self.archive.read(part)? {
                commits.retain(|commit| commit.first + commit.pieces.len() as u64 > index);
                return Ok(commits);
            }
            missing = "the keys of a part are missing";
            self.listed.clear();
        }
        Err(self.archive.records.damaged("", missing))
    }

    fn find(&self, index: u64) -> Option<Part> {
        self.listed.iter().copied().find(|part| part.contains(index))
    }
}

/// A part is merged only once, so the second listing finds it.
const ATTEMPTS: usize = 3;

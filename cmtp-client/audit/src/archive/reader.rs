//! Finds the part of an entry, while the node may be merging parts.

use cmtp_codec::journal::Commit;

use crate::archive::error::ArchiveError;
use crate::archive::node::NodeArchive;
use crate::archive::part::{Part, PartKind};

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
        let mut commits = self.read_part_of(index)?;
        commits.retain(|commit| commit.first + commit.pieces.len() as u64 > index);
        Ok(commits)
    }

    /// Like [`Self::read_from`], with the earlier commits of that part too.
    pub(super) fn read_part_of(&mut self, index: u64) -> Result<Vec<Commit>, ArchiveError> {
        let mut missing = "a part is missing before later ones";
        for _ in 0..ATTEMPTS {
            let is_fresh = self.find(index).is_empty();
            if is_fresh {
                // [ARC-3] A merged part exists before the recent ones go, so this order misses neither.
                let recent = self.archive.parts(PartKind::Records, true, index)?;
                self.listed =
                    [self.archive.parts(PartKind::Records, false, index)?, recent].concat();
            }
            if self.listed.is_empty() {
                return Ok(Vec::new());
            }
            let mut unreadable = None;
            let mut may_be_merged = false;
            // A stray object with the name of a part must not hide a real one.
            for part in self.find(index) {
                match self.archive.read(part) {
                    Ok(Some(commits)) => return Ok(commits),
                    Ok(None) => {
                        missing = "the keys of a part are missing";
                        may_be_merged = true;
                    }
                    Err(error) if error.is_unreadable() => unreadable = unreadable.or(Some(error)),
                    Err(error) => return Err(error),
                }
            }
            self.listed.clear();
            if let Some(error) = unreadable.filter(|_| is_fresh && !may_be_merged) {
                return Err(error);
            }
        }
        Err(self.archive.records.damaged("", missing))
    }

    fn find(&self, index: u64) -> Vec<Part> {
        self.listed.iter().copied().filter(|part| part.contains(index)).collect()
    }
}

/// A part is merged only once, so the second listing finds it.
const ATTEMPTS: usize = 3;

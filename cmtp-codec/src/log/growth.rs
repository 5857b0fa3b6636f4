//! Consistency proofs, in the format of a C2SP add-checkpoint request body.

use std::fmt;

use tlog_tiles::tlog::{EMPTY_HASH, check_tree};

use crate::hash::Digest;
use crate::log::checkpoint::{Checkpoint, CheckpointError, SignedCheckpoint};
use crate::log::note::VerifierKey;
use crate::log::{read_number, read_path, tlog_hash, write_hash};
use crate::trust::Verified;

/// A checkpoint with a proof that an earlier tree is a prefix of its tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Growth {
    /// Size of the earlier tree.
    pub old: u64,
    /// The consistency proof. Empty if the earlier tree is empty or has the same size.
    pub path: Vec<Digest>,
    /// The checkpoint.
    pub checkpoint: SignedCheckpoint,
}

impl Growth {
    /// Parses a proof without verifying it.
    ///
    /// # Errors
    /// Returns [`GrowthError::Malformed`] if the text is not a proof in canonical form.
    pub fn parse(text: &str) -> Result<Self, GrowthError> {
        Self::parse_with(text, SignedCheckpoint::parse)
    }

    /// Parses a proof from any C2SP log, as a witness receives it.
    ///
    /// # Errors
    /// Fails like [`Growth::parse`].
    pub fn parse_foreign(text: &str) -> Result<Self, GrowthError> {
        Self::parse_with(text, SignedCheckpoint::parse_foreign)
    }

    fn parse_with(
        text: &str,
        read: fn(&str) -> Result<SignedCheckpoint, CheckpointError>,
    ) -> Result<Self, GrowthError> {
        let parse = || {
            let (head, checkpoint) = text.strip_prefix("old ")?.split_once("\n\n")?;
            let mut lines = head.split('\n');
            let old = read_number(lines.next()?)?;
            Some((old, read_path(lines)?, checkpoint))
        };
        let (old, path, checkpoint) = parse().ok_or(GrowthError::Malformed)?;
        Ok(Self { old, path, checkpoint: read(checkpoint)? })
    }

    /// Verifies the log's signature and, if `known` is given, that the log extends that checkpoint.
    ///
    /// # Errors
    /// See [`GrowthError`]. An honest log never causes [`GrowthError::Smaller`] or
    /// [`GrowthError::Forked`].
    pub fn verify(
        &self,
        known: Option<&Checkpoint>,
        log: &VerifierKey,
    ) -> Result<Verified<Checkpoint>, GrowthError> {
        let checkpoint = self.checkpoint.verify(log)?;
        let Some(known) = known else { return Ok(checkpoint) };
        if known.origin != checkpoint.origin {
            return Err(CheckpointError::OtherOrigin.into());
        }
        if checkpoint.size < known.size {
            return Err(GrowthError::Smaller { known: known.size, size: checkpoint.size });
        }
        // [LOG-7] The proof must start at the tree that the receiver knows.
        if self.old != known.size {
            return Err(GrowthError::OtherSize { known: known.size, old: self.old });
        }
        let same = known.size == checkpoint.size && known.root == checkpoint.root;
        let was_empty = known.size == 0 && tlog_hash(&known.root) == EMPTY_HASH;
        // An empty tree has only one valid root.
        let grew_from_empty = was_empty && checkpoint.size > 0;
        let is_consistent = if same || grew_from_empty {
            self.path.is_empty()
        } else if known.size == 0 || known.size == checkpoint.size {
            false
        } else {
            let path = self.path.iter().map(tlog_hash).collect();
            let (old, new) = (tlog_hash(&known.root), tlog_hash(&checkpoint.root));
            check_tree(&path, checkpoint.size, new, known.size, old).is_ok()
        };
        if is_consistent {
            Ok(checkpoint)
        } else {
            Err(GrowthError::Forked { known: known.size, size: checkpoint.size })
        }
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "old {}", self.old)?;
        self.path.iter().try_for_each(|hash| writeln!(f, "{}", write_hash(hash)))?;
        write!(f, "\n{}", self.checkpoint)
    }
}

/// An error from parsing or verifying a consistency proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum GrowthError {
    /// The text is not an `old` line followed by hashes and a checkpoint.
    #[error("expected a consistency proof followed by a checkpoint")]
    Malformed,
    /// The checkpoint is invalid.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The proof does not start at the known size.
    #[error("the proof starts at size {old}, but the known size is {known}")]
    OtherSize {
        /// The known size.
        known: u64,
        /// The size at which the proof starts.
        old: u64,
    },
    /// The log lost entries.
    #[error(
        "the log shrank from size {known} to {size}: it was truncated or restored from a backup"
    )]
    Smaller {
        /// The known size.
        known: u64,
        /// The checkpoint's size.
        size: u64,
    },
    /// The log was rewritten or presents a split view.
    #[error(
        "the log of size {size} is inconsistent with its earlier checkpoint of size {known}: it \
         was rewritten, or it presents a split view"
    )]
    Forked {
        /// The known size.
        known: u64,
        /// The checkpoint's size.
        size: u64,
    },
}

//! Inclusion proofs, also called R1 (C2SP tlog-proof).

use std::fmt;

use cmtp_spec::binding;
use data_encoding::BASE64;
use tlog_tiles::TileHashReader;
use tlog_tiles::tlog::{check_record, prove_record};

use crate::hash::Digest;
use crate::log::checkpoint::{Checkpoint, CheckpointError, SignedCheckpoint};
use crate::log::levels::{Tile, Tiles};
use crate::log::note::VerifierKey;
use crate::log::{read_number, read_path, tlog_hash, write_hash};
use crate::receipt::Entry;
use crate::trust::Verified;

/// A proof that an entry is in a log: its index, its audit path and a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogProof {
    /// The entry's zero-based index in the log.
    pub index: u64,
    /// The audit path, from the leaf upwards.
    pub path: Vec<Digest>,
    /// The checkpoint.
    pub checkpoint: SignedCheckpoint,
}

impl LogProof {
    /// Parses a proof without verifying it.
    ///
    /// # Errors
    /// Returns [`LogProofError::Malformed`] if the text is not a canonical proof or has an `extra`
    /// line.
    pub fn parse(text: &str) -> Result<Self, LogProofError> {
        // [LOG-9] No `extra` line, and only canonical numbers and hashes.
        let parse = || {
            let rest = text.strip_prefix(binding::TLOG_PROOF_HEADER)?.strip_prefix("\nindex ")?;
            let (head, checkpoint) = rest.split_once("\n\n")?;
            let mut lines = head.split('\n');
            let index = read_number(lines.next()?)?;
            Some((index, read_path(lines)?, checkpoint))
        };
        let (index, path, checkpoint) = parse().ok_or(LogProofError::Malformed)?;
        Ok(Self { index, path, checkpoint: SignedCheckpoint::parse(checkpoint)? })
    }

    /// Builds the proof of entry `index` from the log's tiles, which `read` returns.
    ///
    /// Returns `None` if a tile is missing, or the checkpoint does not cover the entry. Verify the
    /// result, because a tile may be damaged.
    pub fn from_tiles(
        index: u64,
        checkpoint: SignedCheckpoint,
        read: impl Fn(Tile) -> Option<Vec<Digest>>,
    ) -> Option<Self> {
        let (tree, tiles) = (checkpoint.untrusted(), Tiles(read));
        let reader = TileHashReader::new(tree.size, tlog_hash(&tree.root), &tiles);
        let path = prove_record(tree.size, index, &reader).ok()?;
        Some(Self {
            index,
            path: path.into_iter().map(|hash| Digest(hash.0)).collect(),
            checkpoint,
        })
    }

    /// Verifies that `leaf` is at the proof's index, under a checkpoint signed by `log`.
    ///
    /// # Errors
    /// See [`LogProofError`].
    pub fn verify(
        &self,
        leaf: Digest,
        log: &VerifierKey,
    ) -> Result<Verified<Checkpoint>, LogProofError> {
        self.verify_path(leaf)?;
        Ok(self.checkpoint.verify(log)?)
    }

    /// Returns the proof with `entry` in an `extra` line, for readers of C2SP that have no message.
    pub fn with_entry(&self, entry: &Entry) -> String {
        let extra = format!("\nextra {}\n", BASE64.encode(&entry.to_bytes()));
        self.to_string().replacen('\n', &extra, 1)
    }

    /// Verifies the path from `leaf` to the checkpoint's root, but not the checkpoint's signature.
    pub(crate) fn verify_path(&self, leaf: Digest) -> Result<(), LogProofError> {
        let checkpoint = self.checkpoint.untrusted();
        let path = self.path.iter().map(tlog_hash).collect();
        let (size, root) = (checkpoint.size, tlog_hash(&checkpoint.root));
        // [LOG-16] The path MUST lead from the leaf hash at the index to the checkpoint's root.
        let leads = self.index < size
            && check_record(&path, size, root, self.index, tlog_hash(&leaf)).is_ok();
        if leads { Ok(()) } else { Err(LogProofError::OtherEntry { index: self.index }) }
    }
}

impl fmt::Display for LogProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\nindex {}", binding::TLOG_PROOF_HEADER, self.index)?;
        self.path.iter().try_for_each(|hash| writeln!(f, "{}", write_hash(hash)))?;
        write!(f, "\n{}", self.checkpoint)
    }
}

/// An error from parsing or verifying an inclusion proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LogProofError {
    /// The text is not a tlog-proof.
    #[error("malformed tlog-proof; expected an index, a path and a checkpoint")]
    Malformed,
    /// The checkpoint is invalid.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The path belongs to another entry, index or tree.
    #[error("the inclusion proof for index {index} does not match the checkpoint's root")]
    OtherEntry {
        /// The index in the proof.
        index: u64,
    },
}

//! Writes to a node's archive in S3: `cmtp-spec/spec/37-fleet.md`. Everything here blocks.
//!
//! An archive has one writer: its node, and after that node's retirement the fleet's maintenance job.

mod destroy;
mod tail;
mod uploader;

use std::io;

use cmtp_client::archive::{ArchiveError, Bucket};

pub(crate) use crate::storage::archive::destroy::Destruction;
pub(crate) use crate::storage::archive::tail::Tail;
pub(crate) use crate::storage::archive::uploader::{Uploaded, Uploader};
use crate::storage::log::LogError;

/// An error that interrupts the writes to an archive.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UploadError {
    /// A request failed.
    #[error(transparent)]
    Storage(#[from] ArchiveError),
    /// The journal cannot be read.
    #[error("the journal: {0}")]
    Journal(#[from] io::Error),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// Destroyed keys would survive.
    #[error(
        "{0} is versioned, so erased keys would survive; set archive.keys to a bucket without versioning"
    )]
    Versioned(String),
    /// Two writers would not notice each other.
    #[error(
        "{0} ignores conditional writes (If-None-Match), which an archive needs; upgrade the storage"
    )]
    Unconditional(String),
    /// The node has signed a checkpoint in the archive that its journal does not have.
    #[error(
        "{url} has {size} entries of this node, and the journal is shorter or different: the data directory is an older copy, or a \
         second one is running. Stop any other copy, and run `cmtpd restore` with this configuration, which adds the archived entries"
    )]
    Diverged {
        /// The node's archive.
        url: String,
        /// The checkpoint's size.
        size: u64,
    },
    /// The node's fleet no longer has it.
    #[error("its fleet lists this node as {0}, so it must not run; delete its data directory")]
    Retired(&'static str),
}

impl UploadError {
    /// [ARC-4] [FLT-7] Returns whether the node must stop.
    pub(crate) const fn is_fatal(&self) -> bool {
        matches!(self, Self::Diverged { .. } | Self::Retired(_))
    }
}

/// [ARC-6] Fails unless `keys` forgets what is overwritten, and honours conditions.
pub(crate) fn check_key_storage(keys: &Bucket) -> Result<(), UploadError> {
    if keys.put(PROBE, "")?.is_versioned {
        return Err(UploadError::Versioned(keys.url().to_string()));
    }
    match keys.replace(PROBE, "", None) {
        Err(ArchiveError::Conflict { .. }) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => Err(UploadError::Unconditional(keys.url().to_string())),
    }
}

const PROBE: &str = "probe";

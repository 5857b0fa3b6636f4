//! Errors that prevent an audit.

use std::io;
use std::path::PathBuf;

use cmtp_client_core::{KnownLogsError, KnownNodesError};
use cmtp_codec::PublicKey;
use cmtp_codec::audit::{Finding, What};
use cmtp_codec::log::CheckpointError;
use cmtp_journal::ReadError;
use cmtp_policy::PolicyError;

use crate::archive::ArchiveError;

/// An error that prevents auditing a journal, an archive or a log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuditError {
    /// A file can't be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// An HTTP request failed.
    #[error("{url}: {source}")]
    Http {
        /// The requested URL.
        url: String,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// An archive in S3 can't be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The URL serves no log.
    #[error("{url}: no log is served there; use a URL such as http://127.0.0.1:8080/log/0")]
    NoLog {
        /// The URL.
        url: String,
    },
    /// There is no key to verify the checkpoint.
    #[error(
        "no key to verify the log; pass the node's key list (--key-list) or the log's key (--vkey)"
    )]
    NoLogKey,
    /// A stored checkpoint is invalid.
    #[error("{}: {source}; restore the file from a backup, or remove it to forget that checkpoint", path.display())]
    Kept {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: CheckpointError,
    },
    /// The checkpoints stored by earlier calls can't be read.
    #[error(transparent)]
    Known(KnownLogsError),
    /// The known nodes can't be read.
    #[error(transparent)]
    KnownNodes(KnownNodesError),
    /// The source is in S3.
    #[error(
        "this command needs a directory; only `cmtp audit verify`, `search` and `show` read S3"
    )]
    InBucket,
    /// There is no journal.
    #[error("{}: no journal found; specify a node's data directory, or an archive from `cmtp audit export`", folder.display())]
    NoJournal {
        /// The directory.
        folder: PathBuf,
    },
    /// The journal is damaged.
    #[error("{}: entry {index}: {what}; run `cmtp audit verify` for details", folder.display())]
    Broken {
        /// The directory.
        folder: PathBuf,
        /// The first entry that can't be read.
        index: u64,
        /// The damage.
        what: What,
    },
    /// A file does not contain this node's record keys.
    #[error("{}: no record keys of this node; use the file that `cmtp audit export --with-keys` created with this archive", path.display())]
    NoKeys {
        /// The file.
        path: PathBuf,
    },
    /// A file does not contain a valid key list.
    #[error("{}: no key list with a valid signature", path.display())]
    NoKeyList {
        /// The file.
        path: PathBuf,
    },
    /// A restore has left an erasure that only a running node can repeat.
    #[error(
        "{}: some calls that were erased since the backup stay on disk until the restored node starts; start it first",
        data.display()
    )]
    ErasuresWait {
        /// The data directory.
        data: PathBuf,
    },
    /// A policy set can't be loaded.
    #[error(
        "{0}; --policies takes a directory of .cedar files, a directory of such directories, or the word journal"
    )]
    Policies(PolicyError),
    /// A journal that is to be compared fails its audit.
    #[error("{}: {finding}; run `cmtp audit verify` for details", folder.display())]
    Unsound {
        /// The directory.
        folder: PathBuf,
        /// The audit's first finding.
        finding: Box<Finding>,
    },
    /// The messages of a journal that is to be compared can't be read.
    #[error("{}: the messages can't be read without their keys; pass this archive's key file with --keys FILE", folder.display())]
    NoRecords {
        /// The directory.
        folder: PathBuf,
    },
    /// The journals that are to be compared belong to one node.
    #[error("both journals belong to {node}; pass the journals of two peers")]
    SameNode {
        /// The node.
        node: PublicKey,
    },
    /// The data belongs to a different node.
    #[error("the data belongs to node {found}, expected {expected}")]
    OtherNode {
        /// The pinned node.
        expected: PublicKey,
        /// The node that the data belongs to.
        found: PublicKey,
    },
}

/// Returns the error for a journal's file that can't be read.
pub fn unreadable(ReadError { path, source }: ReadError) -> AuditError {
    AuditError::Io { path, source }
}

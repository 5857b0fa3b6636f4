//! The errors of a restore.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{io, iter};

use cmtp_client_audit::AuditError;
use cmtp_codec::PublicKey;
use cmtp_server_node::backup::BackupError;
use cmtp_server_node::upload::UploadError;
use cmtp_server_store::files::is_full;
use cmtp_server_store::log::LogError;
use cmtp_server_store::node_keys::{NodeKeysError, RotateError};

use crate::cluster::error::ClusterError;

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The directory has no keys or no journal.
    #[error("{}: not a backup of a node; pass a directory that cmtpd backup made", .0.display())]
    NoBackup(PathBuf),
    /// The backup is, or is inside, the data directory.
    #[error("{}: the backup is inside the data directory; move it out, or pass another --data", .0.display())]
    Inside(PathBuf),
    /// The data directory has files, but none of a node.
    #[error("{}: not empty, and not a node's data directory; check --data", .0.display())]
    NoData(PathBuf),
    /// The backup's log does not belong to its keys.
    #[error("the backup is incomplete or damaged: {0}")]
    ForeignLog(#[source] LogError),
    /// A node uses the data directory.
    #[error("{}: a node is running on this data directory; stop it first", .0.display())]
    Running(PathBuf),
    /// The archive shows that the node runs.
    #[error(
        "{0} still reports to its archive, and a restored copy would stop it for good; stop it first, or rehearse the restore with --test"
    )]
    Reporting(PublicKey),
    /// The operator must choose to keep or to drop the backup's access.
    #[error(
        "no intact data or archive shows which API keys, members and node keys you have removed since the backup; \
         pass --drop-api-keys to end them all, or pass --keep-api-keys and repeat each removal"
    )]
    UnknownRemovals,
    /// A rehearsal would replace a real node.
    #[error("{}: a test must not replace a node's data; pass an empty directory with --data", .0.display())]
    TestOverNode(PathBuf),
    /// The backup, the data directory and the root key are not all of one node.
    #[error("{} belongs to {found}, but the root key to {node}; check the backup, --data and --root, and move the data of another node away", path.display())]
    OtherNode {
        /// The backup or the data directory.
        path: PathBuf,
        /// Its node.
        found: PublicKey,
        /// The node of the root key.
        node: PublicKey,
    },
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The backup cannot be copied.
    #[error("cannot copy the backup{}: {}", copy_cause(.0), .0)]
    Copy(#[from] BackupError),
    /// The archive cannot be read, or is damaged.
    #[error("can't restore from the archive: {0}")]
    Archive(#[from] AuditError),
    /// The archive names another place for its keys than the configuration does.
    #[error(
        "this node's keys are in {place}, and archive.keys names another place; set it back. If you have copied the \
         keys to that other place, delete only the object {object}"
    )]
    KeysElsewhere {
        /// The place that the archive names.
        place: String,
        /// The object that names it.
        object: String,
    },
    /// The node must not use the archive as it is configured.
    #[error(transparent)]
    ArchiveSettings(Box<UploadError>),
    /// The keys cannot be loaded or stored.
    #[error(transparent)]
    Keys(#[from] NodeKeysError),
    /// The next key list cannot be made.
    #[error(transparent)]
    Rotate(#[from] RotateError),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] LogError),
    /// A member's backup cannot become a single node.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

pub(super) fn at(path: &Path) -> impl FnOnce(io::Error) -> RestoreError {
    let path = path.to_owned();
    move |source| RestoreError::Io { path, source }
}

/// Returns the likely reason why a backup cannot be copied.
fn copy_cause(error: &BackupError) -> &'static str {
    let mut causes = iter::successors(error.source(), |&cause| cause.source());
    if causes.any(|cause| cause.downcast_ref().is_some_and(is_full)) {
        ", because the disk has no room for it beside the old data; enlarge the disk"
    } else {
        ", which may be damaged"
    }
}

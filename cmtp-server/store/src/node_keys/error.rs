//! Errors in loading and rotating the node's keys.

use std::error::Error;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cmtp_codec::{PublicKey, SignatureError};
use cmtp_spec::{KeyUse, limits};

use crate::node_keys::format::FORMAT;

/// Returns the advice for a file error: `usual`, unless the file belongs to another user.
fn advice(path: &Path, error: &io::Error, usual: &str) -> String {
    let own = rustix::process::geteuid().as_raw();
    let foreign = path.metadata().ok().map(|file| file.uid()).filter(|&owner| owner != own);
    match foreign.filter(|_| error.kind() == io::ErrorKind::PermissionDenied) {
        Some(owner) => format!(
            "the file belongs to user {owner}, but cmtpd runs as user {own}; change its owner: \
             chown {own} {}",
            path.display()
        ),
        None => usual.to_owned(),
    }
}

const DATA: &str = "the data directory (--data) must be writable by cmtpd";
const DATA_OR_ELSEWHERE: &str = "the data directory (--data) must be writable by cmtpd, and a file outside it must be \
    readable or not exist yet";

/// An error loading or storing the node's keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeKeysError {
    /// The root key is unavailable.
    #[error(transparent)]
    Root(#[from] RootKeyError),
    /// A file cannot be read or written.
    #[error("node keys {}: {source}; {}", path.display(), advice(path, source, DATA))]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file does not contain valid online keys.
    #[error("node keys {}: not a valid online key file; restore the file from a backup", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// A newer release has used the data directory.
    #[error(
        "the data directory {} has format {format}, but this release reads only formats up to {FORMAT}; install a \
         newer release, or restore a backup from before the upgrade",
        data.display()
    )]
    NewerFormat {
        /// The data directory.
        data: PathBuf,
        /// Its format.
        format: u32,
    },
    /// The file with the data directory's format is damaged.
    #[error("{}: not a format number; delete the file, unless a newer release has used the directory", path.display())]
    BadFormat {
        /// The file.
        path: PathBuf,
    },
    /// The new keys were not stored, because they could not have been read back.
    #[error("node keys {}: the new keys could not be read back; the old keys are unchanged", path.display())]
    Unfit {
        /// The file.
        path: PathBuf,
    },
    /// The online keys and the root key belong to different nodes.
    #[error("node keys {}: the keys and node.key belong to different nodes; restore both from the \
         same backup", path.display())]
    OtherRoot {
        /// The file.
        path: PathBuf,
    },
    /// The online keys are missing, and the root key is offline.
    #[error("node keys {}: the file is missing, and new keys cannot be created without the root key; \
         restore it from a backup", path.display())]
    Lost {
        /// The file.
        path: PathBuf,
    },
    /// The system provides no random numbers.
    #[error("the system's random number generator failed")]
    NoEntropy,
    /// The crypto library failed.
    #[error("node keys: {0}")]
    Crypto(#[from] SignatureError),
}

/// An error loading or exporting the root key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RootKeyError {
    /// The file cannot be read or written.
    #[error("root key {}: {source}; {}", path.display(), advice(path, source, DATA_OR_ELSEWHERE))]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file does not exist.
    #[error("root key {}: file not found; give its location with --root FILE", path.display())]
    Missing {
        /// The file.
        path: PathBuf,
    },
    /// The key was exported from the data directory.
    #[error(
        "the root key of {node} is offline: it was exported to {file}; give its current location with --root FILE"
    )]
    Offline {
        /// The node's DID.
        node: String,
        /// The file that the key was exported to.
        file: String,
    },
    /// The file does not contain a root key.
    #[error("root key {}: not a node key; restore it from a backup, or move it away to create a new node", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// The passphrase is wrong.
    #[error("root key {}: cannot unlock it: {reason}; check the passphrase", path.display())]
    Locked {
        /// The file.
        path: PathBuf,
        /// The encryption library's error message.
        reason: String,
    },
    /// The exported file did not read back as the same key.
    #[error("root key {}: the exported file could not be read back; the key was not removed, so export it to another location", path.display())]
    NotReadBack {
        /// The file.
        path: PathBuf,
    },
    /// No passphrase was provided.
    #[error("no passphrase for the root key: {0}; set CMTP_PASSPHRASE")]
    NoPassphrase(#[source] io::Error),
    /// The system provides no random numbers.
    #[error("the system's random number generator failed")]
    NoEntropy,
    /// The crypto library failed.
    #[error("root key: {0}")]
    Crypto(#[from] SignatureError),
}

/// An error rotating keys.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RotateError {
    /// The checkpoint to mark cannot be read.
    #[error("{0}")]
    Marked(#[source] Box<dyn Error + Send + Sync>),
    /// The data directory belongs to a cluster member, whose keys change only through the leader.
    #[error("the keys of a cluster member are rotated through its leader; start the member first")]
    Member,
    /// The key that signs checkpoints cannot be replaced.
    #[error(
        "the log key cannot be replaced: witnesses and policies identify the log by it, and checkpoints have no time, so the \
         old key would never expire; omit --use log"
    )]
    Log,
    /// Nodes have no key for this use.
    #[error("a node has no key for use {}; expected tls, token or layer", key_use.0)]
    Use {
        /// The use.
        key_use: KeyUse,
    },
    /// The root key belongs to another node.
    #[error(
        "the root key belongs to {shown}, but this node is {node}; give this node's root key with --root FILE"
    )]
    OtherRoot {
        /// The node whose keys were to be replaced.
        node: PublicKey,
        /// The node that the root key belongs to.
        shown: PublicKey,
    },
    /// The list is full.
    #[error(
        "the key list would have {keys} keys, but the limit is {}: old layer keys must stay listed to verify their seals; \
         keys of use tls and token can still be replaced with --now",
        limits::KEYS_MAX
    )]
    Full {
        /// The number of keys that the list would have.
        keys: usize,
    },
    /// There are no online keys to replace.
    #[error(
        "no online keys found; start the node once, or give its data directory with --data or --config"
    )]
    NoKeys,
    /// The keys cannot be loaded or stored.
    #[error(transparent)]
    Keys(#[from] NodeKeysError),
}

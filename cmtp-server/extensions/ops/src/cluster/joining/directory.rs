//! The data directory of a machine that is configured as a member.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use cmtp_server_core::config::{CLUSTER, JOURNAL};
use cmtp_server_node::backup::is_copy;
use cmtp_server_store::node_keys::NodeKeys;

use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{is_member, raft_directory};

/// The content of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Nothing, or a member file from a join that was interrupted before it stored the keys.
    Empty,
    SingleNode,
    Member,
}

impl Content {
    /// Inspects `data`. Fails if it has data that can neither join nor found a cluster.
    pub(super) fn of(data: &Path) -> Result<Self, ClusterError> {
        let has_keys = NodeKeys::is_in(data);
        if !has_keys && !data.join(JOURNAL).exists() && !raft_directory(data).exists() {
            return Ok(Self::Empty);
        }
        if is_member(data) {
            return Ok(Self::Member);
        }
        if is_copy(data) {
            return Err(ClusterError::Restored(data.to_owned()));
        }
        if !has_keys || NodeKeys::load_or_create(data)?.is_member() {
            return Err(ClusterError::Incomplete(data.to_owned()));
        }
        Ok(Self::SingleNode)
    }
}

/// Returns whether a process on the data directory `data` is waiting to join its cluster.
pub fn is_joining(data: &Path) -> bool {
    File::open(data).is_ok_and(|it| matches!(it.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Creates and locks `data`, and removes the remains of an interrupted join.
pub(super) fn lock(data: &Path) -> Result<File, ClusterError> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(data);
    // Find an unwritable directory before the leader changes the roster.
    created.and_then(|()| tempfile::tempfile_in(data)).map_err(at(data))?;
    let directory = File::open(data).map_err(at(data))?;
    // Other errors mean that the file system cannot lock a directory.
    let is_taken = || matches!(directory.try_lock(), Err(TryLockError::WouldBlock));
    let mut attempts = 1..LOCK_ATTEMPTS;
    while is_taken() {
        attempts.next().ok_or_else(|| ClusterError::Joining(data.to_owned()))?;
        thread::sleep(LOCK_RETRY_DELAY);
    }
    // [CLU-42] That member never ran, and the leader replaces it.
    if is_member(data) && Content::of(data)? == Content::Empty {
        fs::remove_dir_all(data.join(CLUSTER)).map_err(at(data))?;
    }
    Ok(directory)
}

/// [`is_joining`] holds the lock for a moment.
const LOCK_ATTEMPTS: u32 = 10;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

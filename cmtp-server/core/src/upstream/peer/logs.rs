//! The last checkpoint of each peer's log, and the conflicts that await the operator.

use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_core::trust::known_logs::adopt_checkpoint;
use cmtp_client_core::{Home, Identity, KnownLogs};
use cmtp_codec::PublicKey;
use cmtp_codec::log::SignedCheckpoint;
use serde::{Deserialize, Serialize};

/// The directory of peers' checkpoints, in the data directory.
pub(crate) const PEER_LOGS: &str = "peer-logs";

/// The stored checkpoints of a node's peers.
pub struct PeerLogs(Home);

/// The knowledge of one peer's log, which the members of a cluster copy from each other.
#[derive(Serialize, Deserialize)]
pub struct PeerLogState {
    /// The number of accepted conflicts. A state with a lower number is outdated.
    accepted: u64,
    checkpoint: Option<String>,
    conflict: Option<String>,
}

impl PeerLogs {
    pub fn new(data: &Path) -> Self {
        Self(Home::new(data.join(PEER_LOGS)))
    }

    /// Opens the known checkpoint of `peer`. Nothing is cached, because the operator may reset it.
    pub(super) fn known(&self, peer: &PublicKey) -> io::Result<Arc<KnownLogs>> {
        // The identity only names the file, so it needs no secret.
        let namer = Identity::from_seed(&peer.0).map_err(io::Error::other)?;
        // The connector logs a restore, with the peer's name.
        Ok(Arc::new(KnownLogs::in_home(&self.0, Arc::new(namer)).notifying(|_| {})))
    }

    /// Returns the description of a conflict that the operator has not accepted.
    pub(super) fn conflict(&self, peer: &PublicKey) -> io::Result<Option<String>> {
        read_if_exists(&self.conflict_file(peer))
    }

    /// Records a conflict, so that it still counts if the peer returns to the known log.
    pub(super) fn record_conflict(&self, peer: &PublicKey, description: &str) -> io::Result<()> {
        write_whole(&self.conflict_file(peer), description.as_bytes(), Existing::Replace)
    }

    pub fn state(&self, peer: &PublicKey) -> io::Result<PeerLogState> {
        let _lock = self.lock()?;
        let last = self.known(peer)?.last(peer).map_err(io::Error::other)?;
        Ok(PeerLogState {
            accepted: self.accepted(peer)?,
            checkpoint: last.map(|it| it.note().to_owned()),
            conflict: self.conflict(peer)?,
        })
    }

    /// [MSH-5] Adds another member's knowledge.
    pub fn merge(&self, peer: &PublicKey, theirs: &PeerLogState) -> io::Result<()> {
        let _lock = self.lock()?;
        let accepted = self.accepted(peer)?;
        if theirs.accepted < accepted {
            return Ok(());
        }
        if theirs.accepted > accepted {
            self.reset(peer, theirs.accepted)?;
        }
        if let Some(conflict) = &theirs.conflict
            && self.conflict(peer)?.is_none()
        {
            self.record_conflict(peer, conflict)?;
        }
        let Some(note) = &theirs.checkpoint else { return Ok(()) };
        let note = SignedCheckpoint::parse(note).map_err(io::Error::other)?;
        let known = self.known(peer)?;
        adopt_checkpoint(&known, peer, &note).map_err(io::Error::other)
    }

    /// Sets the known checkpoint aside, and ends any conflict.
    fn reset(&self, peer: &PublicKey, accepted: u64) -> io::Result<()> {
        KnownLogs::accept(&self.0, peer).map_err(io::Error::other)?;
        if self.conflict(peer)?.is_some() {
            fs::remove_file(self.conflict_file(peer))?;
        }
        // Last, so that no crash leaves the old conflict under the new number.
        write_whole(&self.accepted_file(peer), accepted.to_string().as_bytes(), Existing::Replace)
    }

    fn accepted(&self, peer: &PublicKey) -> io::Result<u64> {
        let Some(text) = read_if_exists(&self.accepted_file(peer))? else { return Ok(0) };
        text.parse().map_err(io::Error::other)
    }

    /// Keeps `cmtpd peer accept` and the copying apart, until the result is dropped.
    fn lock(&self) -> io::Result<File> {
        let directory = self.0.file("");
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let lock = File::open(directory)?;
        lock.lock()?;
        Ok(lock)
    }

    fn accepted_file(&self, peer: &PublicKey) -> PathBuf {
        self.0.file(&format!("accepted-{}", peer.multibase()))
    }

    fn conflict_file(&self, peer: &PublicKey) -> PathBuf {
        self.0.file(&format!("conflict-{}", peer.multibase()))
    }
}

/// Lets the node in the data directory `data` forward to `peer` again after a conflict in that
/// peer's log. The known checkpoint is kept as evidence.
///
/// Returns `false`, and changes nothing, if there is no conflict.
///
/// # Errors
/// Returns the system's error if a file cannot be read or moved.
pub fn accept_peer_log(data: &Path, peer: &PublicKey) -> io::Result<bool> {
    let logs = PeerLogs::new(data);
    if logs.conflict(peer)?.is_none() {
        return Ok(false);
    }
    let _lock = logs.lock()?;
    logs.reset(peer, logs.accepted(peer)?.saturating_add(1))?;
    Ok(true)
}

fn read_if_exists(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    }
}

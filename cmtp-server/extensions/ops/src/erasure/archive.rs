//! [ARC-5] The wait for an erasure to reach the archive in S3.

use std::path::Path;
use std::time::{Duration, Instant};

use cmtp_client_audit::archive::Archive;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_store::journal::is_in_use;
use cmtp_server_store::node_keys::NodeKeys;

use crate::cluster;
use crate::erasure::error::WaitError;

pub(super) fn is_archived(data: &Path) -> bool {
    ArchiveState::of(data).url().is_some()
}

/// Fails unless the node applies the erasure in `entry` to its archive soon.
pub(super) fn wait_for_archive(data: &Path, entry: u64) -> Result<(), WaitError> {
    let deadline = Instant::now() + WAIT;
    while archived_entries(data)? <= entry {
        if Instant::now() >= deadline || !is_in_use(&data.join(JOURNAL))? {
            return Err(WaitError::ArchiveHasKeys);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn archived_entries(data: &Path) -> Result<u64, WaitError> {
    let state = ArchiveState::of(data);
    // Only the leader of a cluster knows, so a member reads the checkpoint.
    let Some(url) = state.url().filter(|_| cluster::has_started(data)) else {
        return Ok(state.entries());
    };
    let did = NodeKeys::load_or_create(data)?.public();
    let growth = Archive::open(&url, None).and_then(|it| it.node(did).checkpoint());
    let growth = growth.map_err(WaitError::Archive)?;
    Ok(growth.map_or(0, |it| it.checkpoint.untrusted().size))
}

const WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

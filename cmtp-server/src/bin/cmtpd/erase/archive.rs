//! [ARC-5] The wait for an erasure to reach the archive in S3.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cmtp_client::archive::Archive;
use cmtp_server::{ArchiveState, JOURNAL, NodeKeys, cluster, is_in_use};

pub(super) fn is_archived(data: &Path) -> bool {
    ArchiveState::of(data).url().is_some()
}

/// Fails unless the node applies the erasure in `entry` to its archive soon.
pub(super) fn wait_for_archive(data: &Path, entry: u64) -> anyhow::Result<()> {
    let deadline = Instant::now() + WAIT;
    while archived_entries(data)? <= entry {
        ensure!(
            Instant::now() < deadline && is_in_use(&data.join(JOURNAL))?,
            "the archive still has the keys; the node erases them once it runs and reaches the storage, so run this again then. In a fleet, use `cmtpd fleet erase`"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn archived_entries(data: &Path) -> anyhow::Result<u64> {
    let state = ArchiveState::of(data);
    // Only the leader of a cluster knows, so a member reads the checkpoint.
    let Some(url) = state.url().filter(|_| cluster::has_started(data)) else {
        return Ok(state.entries());
    };
    let did = NodeKeys::load_or_create(data)?.public();
    let growth = Archive::open(&url, None).and_then(|it| it.node(did).checkpoint());
    let growth = growth.context("can't confirm that the archive has done the erasure; set the AWS_ variables, and run this again")?;
    Ok(growth.map_or(0, |it| it.checkpoint.untrusted().size))
}

const WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

//! The entry point of every backup. It checks a cluster member before its files are copied.

use std::path::Path;

use cmtp_server_node::backup::{BackedUp, BackupError, copy_data, is_node_running};
use cmtp_server_node::lag::LagError;
use cmtp_server_node::replica::recorded_damage;

use crate::cluster::identity::has_started;
use crate::cluster::progress::{lacks_first_copy, wait_for_catch_up};

/// Copies the data directory `data` to `to`, which must be empty or not exist.
///
/// The copy is durable when this returns. It is built in a subdirectory of `to`, which is removed
/// on failure. A node that starts from the backup of a running node starts a new log.
///
/// The backup of a running cluster member has every entry that the leader had when this was called.
/// A stopped member is copied as it is, and [`BackedUp::may_be_behind`] says so.
///
/// # Errors
/// [`BackupError`] names the file, or the reason why a member has not caught up. No partial copy is
/// left.
pub fn back_up(data: &Path, to: &Path) -> Result<BackedUp, BackupError> {
    // [CLU-47] A member that has not finished its first copy MUST NOT be backed up.
    if lacks_first_copy(data) {
        return Err(BackupError::CatchingUp);
    }
    if !has_started(data) {
        return copy_data(data, to, 0);
    }
    if !is_node_running(data)? {
        let mut backed_up = copy_data(data, to, 0)?;
        backed_up.may_be_behind = true;
        return Ok(backed_up);
    }
    if let Some(damage) = recorded_damage(data) {
        return Err(BackupError::Lag(LagError::Damaged { damage }));
    }
    copy_data(data, to, wait_for_catch_up(data).map_err(BackupError::Lag)?)
}

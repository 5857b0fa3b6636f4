//! Creation of the keys in a data directory: `cmtp-spec/spec/25-node-keys.md`.
//!
//! A key list states when its keys become valid, so this reads the journal.

use std::io;
use std::path::Path;

use cmtp_codec::PublicKey;

use crate::clock;
use crate::journal::last_time;
use crate::node_keys::{NodeKeys, NodeKeysError, RotationTime};
use crate::paths::{JOURNAL, RESTORING};

impl NodeKeys {
    /// Loads the keys in the data directory `data`, or creates them if there are none. The root key
    /// may be absent.
    ///
    /// # Errors
    /// [`NodeKeysError`] names the file.
    pub fn load_or_create(data: &Path) -> Result<Self, NodeKeysError> {
        let path = data.join(RESTORING);
        if path.exists() {
            let source = io::Error::other("a restore was interrupted; run cmtpd restore again");
            return Err(NodeKeysError::Io { path, source });
        }
        Self::load_or_create_at(data, |node| moment(data, node, clock::now()))
    }
}

/// Returns the time of a key list that `node` signs `now`.
pub fn moment(data: &Path, node: &PublicKey, now: u64) -> RotationTime {
    // An unreadable journal must not prevent the rotation of a key that may be stolen.
    let last_entry = last_time(&data.join(JOURNAL), node).unwrap_or_default();
    RotationTime { now, last_entry }
}

//! The keys of a data directory: its first, and those that replace them. `cmtp-spec/spec/25-node-keys.md`.
//!
//! A list of keys says from when on they count, so that both look at the journal, and at the log where keys may be in other hands.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cmtp_codec::{Digest, KeyList, Mark, PublicKey, Verified};

use crate::clock;
use crate::config::{JOURNAL, LOG};
use crate::node_keys::{self, Moment, NodeKeys, NodeKeysError, RootKey, RotateError, Rotation};
use crate::storage::journal::last_time;
use crate::storage::log::{LogError, newest_checkpoint};

impl NodeKeys {
    /// Reads the keys of the data directory `data`, and makes them where there are none. The root key need not be there.
    ///
    /// # Errors
    /// [`NodeKeysError`] names the file.
    pub fn load_or_create(data: &Path) -> Result<Self, NodeKeysError> {
        Self::load_or_create_at(data, |node| moment(data, node, clock::now()))
    }
}

/// Makes new online keys for the node of the data directory `data`, and has its root key sign the next list; `now` is in
/// microseconds since 1970. A node that runs takes them over.
///
/// Where the keys may be in other hands the list marks how far the node's log had come, which no old key can change. For that
/// it waits for the next checkpoint, for a second at most.
///
/// # Errors
/// [`RotateError`]; nothing was changed.
pub fn rotate(
    data: &Path,
    root: &RootKey,
    rotation: &Rotation,
    now: u64,
) -> Result<Verified<KeyList>, RotateError> {
    let begun = Instant::now();
    let log = if rotation.at_once && NodeKeys::is_in(data) {
        newest_mark(&data.join(LOG), &NodeKeys::load(data)?)
            .map_err(|error| RotateError::Marked(error.into()))?
    } else {
        EMPTY_MARK
    };
    // The log was waited for, and a node has all of its time to take the list over.
    let now = now.saturating_add(begun.elapsed().as_micros().try_into().unwrap_or(u64::MAX));
    node_keys::rotate(data, root, rotation, log, moment(data, &root.public(), now))
}

fn moment(data: &Path, node: &PublicKey, now: u64) -> Moment {
    // What can't be read is no reason to keep a key that may be stolen.
    let last_entry = last_time(&data.join(JOURNAL), node).unwrap_or_default();
    Moment { now, last_entry }
}

/// The log under its next checkpoint, or its last where none comes: what was answered until now is in it.
fn newest_mark(root: &Path, keys: &NodeKeys) -> Result<Mark, LogError> {
    let look = || Ok::<_, LogError>(newest_checkpoint(root, keys)?.map(|(_, tree)| tree));
    let (begun, before) = (Instant::now(), look()?);
    let mut newest = before.clone();
    while newest == before && begun.elapsed() < CHECKPOINT_WAIT {
        sleep(POLL_INTERVAL);
        newest = look()?;
    }
    Ok(newest.map_or(EMPTY_MARK, |tree| Mark { size: tree.size, root: tree.root }))
}

/// Of a log without a checkpoint.
const EMPTY_MARK: Mark = Mark { size: 0, root: Digest(EMPTY) };
/// SHA-256 of no byte: the tree hash of no leaf.
const EMPTY: [u8; 32] = tlog_tiles::tlog::EMPTY_HASH.0;
/// The usual time between two checkpoints, and a little.
const CHECKPOINT_WAIT: Duration = Duration::from_millis(1_100);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

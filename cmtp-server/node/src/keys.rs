//! Rotation of the keys in a data directory: `cmtp-spec/spec/25-node-keys.md`.
//!
//! A key list states when its keys become valid, so a rotation reads the journal. Rotation
//! after a compromise also reads the log.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cmtp_client_audit::{Journal, Next, RecordKeys};
use cmtp_codec::{Digest, KeyList, Mark, Verified};
use cmtp_server_core::config::{JOURNAL, LOG};
use cmtp_server_store::clock::{Micros, micros};
use cmtp_server_store::journal::is_in_use;
use cmtp_server_store::keys::moment;
use cmtp_server_store::log::{LogError, newest_checkpoint};
use cmtp_server_store::node_keys::{self, NodeKeys, RootKey, RotateError, Rotation, Succession};
use cmtp_spec::EntryType;

use crate::backup::is_copy;

/// Creates new online keys in the data directory `data`, and signs the next key list with `root`.
///
/// `now` is in microseconds since 1970. A running node picks up the new keys.
///
/// If the old keys may be compromised, the list records the log's current size and root, which
/// those keys then cannot change. This waits up to about a second for the next checkpoint.
///
/// # Errors
/// Returns [`RotateError`], and changes nothing.
pub fn rotate(
    data: &Path,
    root: &RootKey,
    rotation: &Rotation,
    now: u64,
) -> Result<Verified<KeyList>, RotateError> {
    let (log, now) = if rotation.at_once && NodeKeys::is_in(data) {
        let started = Instant::now();
        let log = newest_mark(&data.join(LOG), &NodeKeys::load(data)?)
            .map_err(|error| RotateError::Marked(error.into()))?;
        // Add the time spent waiting, so that the node gets its full time to switch keys.
        (log, now.saturating_add(micros(started.elapsed())))
    } else {
        (EMPTY_MARK, now)
    };
    let moment = moment(data, &root.public(), now);
    // [NKY-18] A restore may have lost lists, whose numbers must not be used again.
    let number_min = if was_restored(data) { Micros(now).seconds() } else { 0 };
    node_keys::rotate(data, &Succession { root, rotation, log, moment, number_min })
}

/// Waits until the node that runs on `data` has switched to `list`, which was made after `since`.
///
/// Returns false if no node runs there, or if it has not switched within a few seconds. This reads the journal, because
/// the old keys would seal the response to a query.
pub fn wait_for_switch(data: &Path, list: &Verified<KeyList>, since: u64) -> bool {
    let folder = data.join(JOURNAL);
    let seal = Digest::of(&list.to_bytes());
    let started = Instant::now();
    while started.elapsed() < SWITCH_WAIT && is_in_use(&folder).is_ok_and(|it| it) {
        if has_key_list(&folder, seal, since) {
            return true;
        }
        sleep(POLL_INTERVAL);
    }
    false
}

/// Returns whether the journal has a readable entry for the key list with this `seal`, from about `since` on.
fn has_key_list(folder: &Path, seal: Digest, since: u64) -> bool {
    let Ok(journal) = Journal::open(folder, RecordKeys::Beside) else { return false };
    let mut journal = journal.past_damage();
    journal.skip_until(since);
    loop {
        match journal.read() {
            Ok(Next::Commit(commit)) => {
                let mut entries = commit.pieces.iter().map(|piece| &piece.entry);
                if entries.any(|it| it.entry_type == EntryType::KEYS && it.seal == seal) {
                    return true;
                }
            }
            Ok(Next::End | Next::Broken { .. }) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

/// Returns whether the data directory is a backup, or has ever started a later log.
fn was_restored(data: &Path) -> bool {
    let newest = || newest_checkpoint(&data.join(LOG), &NodeKeys::load(data).ok()?).ok()?;
    is_copy(data) || newest().is_some_and(|(number, _)| number > 0)
}

/// Returns the log's next checkpoint, or its last if none appears within [`CHECKPOINT_WAIT`]. On a
/// busy node, it can miss the newest responses.
fn newest_mark(root: &Path, keys: &NodeKeys) -> Result<Mark, LogError> {
    let read_checkpoint =
        || Ok::<_, LogError>(newest_checkpoint(root, keys)?.map(|(_, tree)| tree));
    let (started, before) = (Instant::now(), read_checkpoint()?);
    let mut newest = before.clone();
    while newest == before && started.elapsed() < CHECKPOINT_WAIT {
        sleep(POLL_INTERVAL);
        newest = read_checkpoint()?;
    }
    Ok(newest.map_or(EMPTY_MARK, |tree| Mark { size: tree.size, root: tree.root }))
}

/// The mark of a log without a checkpoint.
pub const EMPTY_MARK: Mark = Mark { size: 0, root: Digest(EMPTY) };
/// SHA-256 of the empty string, which is the hash of an empty tree.
const EMPTY: [u8; 32] = tlog_tiles::tlog::EMPTY_HASH.0;
/// Slightly more than the default checkpoint interval.
pub const CHECKPOINT_WAIT: Duration = Duration::from_millis(1_100);
/// A node looks for new keys twice a second, and then needs one commit.
const SWITCH_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

//! Key rotation: replaces online keys and signs the next key list. See
//! `cmtp-spec/spec/25-node-keys.md`.

use std::path::Path;

use cmtp_base::files::Existing;
use cmtp_codec::{KeyList, ListedKey, Mark, SignatureError, SigningKey, Verified};
use cmtp_spec::{KeyUse, limits};

use crate::node_keys::error::{NodeKeysError, RotateError};
use crate::node_keys::online::{OnlineKeys, RotationTime, lock};
use crate::node_keys::root::RootKey;
use crate::node_keys::{NodeKeys, random};

/// Options for a key rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// The uses whose keys are replaced.
    pub uses: Vec<KeyUse>,
    /// Whether the old keys may be compromised, and must therefore expire as soon as possible.
    pub at_once: bool,
}

/// Creates new online keys in the data directory `data`, and signs the next key list with the root
/// key.
pub fn rotate(data: &Path, succession: &Succession<'_>) -> Result<Verified<KeyList>, RotateError> {
    let _lock = lock(data)?;
    let online = OnlineKeys::load(data)?.ok_or(RotateError::NoKeys)?;
    // [CLU-18] Clients must not see a list that the cluster has not committed.
    if online.is_member {
        return Err(RotateError::Member);
    }
    let online = next(online, succession)?;
    online.save(data, Existing::Replace)?;
    Ok(online.list.verify().map_err(NodeKeysError::from)?)
}

/// The inputs from which the next key list is made.
pub struct Succession<'a> {
    pub root: &'a RootKey,
    pub rotation: &'a Rotation,
    /// The tree of the log's last checkpoint. Without `at_once`, a tree that is not empty gets a
    /// mark for the keys that are already marked.
    pub log: Mark,
    pub moment: RotationTime,
    /// A lower bound on the new list's number.
    pub number_min: u64,
}

impl Succession<'_> {
    /// Returns the keys that follow `keys`, without storing them.
    pub fn next_keys(&self, keys: &NodeKeys) -> Result<NodeKeys, RotateError> {
        let keys = NodeKeys::new(next(keys.online()?, self)?)?;
        Ok(keys.ok_or(NodeKeysError::Crypto(SignatureError::Mismatch))?)
    }
}

pub(super) fn next(
    mut online: OnlineKeys,
    succession: &Succession<'_>,
) -> Result<OnlineKeys, RotateError> {
    let Succession { root, rotation, log, moment, number_min } = *succession;
    // [NKY-11] A key of use `log` MUST NOT be replaced.
    if rotation.uses.contains(&KeyUse::LOG) {
        return Err(RotateError::Log);
    }
    if online.list.root != root.public() {
        let (node, shown) = (online.list.root, root.public());
        return Err(RotateError::OtherRoot { node, shown });
    }
    let mut keys = retire(&online.list.keys, rotation, moment);
    if rotation.at_once {
        online.replace_secret(moment.expiry(KeyUse::LAYER, PICKUP_DELAY))?;
    }
    // [NKY-12] A holder of the old key can put any time in a seal, but cannot add to this tree.
    let marked_until = match rotation.at_once {
        true => rotation
            .uses
            .contains(&KeyUse::LAYER)
            .then(|| moment.expiry(KeyUse::LAYER, PICKUP_DELAY)),
        false => {
            let marks = keys.iter().filter(|it| it.key_use == KeyUse::MARK && log.size > 0);
            marks.map(|mark| mark.not_after).max()
        }
    };
    if let Some(not_after) = marked_until {
        add_mark(
            &mut keys,
            KeyList::mark(log, not_after),
            rotation.at_once.then_some(moment.last_entry),
        );
    }
    for &key_use in &rotation.uses {
        let seed = online.seeds.of(key_use).ok_or(RotateError::Use { key_use })?;
        *seed = random()?;
        let key = SigningKey::from_seed(seed).map_err(NodeKeysError::from)?.public();
        keys.push(moment.listed(key_use, key));
    }
    // [NKY-4] A list that would have more than `keys-max` keys MUST NOT be made.
    if keys.len() as u64 > limits::KEYS_MAX {
        return Err(RotateError::Full { keys: keys.len() });
    }
    // [NKY-2] The number of a new list MUST be higher than that of every list before.
    online.list = KeyList::sign(root.key(), number_min.max(online.list.number + 1), keys);
    Ok(online)
}

/// Adds `mark`. If the log has not grown since the last rotation, `keys` has a mark for the same tree, and a
/// list cannot have duplicate rows. `last_entry` is the time of the journal's last entry, if the keys are stolen.
fn add_mark(keys: &mut Vec<ListedKey>, mut mark: ListedKey, last_entry: Option<u64>) {
    let row = |it: &ListedKey| (it.key_use, it.key, it.not_before);
    let earlier =
        keys.iter().position(|it| row(it) == row(&mark)).map(|at| keys.remove(at).not_after);
    let is_layer = |it: &ListedKey| it.key_use == KeyUse::LAYER;
    // [NKY-12] A later time would let a verifier accept what a thief has stamped in between (TSP-7).
    if let Some(earlier) =
        earlier.filter(|time| last_entry.is_some_and(|last| last < *time) && *time < mark.not_after)
        && keys.iter().filter(|it| is_layer(it)).all(|it| it.not_before < earlier)
    {
        mark.not_after = earlier;
        keys.iter_mut()
            .filter(|it| is_layer(it))
            .for_each(|it| it.not_after = it.not_after.min(earlier));
    }
    keys.push(mark);
}

/// Returns the listed keys that remain after `rotation`, with their expiry times updated.
fn retire(keys: &[ListedKey], rotation: &Rotation, moment: RotationTime) -> Vec<ListedKey> {
    let retired = |listed: &ListedKey| {
        let key_use = listed.key_use;
        let verifies_old_data = !matches!(key_use, KeyUse::TLS | KeyUse::TOKEN);
        if !rotation.uses.contains(&key_use) {
            // [NKY-2] An expired key of use `tls` or `token` is not needed to verify old data.
            return (verifies_old_data || !moment.has_passed(listed.not_after)).then_some(*listed);
        }
        let not_after = match (rotation.at_once, verifies_old_data) {
            // [NKY-3] Current and former keys of use `tls` and `token` are removed from the list.
            (true, false) => return None,
            (true, true) => moment.expiry(key_use, PICKUP_DELAY),
            (false, _) => moment.normal_expiry(key_use),
        };
        // [NKY-2] An expiry that a list has stated is never extended.
        let listed = ListedKey { not_after: listed.not_after.min(not_after), ..*listed };
        (verifies_old_data || !moment.has_passed(listed.not_after)).then_some(listed)
    };
    keys.iter().filter_map(retired).collect()
}

/// Seconds within which a running node picks up a new list.
const PICKUP_DELAY: u64 = 2;

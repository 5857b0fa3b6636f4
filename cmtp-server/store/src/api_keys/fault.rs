//! The entries of a list of API keys that `cmtpd api-key add` would not have written.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;

use crate::api_keys::{ApiKey, ApiKeyError, check_names};

/// An invalid entry in a list of API keys. It admits nobody, and the other entries stay in force.
#[derive(Debug, thiserror::Error)]
#[error(
    "entry {number} ({user}) admits nobody: {cause}; correct the entry, or remove it with \
     `cmtpd api-key remove`"
)]
pub struct ApiKeyFault {
    /// The position in the list, from 1.
    number: usize,
    user: String,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Names(ApiKeyError),
    #[error(
        "invalid sha256 {0:?}: use 64 lower-case hexadecimal digits, and for an expiry also @ and the seconds since 1970"
    )]
    Hash(String),
    #[error(
        "entry {number} ({user}) has the same sha256, but another name, other groups or another expiry"
    )]
    Ambiguous { number: usize, user: String },
}

impl ApiKeyFault {
    /// Returns the faults of `keys`, by the index of the entry.
    pub fn find(keys: &[ApiKey]) -> BTreeMap<usize, Self> {
        let rivals = rivals(keys);
        let mut faults = BTreeMap::new();
        for (index, key) in keys.iter().enumerate() {
            let cause = if let Err(error) = check_names(&key.name, &key.groups) {
                Cause::Names(error)
            } else if !is_hash(&key.sha256) {
                Cause::Hash(key.sha256.clone())
            } else if let Some(&rival) = rivals.get(&index) {
                Cause::Ambiguous { number: rival + 1, user: keys[rival].user().id }
            } else {
                continue;
            };
            faults.insert(index, Self { number: index + 1, user: key.user().id, cause });
        }
        faults
    }
}

impl ApiKey {
    /// Returns the valid keys among `keys`, and logs the invalid ones. `place` names the list.
    pub fn valid(keys: Vec<Self>, place: impl Display) -> Vec<Self> {
        let faults = ApiKeyFault::find(&keys);
        for fault in faults.values().take(LOGGED_MAX) {
            tracing::error!("{place}: {fault}");
        }
        if faults.len() > LOGGED_MAX {
            tracing::error!("{place}: more entries admit nobody; see `cmtpd api-key list`");
        }
        let is_valid =
            |(index, key): &(usize, Self)| !faults.contains_key(index) && !key.is_removed_name();
        keys.into_iter().enumerate().filter(is_valid).map(|(_, key)| key).collect()
    }
}

/// Maps the index of an entry to that of another, which has the same hash and a different identity.
fn rivals(keys: &[ApiKey]) -> HashMap<usize, usize> {
    let mut firsts: HashMap<&str, usize> = HashMap::new();
    let mut rivals = HashMap::new();
    let mut copies = Vec::new();
    for (index, key) in keys.iter().enumerate() {
        let first = *firsts.entry(key.secret_hash()).or_insert(index);
        let other = &keys[first];
        if key.name != other.name || key.groups != other.groups || key.sha256 != other.sha256 {
            rivals.insert(index, first);
            rivals.entry(first).or_insert(index);
        } else if index != first {
            copies.push((index, first));
        }
    }
    for (copy, first) in copies {
        if let Some(&rival) = rivals.get(&first) {
            rivals.insert(copy, rival);
        }
    }
    rivals
}

/// [DOR-41] A key whose expiry can't be read must not work forever.
fn is_hash(text: &str) -> bool {
    let (hash, expires) = text.split_once('@').unwrap_or((text, "0"));
    hash.len() == 64
        && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
        && expires.parse::<u64>().is_ok_and(|seconds| seconds.to_string() == expires)
}

/// Maximum entries that are logged for one list. A script may have written thousands.
const LOGGED_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn key(name: &str, group: &str, digit: &str) -> ApiKey {
        ApiKey {
            name: name.to_owned(),
            groups: BTreeSet::from([group.to_owned()]),
            created: 0,
            since: None,
            changed: None,
            name_entry: None,
            sha256: digit.repeat(64),
        }
    }

    fn with_suffix(mut key: ApiKey, suffix: &str) -> ApiKey {
        key.sha256.push_str(suffix);
        key
    }

    #[test]
    fn a_stored_checksum_is_ignored() {
        let sha256 = "a".repeat(64);
        let entry = serde_json::json!({ "name": "ada", "groups": ["shop"], "created": 0, "sha256": sha256, "checksum": 1 });
        assert_eq!(serde_json::from_value(entry).ok(), Some(key("ada", "shop", "a")));
    }

    #[test]
    fn an_expiry_has_one_spelling() {
        // [DOR-41]
        for suffix in
            ["@", "@ 1", "@+1", "@-1", "@01", "@1.5", "@1@2", "@90d", "@99999999999999999999"]
        {
            let keys = [with_suffix(key("ada", "shop", "a"), suffix)];
            assert_eq!(ApiKeyFault::find(&keys).len(), 1, "{suffix}");
        }
        for (suffix, expires) in [("", None), ("@0", Some(0)), ("@1900000000", Some(1_900_000_000))]
        {
            let keys = [with_suffix(key("ada", "shop", "a"), suffix)];
            assert!(ApiKeyFault::find(&keys).is_empty(), "{suffix}");
            assert_eq!(keys[0].expires(), expires);
            assert_eq!(keys[0].secret_hash(), "a".repeat(64));
        }
    }

    #[test]
    fn a_hash_with_two_identities_admits_neither() {
        let ada = key("ada", "shop", "a");
        for (others, faulty) in [
            (vec![ada.clone()], vec![]),
            (vec![key("ada", "shop", "b"), key("bob", "shop", "c")], vec![]),
            (vec![key("bob", "shop", "a"), key("eve", "shop", "b")], vec![0, 1]),
            (vec![key("ada", "admins", "a")], vec![0, 1]),
            (vec![with_suffix(ada.clone(), "@1")], vec![0, 1]),
            (vec![key("a b", "shop", "a")], vec![0, 1]),
            (vec![ada.clone(), key("bob", "shop", "a")], vec![0, 1, 2]),
        ] {
            let keys = [vec![ada.clone()], others].concat();
            let found: Vec<usize> = ApiKeyFault::find(&keys).into_keys().collect();
            assert_eq!(found, faulty, "{keys:?}");
        }
    }
}

//! [LOG-30] The API keys that a node had at some time, by which a restore knows the removed ones, and the
//! groups of the others.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_server_store::api_keys::{ApiKey, ApiKeyFault, ApiKeyFile};
use serde::{Deserialize, Serialize};

/// The keys of one API at some time, without their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysAt {
    api: String,
    sha256: BTreeSet<String>,
    /// Earlier releases did not store them.
    #[serde(default)]
    groups: Vec<SharedGroups>,
    /// Seconds since 1970. Keys that were created later are missing for another reason.
    time: u64,
}

/// The keys that got the same groups at the same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SharedGroups {
    names: BTreeSet<String>,
    /// Microseconds since 1970, or 0 for a key's first groups.
    changed: u64,
    /// Positions among the hashes. Repeating those would halve the number of keys that fit into the object.
    keys: Vec<usize>,
}

/// The newest groups that several records have for each key, by its API and its hash.
#[derive(Debug, Default)]
pub struct NewestGroups(HashMap<(String, String), DatedGroups>);

/// The groups of one key according to one record.
#[derive(Debug)]
pub struct DatedGroups {
    pub names: BTreeSet<String>,
    /// The time of the command that set them, as in `SharedGroups`.
    pub changed: u64,
    /// The time of the record. It decides only after an edit by hand, because a copy of a file may have any time.
    recorded: u64,
}

impl KeysAt {
    pub fn new(api: String, keys: Vec<ApiKey>, time: u64) -> Self {
        let faults = ApiKeyFault::find(&keys);
        let sha256 = BTreeSet::from_iter(keys.iter().map(|key| key.sha256.clone()));
        let positions: HashMap<&String, usize> = sha256.iter().zip(0..).collect();
        let mut shared: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        // An invalid entry admits nobody, so its groups must not replace those of a valid one.
        for (_, key) in keys.into_iter().enumerate().filter(|(at, _)| !faults.contains_key(at)) {
            let position = positions.get(&key.sha256).copied();
            shared.entry((key.groups, key.changed.unwrap_or(0))).or_default().extend(position);
        }
        let groups = shared.into_iter().map(|((names, changed), keys)| SharedGroups {
            names,
            changed,
            keys,
        });
        Self { api, sha256, groups: groups.collect(), time }
    }

    /// Reads the files in the data directory `data`. Omits each API whose file is missing or damaged.
    pub fn in_node(data: &Path) -> Vec<Self> {
        Self::with_entries(data).into_iter().map(|(keys, _)| keys).collect()
    }

    /// Like [`Self::in_node`], with the content of each file.
    pub(super) fn with_entries(data: &Path) -> Vec<(Self, Vec<ApiKey>)> {
        let read = |api| {
            let file = ApiKeyFile::in_node(data, &api);
            let modified = fs::metadata(file.path()).and_then(|it| it.modified()).ok()?;
            // A file's time comes from a coarser clock.
            let time = modified.duration_since(UNIX_EPOCH).ok()?.as_secs() + 1;
            let entries = file.entries().ok()?;
            Some((Self::new(api.to_string(), entries.clone(), time), entries))
        };
        ApiKeyFile::apis_in_node(data).into_iter().filter_map(read).collect()
    }

    /// Reads those that the node has archived without a signature. Blocks.
    pub fn in_archive(archive: &NodeArchive) -> Result<Option<Vec<Self>>, ArchiveError> {
        Ok(archive.keys.get(OBJECT)?.and_then(|it| serde_json::from_slice(&it.bytes).ok()))
    }

    /// Brings the archive up to date with `data`. `archived` caches the archive's content. Blocks.
    ///
    /// An API whose file is missing or damaged keeps its record, which is then the only one of its removals.
    pub(super) fn upload(
        data: &Path,
        archive: &NodeArchive,
        archived: &mut Option<Vec<Self>>,
    ) -> Result<(), ArchiveError> {
        if archived.is_none() {
            *archived = match Self::in_archive(archive) {
                Err(error) if error.is_unreadable() => None,
                read => read?,
            };
        }
        let mut all = Self::in_node(data);
        for old in archived.iter().flatten() {
            if !all.iter().any(|it| it.is_of(&old.api)) {
                all.push(old.clone());
            }
        }
        if archived.as_ref() != Some(&all) {
            archive.keys.put(OBJECT, serde_json::to_vec(&all).unwrap_or_default())?;
            *archived = Some(all);
        }
        Ok(())
    }

    pub fn api(&self) -> &str {
        &self.api
    }

    pub const fn time(&self) -> u64 {
        self.time
    }

    pub fn hashes(&self) -> impl Iterator<Item = &String> {
        self.sha256.iter()
    }

    pub fn is_of(&self, api: &str) -> bool {
        self.api == api
    }

    /// [ARC-11] Uploads `all` again if the archive has lost them. Blocks.
    pub(super) fn repair(all: &[Self], archive: &NodeArchive) -> Result<(), ArchiveError> {
        if archive.keys.get_signed(OBJECT)?.is_none() {
            archive.keys.put(OBJECT, serde_json::to_vec(all).unwrap_or_default())?;
        }
        Ok(())
    }

    /// Returns whether this shows that `key` of `api` was removed.
    pub fn lacks(&self, api: &str, key: &ApiKey) -> bool {
        self.is_of(api)
            && !key.is_removed_name()
            && key.created <= self.time
            && !self.sha256.contains(&key.sha256)
    }
}

impl NewestGroups {
    /// Adds the groups in `record`. They replace others of the same age.
    pub fn add(&mut self, record: &KeysAt) {
        let hashes = Vec::from_iter(&record.sha256);
        for SharedGroups { names, changed, keys } in &record.groups {
            for &hash in keys.iter().filter_map(|at| hashes.get(*at)) {
                let groups =
                    DatedGroups { names: names.clone(), changed: *changed, recorded: record.time };
                let key = (record.api.clone(), hash.clone());
                if self.0.get(&key).is_none_or(|known| !known.is_newer_than(&groups)) {
                    self.0.insert(key, groups);
                }
            }
        }
    }

    pub fn of(&self, api: &str, key: &ApiKey) -> Option<&DatedGroups> {
        self.0.get(&(api.to_owned(), key.sha256.clone()))
    }

    /// Returns whether this has newer groups for `key` than `other`, and they differ.
    pub fn contradicts(&self, other: &Self, api: &str, key: &ApiKey) -> bool {
        let both = self.of(api, key).zip(other.of(api, key));
        both.is_some_and(|(own, other)| own.is_newer_than(other) && own.names != other.names)
    }
}

impl<'a> FromIterator<&'a KeysAt> for NewestGroups {
    fn from_iter<I: IntoIterator<Item = &'a KeysAt>>(records: I) -> Self {
        let mut newest = Self::default();
        for record in records {
            newest.add(record);
        }
        newest
    }
}

impl DatedGroups {
    fn is_newer_than(&self, other: &Self) -> bool {
        (self.changed, self.recorded) > (other.changed, other.recorded)
    }
}

const OBJECT: &str = "api-keys";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::json;

    use super::*;

    fn key(digit: &str, group: &str, changed: u64) -> ApiKey {
        let sha256 = digit.repeat(64);
        let key = json!({ "name": digit, "groups": [group], "created": 1, "sha256": sha256, "changed": changed });
        serde_json::from_value(key).unwrap()
    }

    /// Returns a record with the key `b` between two others, as it comes back from the archive.
    fn record(group: &str, changed: u64, time: u64) -> KeysAt {
        let keys = vec![key("c", "other", 0), key("b", group, changed), key("a", "other", 0)];
        let stored = serde_json::to_vec(&KeysAt::new("shop".to_owned(), keys, time)).unwrap();
        serde_json::from_slice(&stored).unwrap()
    }

    #[test]
    fn the_last_command_decides_and_then_the_newest_record() {
        // [LOG-30]
        let earlier_release = json!({ "api": "shop", "sha256": ["b".repeat(64)], "time": 99 });
        for (later, expected) in [
            (record("gold", 6, 1), "gold"),
            (record("gold", 4, 99), "free"),
            (record("gold", 5, 10), "gold"),
            (record("gold", 5, 9), "free"),
            (record("in valid", 6, 99), "free"),
            (KeysAt::new("bank".to_owned(), vec![key("b", "gold", 6)], 99), "free"),
            (serde_json::from_value(earlier_release).unwrap(), "free"),
        ] {
            let newest = NewestGroups::from_iter([&record("free", 5, 10), &later]);
            let groups = newest.of("shop", &key("b", "any", 0)).unwrap();
            assert_eq!(groups.names, BTreeSet::from([expected.to_owned()]), "{later:?}");
        }
    }
}

//! The keys that a watch has reported as present, and when each has to be checked at the node.

use std::collections::{BTreeSet, HashMap, HashSet};

/// Times are microseconds since 1970.
#[derive(Debug, Default)]
pub(super) struct LiveKeys {
    keys: HashMap<String, LiveKey>,
    checks: BTreeSet<(u64, String)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LiveKey {
    pub(super) version: u64,
    pub(super) expires: Option<u64>,
    check_at: Option<u64>,
}

impl LiveKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn get(&self, key: &str) -> Option<LiveKey> {
        self.keys.get(key).copied()
    }

    /// Records a value and schedules a check for its expiry.
    pub(super) fn put(&mut self, key: &str, version: u64, expires: Option<u64>) {
        self.remove(key);
        self.keys.insert(key.to_owned(), LiveKey { version, expires, check_at: None });
        self.check_at(key, expires);
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.check_at(key, None);
        self.keys.remove(key);
    }

    /// Replaces the time of a key's next check.
    pub(super) fn check_at(&mut self, key: &str, time: Option<u64>) {
        let Some(live) = self.keys.get_mut(key) else { return };
        if let Some(old) = std::mem::replace(&mut live.check_at, time) {
            self.checks.remove(&(old, key.to_owned()));
        }
        self.checks.extend(time.map(|time| (time, key.to_owned())));
    }

    /// Makes a check due for every key that is not in `listed`.
    pub(super) fn check_missing(&mut self, listed: &HashSet<String>) {
        let missing: Vec<_> =
            self.keys.keys().filter(|it| !listed.contains(*it)).cloned().collect();
        missing.iter().for_each(|key| self.check_at(key, Some(0)));
    }

    pub(super) fn next_check(&self) -> Option<u64> {
        self.checks.first().map(|(time, _)| *time)
    }

    pub(super) fn due(&self, now: u64) -> impl Iterator<Item = &String> {
        self.checks.iter().take_while(move |(time, _)| *time <= now).map(|(_, key)| key)
    }
}

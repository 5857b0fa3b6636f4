//! [DOR-43] The journal's record of the changes of one API's keys, and its rows in the index.
//!
//! The file of the keys decides who is admitted. Nothing waits for an entry, or depends on one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use cmtp_base::entropy;
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::{ApiKeyChange, NotedApiKey, Record};
use cmtp_codec::session::Random;
use cmtp_server_store::api_keys::ApiKey;
use cmtp_server_store::index::Row;
use cmtp_server_store::journal::{Draft, Journal, JournalError, Recorded};
use cmtp_server_store::ledger::Ledger;
use cmtp_server_store::writes::Writes;
use cmtp_spec::EntryType;
use futures::future::{BoxFuture, FutureExt};

/// The writer of one API's `api-keys` entries.
pub struct KeyHistory {
    api: String,
    journal: Arc<Journal>,
    /// It has the index.
    writes: Arc<Writes>,
    /// The keys of the last update. Without a `failure`, the index has them once `pending` is durable.
    keys: Option<Keys>,
    pending: Vec<BoxFuture<'static, Result<Recorded, JournalError>>>,
    /// The reason that the journal lacks a change.
    failure: Option<String>,
    is_retrying: bool,
}

/// Keys by their hash.
type Keys = BTreeMap<String, NotedApiKey>;

impl KeyHistory {
    pub fn new(ledger: &Ledger, api: &ApiName) -> Self {
        Self {
            api: api.to_string(),
            journal: Arc::clone(&ledger.journal),
            writes: Arc::clone(&ledger.writes),
            keys: None,
            pending: Vec::new(),
            failure: None,
            is_retrying: false,
        }
    }

    /// Submits the differences of `keys` from the earlier entries, and does not wait for them.
    pub fn update(&mut self, keys: &[ApiKey]) {
        let noted = |key: &ApiKey| {
            NotedApiKey::new(key.secret_hash().to_owned(), key.user().groups, key.expires())
        };
        let new: Keys = keys.iter().map(|key| (key.secret_hash().to_owned(), noted(key))).collect();
        let is_first = self.keys.is_none();
        let old = match self.keys.take() {
            Some(old) => Ok(old),
            None => self.read_index(),
        };
        if is_first && let Ok(old) = &old {
            let is_new = |key: &&ApiKey| old.get(key.secret_hash()) != new.get(key.secret_hash());
            ApiKey::log_changes(keys.iter().filter(is_new));
        }
        if let Err(error) = old.and_then(|old| self.submit(&old, &new)) {
            self.fail(error);
        }
        self.keys = Some(new);
    }

    /// Collects the results of the submitted entries, and makes up for those that have failed.
    pub fn retry(&mut self) {
        for mut entry in std::mem::take(&mut self.pending) {
            match (&mut entry).now_or_never() {
                None => self.pending.push(entry),
                Some(Ok(_durable)) => {}
                Some(Err(error)) => self.fail(error),
            }
        }
        if !self.pending.is_empty() {
            return;
        }
        if std::mem::take(&mut self.is_retrying) {
            self.failure = None;
        }
        // Repeating a failed entry could undo a later one, so the keys are compared with the index again.
        if self.failure.is_some()
            && let Some(keys) = self.keys.take()
        {
            self.is_retrying = true;
            if let Err(error) = self.read_index().and_then(|old| self.submit(&old, &keys)) {
                self.fail(error);
            }
            self.keys = Some(keys);
        }
    }

    /// Returns the reason that the journal lacks a change, until it has it.
    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    fn fail(&mut self, cause: impl fmt::Display) {
        self.failure = Some(cause.to_string());
        self.is_retrying = false;
    }

    /// Returns the keys that the durable entries add up to.
    fn read_index(&self) -> io::Result<Keys> {
        let start = row_key(&self.api, "");
        // This character follows all hexadecimal digits.
        let end = row_key(&self.api, "g");
        let mut keys = Keys::new();
        for (_, stored) in self.writes.index().range(&start[..]..&end[..], usize::MAX)? {
            let key: NotedApiKey = serde_json::from_slice(&stored.value)?;
            keys.insert(key.sha256.clone(), key);
        }
        Ok(keys)
    }

    /// [JRN-20] The entries are notes, which may use the reserved disk space.
    fn submit(&mut self, old: &Keys, new: &Keys) -> io::Result<()> {
        let removed = old.keys().filter(|hash| !new.contains_key(*hash));
        let changed = new.keys().filter(|hash| old.get(*hash) != new.get(*hash));
        for hashes in Vec::from_iter(removed.chain(changed)).chunks(KEYS_PER_ENTRY) {
            let mut salt = [0; 32];
            entropy::fill(&mut salt).map_err(io::Error::other)?;
            let mut change = ApiKeyChange::new(Random(salt), self.api.clone());
            for &hash in hashes {
                match new.get(hash) {
                    Some(key) => change.keys.push(key.clone()),
                    None => change.removed.push(hash.clone()),
                }
            }
            let note = Draft::note(EntryType::API_KEYS, &change.to_bytes());
            let note = note.map_err(|_unspecified| io::Error::other("can't encrypt the entry"))?;
            self.pending.push(self.journal.record(note).boxed());
        }
        Ok(())
    }
}

impl fmt::Debug for KeyHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyHistory").finish_non_exhaustive()
    }
}

/// Returns the index changes for an entry: one row for each key that the node has.
pub(crate) fn rows(piece: &Record) -> Vec<Row> {
    let Some(change) = ApiKeyChange::read(piece) else { return Vec::new() };
    let row = |hash: &str, value: Option<Vec<u8>>| Row { key: row_key(&change.api, hash), value };
    let keys = change.keys.iter().map(|key| row(&key.sha256, serde_json::to_vec(key).ok()));
    keys.chain(change.removed.iter().map(|hash| row(hash, None))).collect()
}

fn row_key(api: &str, hash: &str) -> Vec<u8> {
    [&[API_KEYS][..], api.as_bytes(), &[0], hash.as_bytes()].concat()
}

/// Key prefix of these rows in the index.
const API_KEYS: u8 = b'A';
/// About 30 kB with one group for each key.
const KEYS_PER_ENTRY: usize = 256;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::BTreeSet;

    use cmtp_server_core::config::Config;

    use super::*;
    use crate::Node;

    fn keys(count: usize) -> Vec<ApiKey> {
        let mut keys = Vec::new();
        for number in 0..count {
            ApiKey::add(&mut keys, &format!("user-{number}"), BTreeSet::new()).unwrap();
        }
        keys
    }

    fn history(node: &Node, api: &str) -> KeyHistory {
        KeyHistory::new(&node.pipeline().ledger, &api.parse().unwrap())
    }

    /// Waits for the submitted entries, and returns their number.
    async fn settle(history: &mut KeyHistory) -> usize {
        futures::future::try_join_all(std::mem::take(&mut history.pending)).await.unwrap().len()
    }

    #[tokio::test]
    async fn only_differences_are_journalled_and_each_api_has_its_own() {
        // [DOR-43]
        let dir = tempfile::tempdir().unwrap();
        let node = Node::open(&Config::new(dir.path())).await.unwrap();
        let keys = keys(KEYS_PER_ENTRY + 1);
        for (api, keys, entries) in [
            ("shop", &keys[..], 2),
            ("shop", &keys[..], 0),
            ("sho", &keys[..0], 0),
            ("shop2", &keys[..1], 1),
            ("shop", &keys[1..], 1),
            ("shop2", &keys[..1], 0),
        ] {
            let mut history = history(&node, api);
            history.update(keys);
            assert_eq!(settle(&mut history).await, entries, "{api}");
            assert_eq!(Some(history.read_index().unwrap()), history.keys, "{api}");
        }
    }

    #[tokio::test]
    async fn a_failed_entry_is_made_up_for_without_undoing_a_later_one() {
        // [DOR-43]
        let dir = tempfile::tempdir().unwrap();
        let node = Node::open(&Config::new(dir.path())).await.unwrap();
        let keys = keys(3);
        let mut history = history(&node, "shop");
        // The entry for the first two keys never reaches the journal.
        let mut other = self::history(&node, "other");
        other.update(&keys[..2]);
        history.keys = other.keys;
        history.update(&keys[1..]);
        settle(&mut history).await;
        history.pending.push(async { Err(JournalError::Full) }.boxed());

        history.retry();
        assert!(history.failure().unwrap().contains("disk is full"));
        assert_eq!(settle(&mut history).await, 1);
        history.retry();
        assert!(history.failure().is_none() && history.pending.is_empty());
        let noted = BTreeSet::from_iter(history.read_index().unwrap().into_keys());
        assert_eq!(noted, BTreeSet::from_iter(keys[1..].iter().map(|it| it.sha256.clone())));
    }
}

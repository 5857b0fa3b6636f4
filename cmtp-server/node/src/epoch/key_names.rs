//! [CLU-51] The names of a cluster's API keys. A `config` entry is permanent, so each name has an entry of its own,
//! which an erasure can destroy.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use cmtp_base::entropy;
use cmtp_codec::session::Random;
use cmtp_server_core::config::{split_api_keys, with_api_keys};
use cmtp_server_store::api_keys::ApiKeysByApi;
use cmtp_server_store::journal::{Draft, Journal};
use cmtp_server_store::ledger::RebuildError;
use cmtp_spec::EntryType;
use serde::{Deserialize, Serialize};

use crate::replica::Replica;

/// The content of a `key-name` entry, without its salt.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyName {
    pub api: String,
    pub name: String,
}

#[derive(Serialize)]
struct Salted<'a> {
    /// It keeps the entry's public digest from confirming a guess.
    salt: Random,
    #[serde(flatten)]
    name: &'a KeyName,
}

impl KeyName {
    /// Parses the content of an entry.
    pub fn parse(content: &[u8]) -> Option<Self> {
        serde_json::from_slice(content).ok()
    }

    /// Returns the entries with the names of the keys in the text of a `config` entry.
    pub fn entries_of(config: &str) -> BTreeSet<u64> {
        entries(&split_api_keys(config).ok().and_then(|(_, keys)| keys).unwrap_or_default())
    }

    fn draft(&self) -> Result<Draft, RebuildError> {
        let mut salt = [0; 32];
        entropy::fill(&mut salt)?;
        let content = serde_json::to_vec(&Salted { salt: Random(salt), name: self });
        Ok(Draft::note(EntryType::KEY_NAME, &content.map_err(io::Error::from)?)?)
    }
}

impl Replica {
    /// Returns the text of the newest `config` entry, with the names of its API keys. Blocks on the disk.
    pub fn named_config(&self) -> io::Result<Option<String>> {
        let Some(config) = self.note(EntryType::CONFIG)? else { return Ok(None) };
        let config = String::from_utf8_lossy(&config).into_owned();
        let (rest, apis) = split_api_keys(&config).map_err(io::Error::other)?;
        let mut apis = apis.unwrap_or_default();
        let entries = entries(&apis);
        if entries.is_empty() {
            return Ok(Some(config));
        }
        let names = self.key_names(entries)?;
        for keys in apis.values_mut() {
            keys.retain(|key| key.name_entry.is_none_or(|at| names.contains_key(&at)));
            for key in keys {
                if let Some(own) = key.name_entry.take().and_then(|at| names.get(&at)) {
                    key.name.clone_from(&own.name);
                }
            }
        }
        with_api_keys(&rest, &apis).map(Some).map_err(io::Error::other)
    }

    /// Returns `apis` as an entry has them. Journals each name that `last`, the keys of the newest entry, lack.
    pub(super) async fn without_key_names(
        &self,
        mut apis: ApiKeysByApi,
        last: &ApiKeysByApi,
        journal: &Journal,
    ) -> Result<ApiKeysByApi, RebuildError> {
        let known = self.key_names(entries(last))?;
        let mut known = BTreeMap::from_iter(known.into_iter().map(|(at, name)| (name, at)));
        let mut named = Vec::new();
        for (api, keys) in &mut apis {
            for key in keys.iter_mut().filter(|key| !key.is_removed_name()) {
                let name = std::mem::replace(&mut key.name, "-".to_owned());
                named.push((KeyName { api: api.clone(), name }, &mut key.name_entry));
            }
        }
        let mut new = BTreeSet::from_iter(named.iter().map(|(name, _)| name.clone()));
        new.retain(|name| !known.contains_key(name));
        for names in Vec::from_iter(new).chunks(NAMES_PER_COMMIT) {
            let drafts = names.iter().map(KeyName::draft).collect::<Result<_, _>>()?;
            let recorded = journal.record_atomic(drafts).await?;
            known.extend(names.iter().cloned().zip(recorded.iter().map(|it| it.index)));
        }
        for (name, entry) in named {
            *entry = known.get(&name).copied();
        }
        Ok(apis)
    }

    /// Reads the names in `entries`, except for the erased ones.
    fn key_names(&self, entries: BTreeSet<u64>) -> io::Result<BTreeMap<u64, KeyName>> {
        let entries = Vec::from_iter(entries);
        let mut names = BTreeMap::new();
        self.journal().each_piece(&entries, |at, piece| {
            let content = piece.hidden.content(&piece.entry.seal);
            names.extend(content.as_deref().and_then(KeyName::parse).map(|name| (at, name)));
        })?;
        for &at in entries.iter().filter(|at| !names.contains_key(at)) {
            if !self.storage.history().is_erased(at)? {
                return Err(io::Error::other(format!("cannot decrypt entry {at}")));
            }
        }
        Ok(names)
    }
}

fn entries(apis: &ApiKeysByApi) -> BTreeSet<u64> {
    apis.values().flatten().filter_map(|key| key.name_entry).collect()
}

/// Reading one entry reads its whole commit.
const NAMES_PER_COMMIT: usize = 128;

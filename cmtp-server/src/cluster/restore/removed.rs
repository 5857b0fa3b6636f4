//! [LOG-30] Access and data that were removed since a backup, according to the data that it replaces.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use cmtp_client::audit::{Journal, Next, RecordKeys};
use cmtp_codec::PublicKey;
use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;

use crate::config::{ApiKey, ApiKeyFile, JOURNAL, api_keys_of};
use crate::node::repeat::Removals;

/// The facts that replaced data has about the time since a backup.
#[derive(Debug, Default)]
pub(super) struct Removed {
    entries: Removals,
    keys: Vec<KeysAt>,
    /// Whether the newest replaced journal could be read to its end.
    pub(super) is_complete: bool,
}

/// The keys of one API at some time.
#[derive(Debug)]
struct KeysAt {
    api: String,
    keys: Vec<ApiKey>,
    /// Seconds since 1970. Keys that were created later are missing for another reason.
    time: u64,
}

impl Removed {
    /// Reads the replaced `directories` of `node`, oldest first, as far as they are intact. The
    /// backup's last entry has the time `since`.
    pub(super) fn read(directories: &[PathBuf], node: PublicKey, since: u64) -> Self {
        let mut removed = Self::default();
        for directory in directories {
            removed.is_complete = removed.read_journal(directory, node, since).is_some();
            for api in ApiKeyFile::apis_in_node(directory) {
                let file = ApiKeyFile::in_node(directory, &api);
                let modified = fs::metadata(file.path()).and_then(|it| it.modified());
                let Some(time) = modified.ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok())
                else {
                    continue;
                };
                match file.list() {
                    // A file's time comes from a coarser clock.
                    Ok(keys) => removed.keys.push(KeysAt {
                        api: api.to_string(),
                        keys,
                        time: time.as_secs() + 1,
                    }),
                    Err(_damaged) => removed.is_complete = false,
                }
            }
        }
        removed
    }

    /// Applies the removals to the restored data in `staging`. Returns the API keys that it loses, each
    /// as `API/NAME`.
    pub(super) fn apply(&self, staging: &Path) -> io::Result<Vec<String>> {
        self.entries.save(staging)?;
        let mut names = Vec::new();
        for api in ApiKeyFile::apis_in_node(staging) {
            let file = ApiKeyFile::in_node(staging, &api);
            let later = self.keys.iter().filter(|it| it.api == api.as_str());
            let later = Vec::from_iter(later.map(|it| {
                (it.time, HashSet::<_>::from_iter(it.keys.iter().map(|key| &key.sha256)))
            }));
            let is_removed = |key: &ApiKey| {
                later.iter().any(|(time, keys)| key.created <= *time && !keys.contains(&key.sha256))
            };
            // A damaged file admits nobody.
            if !file.list().unwrap_or_default().iter().any(is_removed) {
                continue;
            }
            let modified = fs::metadata(file.path())?.modified()?;
            let gone =
                file.change(|keys| Ok(Vec::from_iter(keys.extract_if(.., |it| is_removed(it)))));
            names.extend(
                gone.map_err(io::Error::other)?.iter().map(|it| format!("{api}/{}", it.name)),
            );
            // The next restore may be of a newer backup.
            File::open(file.path())?.set_modified(modified)?;
        }
        Ok(names)
    }

    /// Returns `None` unless the journal is intact.
    fn read_journal(&mut self, directory: &Path, node: PublicKey, since: u64) -> Option<()> {
        let journal = Journal::open(&directory.join(JOURNAL), RecordKeys::Beside).ok();
        let mut journal = journal.filter(|it| it.node() == node)?;
        // A clock that was set back gives many entries the same time. Repeating one is harmless.
        let is_later = |record: &&Record| record.entry.time >= since;
        loop {
            match journal.read().ok()? {
                Next::Commit(commit) => {
                    for record in commit.pieces.iter().filter(is_later) {
                        self.entries.add(record);
                        self.keys.extend(cluster_keys(record).into_iter().flatten());
                    }
                }
                Next::FileEnd => {}
                Next::End => return Some(()),
                _ => return None,
            }
        }
    }
}

/// [DOR-25] Returns the API keys in a cluster's `config` entry.
fn cluster_keys(record: &Record) -> Option<impl Iterator<Item = KeysAt>> {
    let entry = Some(record.entry).filter(|it| it.entry_type == EntryType::CONFIG)?;
    let keys = api_keys_of(str::from_utf8(&record.hidden.content(&entry.seal)?).ok()?).ok()??;
    Some(keys.into_iter().map(move |(api, keys)| KeysAt {
        api,
        keys,
        time: entry.time / 1_000_000,
    }))
}

//! The keys that the names of a node's peers map to. Pinning them prevents a node from silently
//! redirecting a name.

use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_base::text::{self, TextError};
use cmtp_codec::PublicKey;

use crate::home::{Home, storage};

/// The pinned peers of each node, by name.
///
/// They are stored in the `known_peers` file of the home directory. Each line is
/// `node-did name peer-did`. A pinned key is never replaced: the user removes its line, and the next
/// call asks the node again. The default value stores peers in memory only.
#[derive(Debug, Default)]
pub struct KnownPeers {
    home: Option<Home>,
    /// The peers that this value has returned. They do not change while it lives.
    used: Mutex<HashMap<(PublicKey, String), PublicKey>>,
}

impl KnownPeers {
    /// Opens the known peers of `home`. A missing file counts as empty.
    pub fn in_home(home: &Home) -> Self {
        Self { home: Some(home.clone()), used: Mutex::default() }
    }

    /// Returns the path of the file, if there is one.
    pub fn path(&self) -> Option<PathBuf> {
        self.home.as_ref().map(|home| home.file(FILE))
    }

    /// Returns the key that is pinned for the peer `name` of `node`.
    ///
    /// # Errors
    /// [`KnownPeersError`] if the file is unreadable or invalid.
    pub fn lookup(
        &self,
        node: &PublicKey,
        name: &str,
    ) -> Result<Option<PublicKey>, KnownPeersError> {
        if let Some(key) = self.used().get(&(*node, name.to_owned())) {
            return Ok(Some(*key));
        }
        let Some(path) = self.path() else { return Ok(None) };
        let stored = PeersFile::read(path)?.find(node, name)?;
        Ok(stored.map(|key| self.mark_used(node, name, key)))
    }

    /// Pins `key`, unless another caller has pinned the name first. Returns the pinned key.
    pub(crate) fn pin(
        &self,
        node: &PublicKey,
        name: &str,
        key: PublicKey,
    ) -> Result<PublicKey, KnownPeersError> {
        let Some(home) = &self.home else { return Ok(self.mark_used(node, name, key)) };
        let failed = |source| KnownPeersError::Io { path: home.file(FILE), source };
        let _lock = home.lock().map_err(failed)?;
        let file = PeersFile::read(home.file(FILE))?;
        if let Some(stored) = file.find(node, name)? {
            return Ok(self.mark_used(node, name, stored));
        }
        let line = format!("{node} {name} {key}");
        let text = file.text.lines().chain([line.as_str()]).collect::<Vec<_>>().join("\n") + "\n";
        storage::write(&file.path, &text).map_err(failed)?;
        Ok(self.mark_used(node, name, key))
    }

    fn mark_used(&self, node: &PublicKey, name: &str, key: PublicKey) -> PublicKey {
        *self.used().entry((*node, name.to_owned())).or_insert(key)
    }

    fn used(&self) -> MutexGuard<'_, HashMap<(PublicKey, String), PublicKey>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An error from reading or writing [`KnownPeers`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KnownPeersError {
    /// A line is malformed.
    #[error("{}, line {line}: expected `node-did name peer-did`; correct the line, or remove it", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// The file has two different keys for one name.
    #[error("{}, line {line}: an earlier line has a different DID for this peer; remove the wrong one", path.display())]
    Twice {
        /// The file.
        path: PathBuf,
        /// The number of the second line, starting at 1.
        line: usize,
    },
    /// The file can't be read or is not text.
    #[error("known peers: {0}")]
    Text(#[from] TextError),
    /// The file can't be written.
    #[error("can't record the peer in {}: {source}; name the peer by its DID instead: @did:key:z6Mk…/TARGET", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

struct PeersFile {
    path: PathBuf,
    text: String,
}

impl PeersFile {
    fn read(path: PathBuf) -> Result<Self, TextError> {
        let text = match storage::read_text(&path, FILE_MAX) {
            Err(error) if error.is_missing() => String::new(),
            read => read?,
        };
        Ok(Self { path, text })
    }

    /// A malformed line is an error, because skipping it would unpin its peer.
    fn find(&self, node: &PublicKey, name: &str) -> Result<Option<PublicKey>, KnownPeersError> {
        let mut found = None;
        for (line, content) in (1..).zip(self.text.lines().map(str::trim)) {
            if content.is_empty() || content.starts_with('#') {
                continue;
            }
            let malformed = || KnownPeersError::Malformed { path: self.path.clone(), line };
            let (its_node, its_name, key) = parse(content).ok_or_else(malformed)?;
            let is_match = its_node == *node && its_name == name;
            if is_match && found.replace(key).is_some_and(|before| before != key) {
                return Err(KnownPeersError::Twice { path: self.path.clone(), line });
            }
        }
        Ok(found)
    }
}

fn parse(line: &str) -> Option<(PublicKey, &str, PublicKey)> {
    let [node, name, peer] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    Some((text::did(node).ok()?, name, text::did(peer).ok()?))
}

const FILE: &str = "known_peers";
/// Maximum file size, enough for 100,000 peers.
const FILE_MAX: u64 = 16 << 20;

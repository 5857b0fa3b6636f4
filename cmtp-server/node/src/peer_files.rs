//! The directory `peers`, in which an operator lists the nodes that this one calls or serves.
//!
//! Each peer has a subdirectory with `peer.toml` and its policy files.

mod directory;

use std::mem::take;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cmtp_base::text::{self, TextError};
use cmtp_codec::mesh::{PeerError, PeerList, PeerSettings};
use cmtp_policy::{PolicyError, is_policy_file, read_policy_folder};

use crate::peer_files::directory::Directory;

/// The directory of peers, in the data directory.
pub const PEERS: &str = "peers";

/// Reads the peers in the data directory `data`.
///
/// # Errors
/// [`PeersError`] names the file.
pub fn read_peers(data: &Path) -> Result<PeerList, PeersError> {
    let root = data.join(PEERS);
    let entries = match fs::read_dir(&root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(PeerList::default()),
        entries => entries.map_err(at(&root))?,
    };
    let mut peers = Vec::new();
    for entry in entries {
        let path = entry.map_err(at(&root))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !name.starts_with('.') && path.is_dir() {
            peers.extend(read_peer(&path, name)?);
        }
    }
    Ok(PeerList::new(peers)?)
}

/// Reads one peer. A directory without settings is a peer that is being added or removed.
fn read_peer(directory: &Path, name: String) -> Result<Option<PeerSettings>, PeersError> {
    let path = directory.join(SETTINGS);
    let settings = match text::read(&path, SETTINGS_MAX) {
        Err(error) if error.is_missing() => return Ok(None),
        settings => settings?,
    };
    let mut peer: PeerSettings = toml::from_str(&settings)
        .map_err(|source| PeersError::Settings { path, source: Box::new(source) })?;
    peer.name = name;
    for (file, bytes) in read_policy_folder(directory)?.iter() {
        let policy = text::decode(bytes).map_err(|it| io::Error::other(it.to_string()));
        peer.policies.insert(file.to_owned(), policy.map_err(at(&directory.join(file)))?.into());
    }
    Ok(Some(peer))
}

/// Writes the settings and the policy files of `peer`, and deletes its other policy files.
///
/// Root follows no symbolic link below a data directory that belongs to another user.
///
/// # Errors
/// [`PeersError`] if the settings are invalid or cannot be written.
pub fn write_peer(data: &Path, peer: &PeerSettings) -> Result<(), PeersError> {
    PeerList::new(vec![peer.clone()])?;
    let mut settings = peer.clone();
    let (name, policies) = (take(&mut settings.name), take(&mut settings.policies));
    let settings = toml::to_string(&settings).map_err(io::Error::other).map_err(at(data))?;
    fs::create_dir_all(data).map_err(at(data))?;
    let root = Directory::open(data)?.create_child(PEERS.as_ref())?;
    let directory = root.create_child(name.as_ref())?;
    let existing = directory.names()?;
    existing.iter().try_for_each(|file| directory.check_link(file))?;
    for (file, text) in &policies {
        directory.write(file, text)?;
    }
    for file in &existing {
        let name = file.to_string_lossy();
        if is_policy_file(&name) && !policies.contains_key(&*name) {
            directory.remove(file)?;
        }
    }
    // Last, so that a new peer appears with all of its policies.
    directory.write(SETTINGS, &settings)
}

/// Deletes the peer `name` with its policies.
///
/// # Errors
/// [`PeersError`] if there is no such peer, or its files cannot be deleted.
pub fn remove_peer(data: &Path, name: &str) -> Result<(), PeersError> {
    PeerSettings::check_name(name)?;
    let root = Directory::open(data)?.child(PEERS.as_ref())?;
    // First, so that the peer never exists without its `forbid` policies.
    root.child(name.as_ref())?.remove(SETTINGS.as_ref())?;
    root.remove(name.as_ref())
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> PeersError {
    move |source| PeersError::Io { path: path.to_owned(), source }
}

/// An error in a node's peers.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeersError {
    /// A file or directory cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Root would change a file through a link that the owner of the data directory controls.
    #[error(
        "{} is a symbolic link, which root does not follow in another user's data directory; remove the link, or run the command as that user",
        path.display()
    )]
    Link {
        /// The link.
        path: PathBuf,
    },
    /// A settings file cannot be read as text.
    #[error(transparent)]
    Text(#[from] TextError),
    /// A settings file is malformed.
    #[error("{}: {source}", path.display())]
    Settings {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        source: Box<toml::de::Error>,
    },
    /// A name or a setting is invalid.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// A policy file cannot be read.
    #[error(transparent)]
    Policy(#[from] PolicyError),
}

const SETTINGS: &str = "peer.toml";
/// Enough for more than 15,000 callers listed by DID.
const SETTINGS_MAX: u64 = 1 << 20;

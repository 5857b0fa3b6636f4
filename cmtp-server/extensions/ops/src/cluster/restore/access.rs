//! [LOG-32] The policies and peers of a restored node, which are the newest that remain of it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::PolicyFiles;
use cmtp_codec::journal::Record;
use cmtp_codec::mesh::PeerList;
use cmtp_policy::derived::LOCAL_FILE;
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::Config;
use cmtp_server_node::backup::files::copy_dir;
use cmtp_server_node::peer_files::{PEERS, write_peer};
use cmtp_spec::EntryType;

use crate::cluster::restore::{RestoreError, at};

/// The sources of the policies and peers that replace those of a backup.
#[derive(Debug, Default)]
pub(super) struct LaterAccess {
    policies: Option<Source>,
    peers: Option<Source>,
}

#[derive(Debug)]
enum Source {
    /// The content of a journal's entry.
    Note(Bytes),
    /// A directory of the replaced data.
    Files(PathBuf),
}

impl LaterAccess {
    /// Takes the policies or peers in `record`, which has the whole version `setting` if it has policies. Returns
    /// whether it has any.
    pub(super) fn add_note(&mut self, record: &Record, setting: Option<&Bytes>) -> bool {
        let (source, note) = match record.entry.entry_type {
            EntryType::POLICY | EntryType::POLICY_DIFFERENCE => {
                (&mut self.policies, setting.cloned())
            }
            EntryType::PEERS => (&mut self.peers, record.hidden.content(&record.entry.seal)),
            _ => return false,
        };
        let Some(note) = note else { return false };
        *source = Some(Source::Note(note));
        true
    }

    /// Takes the files of the single node in `data`. They also have the changes after its stop.
    pub(super) fn add_files(&mut self, data: &Path) {
        let policies = Config::new(data).policy_folder();
        if policies.is_dir() {
            self.policies = Some(Source::Files(policies));
        }
        if data.join(PEERS).is_dir() {
            self.peers = Some(Source::Files(data.join(PEERS)));
        }
    }

    /// Replaces the policies and peers in `staging`.
    pub(super) fn apply(&self, staging: &Path) -> Result<(), RestoreError> {
        match &self.policies {
            Some(Source::Note(note)) => write_policies(staging, note).map_err(at(staging))?,
            Some(Source::Files(from)) => copy_all(from, &Config::new(staging).policy_folder())?,
            None => {}
        }
        match &self.peers {
            Some(Source::Note(note)) => write_peers(staging, note).map_err(at(staging)),
            Some(Source::Files(from)) => copy_all(from, &staging.join(PEERS)),
            None => Ok(()),
        }
    }
}

/// Replaces the policies in `staging` by those of a `policy` entry.
pub(super) fn write_policies(staging: &Path, listing: &Bytes) -> io::Result<()> {
    // A build without policies journals an empty note.
    if listing.is_empty() {
        return Ok(());
    }
    let files = PolicyFiles::from_listing(listing).map_err(io::Error::other)?;
    let directory = Config::new(staging).policy_folder();
    remove_if_present(&directory)?;
    fs::create_dir(&directory)?;
    files
        .iter()
        .filter(|(name, _)| ![ListenerPolicy::FILE, LOCAL_FILE].contains(name))
        .try_for_each(|(name, text)| write_whole(&directory.join(name), text, Existing::Replace))
}

/// Replaces the peers in `staging` by those of a `peers` entry.
pub(super) fn write_peers(staging: &Path, note: &Bytes) -> io::Result<()> {
    let list = PeerList::from_note(note).map_err(io::Error::other)?;
    remove_if_present(&staging.join(PEERS))?;
    list.peers().iter().try_for_each(|peer| write_peer(staging, peer).map_err(io::Error::other))
}

/// Replaces the directory `to` by a copy of `from`. Fails for an unreadable file, which may have a `forbid`.
fn copy_all(from: &Path, to: &Path) -> Result<(), RestoreError> {
    remove_if_present(to).map_err(at(to))?;
    let mut left_out = Vec::new();
    copy_dir(from, to, &|name| name.starts_with('.'), &mut left_out)?;
    match left_out.first() {
        Some(file) => Err(at(file)(io::Error::other("can't read it; repair or delete it"))),
        None => Ok(()),
    }
}

fn remove_if_present(directory: &Path) -> io::Result<()> {
    if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }
}

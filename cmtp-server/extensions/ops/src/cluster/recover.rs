//! Recovery from the permanent loss of a majority: one member becomes a single node again.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cmtp_base::files::{Existing, directory_of, sync_directory, write_whole};
use cmtp_codec::mesh::PeerList;
use cmtp_codec::{PolicyFiles, PublicKey};
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::{CLUSTER, Config, shared_part, split_api_keys};
use cmtp_server_node::backup::{is_copy, mark_as_copy};
use cmtp_server_node::keys::EMPTY_MARK;
use cmtp_server_node::peer_files::{PEERS, write_peer};
use cmtp_server_node::replica::{Replica, is_importing};
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::clock::{self, Micros};
use cmtp_server_store::cluster::{Directory, Salvage};
use cmtp_server_store::journal::JournalMetrics;
use cmtp_server_store::node_keys::{RootKey, Rotation, RotationTime, Succession};
use cmtp_spec::{EntryType, KeyUse};

use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{self, is_member, raft_directory};
use crate::cluster::progress::lacks_first_copy;

/// A stopped member that is to continue without its cluster.
pub struct Survivor {
    data: PathBuf,
    replica: Replica,
    /// `None` in a restore, and after an interrupted recovery.
    salvage: Option<Salvage>,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The node's DID.
    pub node: PublicKey,
    /// Number of entries in the journal.
    pub entries: u64,
    /// Time of the last entry, in microseconds since 1970. Whatever the cluster did later is lost.
    pub last_entry: u64,
    /// Number of the new key list.
    pub key_list: u64,
}

impl Survivor {
    /// Opens the data directory, which no node may be running on. Needs a runtime.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause.
    pub fn open(data: &Path) -> Result<Self, ClusterError> {
        if is_member(data) {
            return Self::open_unchecked(data);
        }
        // [CLU-24] Only a restore ends the access that a backup still has.
        let error = if is_copy(data) { ClusterError::Restored } else { ClusterError::NotMember };
        Err(error(data.to_owned()))
    }

    /// Like [`Self::open`], but also opens a member's backup. The caller must apply LOG-30.
    pub(super) fn open_unchecked(data: &Path) -> Result<Self, ClusterError> {
        // [CLU-47] A part of the journal would pass for the whole.
        if is_importing(data) || lacks_first_copy(data) {
            return Err(ClusterError::CatchingUp);
        }
        let replica = Replica::open(&Config::new(data), JournalMetrics::default())?;
        // Earlier releases back up a member that has copied nothing.
        if replica.journal().entries() == 0 {
            return Err(ClusterError::CatchingUp);
        }
        let directory = raft_directory(data);
        let open = || Salvage::open(Arc::new(Directory::create(directory.clone())?));
        // The member file goes first in a recovery, so without it the log has already been applied.
        let salvage =
            identity::path(data).exists().then(open).transpose().map_err(at(&directory))?;
        Ok(Self { data: data.to_owned(), replica, salvage })
    }

    /// Returns the term, the leader and the index of the last Raft entry. Recover the survivor with
    /// the greatest value, comparing from left to right.
    pub fn position(&self) -> [u64; 3] {
        self.salvage.as_ref().map_or([0; 3], Salvage::last)
    }

    /// [CLU-24] Turns the directory into that of a single node, with new keys. Its next start opens
    /// a new log.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause. The recovery can be repeated.
    pub fn recover(self, root: &RootKey) -> Result<Recovered, ClusterError> {
        let Self { data, replica, mut salvage } = self;
        salvage.iter_mut().try_for_each(|it| it.apply(&replica)).map_err(at(&data))?;
        let (journal, now) = (replica.journal(), clock::now());
        let rotation =
            &Rotation { uses: vec![KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER], at_once: false };
        let moment = RotationTime { now, last_entry: journal.last_time() };
        // Members that were only cut off may have newer lists. A client that has seen this one
        // rejects all of them.
        let succession = Succession {
            root,
            rotation,
            log: EMPTY_MARK,
            moment,
            number_min: Micros(now).seconds(),
        };
        let keys = succession.next_keys(&journal.signing())?;
        write_settings(&replica, &data).map_err(at(&data))?;
        write_peers(&replica, &data).map_err(at(&data.join(PEERS)))?;
        mark_as_copy(&data, journal.entries()).map_err(at(&data))?;
        let cluster = data.join(CLUSTER);
        destroy_membership(&data).map_err(at(&cluster))?;
        keys.save(&data, false)?;
        // The directory goes last, because it tells an interrupted recovery from a backup.
        if is_member(&data) {
            fs::remove_dir_all(&cluster)
                .and_then(|()| sync_directory(&data))
                .map_err(at(&cluster))?;
        }
        let (entries, key_list) = (journal.entries(), keys.list().number);
        Ok(Recovered { node: keys.public(), entries, last_entry: moment.last_entry, key_list })
    }
}

/// Writes out the journal's settings, because a single node takes its own from files.
fn write_settings(replica: &Replica, data: &Path) -> io::Result<()> {
    if let Some(config) = replica.named_config()? {
        let shared = shared_part(&config);
        write_whole(&data.join(RECOVERED_CONFIG), shared.as_bytes(), Existing::Replace)?;
        write_api_keys(&config, data)?;
    }
    let Some(listing) = replica.note(EntryType::POLICY)?.filter(|it| !it.is_empty()) else {
        return Ok(());
    };
    let files = PolicyFiles::from_listing(&listing).map_err(io::Error::other)?;
    let (directory, replaced) = (Config::new(data).policy_folder(), data.join(REPLACED_POLICIES));
    set_aside(&directory, &replaced)?;
    fs::create_dir(&directory)?;
    files
        .iter()
        .filter(|(name, _)| *name != ListenerPolicy::FILE)
        .try_for_each(|(name, text)| write_whole(&directory.join(name), text, Existing::Replace))
}

/// Writes out the API keys of a `config` entry. This member's own files may have removed ones.
fn write_api_keys(entry: &str, data: &Path) -> io::Result<()> {
    for (api, keys) in split_api_keys(entry).map_err(io::Error::other)?.1.into_iter().flatten() {
        let file = ApiKeyFile::in_node(data, &api.parse().map_err(io::Error::other)?);
        fs::create_dir_all(directory_of(file.path()))?;
        write_whole(file.path(), &ApiKeyFile::encode(&keys)?, Existing::Replace)?;
    }
    Ok(())
}

/// Writes out the journal's peers. This member's own directory of peers may be outdated.
fn write_peers(replica: &Replica, data: &Path) -> io::Result<()> {
    let note = replica.note(EntryType::PEERS)?;
    let list = note.map(|note| PeerList::from_note(&note)).transpose().map_err(io::Error::other)?;
    set_aside(&data.join(PEERS), &data.join(REPLACED_PEERS))?;
    list.iter()
        .flat_map(PeerList::peers)
        .try_for_each(|peer| write_peer(data, peer).map_err(io::Error::other))
}

/// Renames `directory`, if it exists, to `replaced`.
fn set_aside(directory: &Path, replaced: &Path) -> io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    if replaced.exists() {
        // This recovery is a repetition, or not the first.
        fs::remove_dir_all(replaced)?;
    }
    fs::rename(directory, replaced)
}

/// Removes the member's key and its Raft log.
fn destroy_membership(data: &Path) -> io::Result<()> {
    if identity::path(data).exists() {
        fs::remove_file(identity::path(data))?;
        sync_directory(&data.join(CLUSTER))?;
    }
    if is_member(data) {
        Salvage::destroy(&Directory::create(raft_directory(data))?)?;
    }
    Ok(())
}

const RECOVERED_CONFIG: &str = "recovered.toml";
const REPLACED_POLICIES: &str = "policies.replaced";
const REPLACED_PEERS: &str = "peers.replaced";

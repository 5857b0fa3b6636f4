//! The policies and peers that are in force in a cluster, for the operator's tools.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use cmtp_codec::journal::SettingReader;
use cmtp_codec::mesh::PeerList;
use cmtp_journal::{KeySource, Reader};
use cmtp_policy::Policies;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_node::NodeError;
use cmtp_server_node::epoch::SharedSettings;
use cmtp_server_store::journal::is_in_use;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;
use tokio::time::timeout;

use crate::cluster::admin::Admin;
use crate::cluster::control::LeaderCommand;
use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::{has_started, is_member};
use crate::cluster::progress::lacks_first_copy;

/// The policies and peers that a cluster's journal records.
#[non_exhaustive]
pub struct AccessSettings {
    /// The node's own policies.
    pub policies: Policies,
    /// The peers, each with its policies.
    pub peers: PeerList,
    /// Whether the leader sent them. Otherwise they are from the member's own journal, which may
    /// lack a change.
    pub is_from_leader: bool,
}

impl AccessSettings {
    /// [CLU-49] Asks the leader of the member in `data`, or reads that member's journal if no leader
    /// responds. Blocks.
    ///
    /// Returns `None` if the files count: `data` is not a member's, or its journal has no settings.
    ///
    /// # Errors
    /// [`ClusterError`] names the cause.
    pub fn read(data: &Path) -> Result<Option<Self>, ClusterError> {
        let journal = data.join(JOURNAL);
        if !is_member(data) {
            return Ok(None);
        }
        if has_started(data)
            && is_in_use(&journal).map_err(at(&journal))?
            && let Some(settings) = Admin::blocking(data, async |it| Ok(it.settings().await))?
        {
            let policies = Policies::from_note(&settings.policy).map_err(NodeError::from)?;
            let peers = settings.peer_list().map_err(NodeError::from)?;
            return Ok(Some(Self { policies, peers, is_from_leader: true }));
        }
        if lacks_first_copy(data) {
            return Err(ClusterError::CatchingUp);
        }
        if !journal.exists() {
            return Ok(None);
        }
        Self::from_journal(&journal, &NodeKeys::load(data)?).map_err(at(&journal))
    }

    fn from_journal(journal: &Path, keys: &NodeKeys) -> io::Result<Option<Self>> {
        let mut has_config = false;
        let mut policy = Some(Bytes::new());
        let mut peers = Some(Bytes::from_static(b"[]"));
        let mut settings = SettingReader::default();
        let mut reader = Reader::new(journal, keys.public(), KeySource::Segment);
        while let Some(item) = reader.next_item()? {
            for piece in &item.into_commit()?.pieces {
                match piece.entry.entry_type {
                    EntryType::CONFIG => has_config = true,
                    EntryType::POLICY | EntryType::POLICY_DIFFERENCE => {
                        policy = settings.read(piece).and_then(|it| it.content);
                    }
                    EntryType::PEERS => peers = piece.hidden.content(&piece.entry.seal),
                    _ => {}
                }
            }
        }
        // [CLU-25] Only a cluster without a `config` entry takes its settings from files.
        if !has_config {
            return Ok(None);
        }
        let (policy, peers) = policy.zip(peers).ok_or_else(|| io::Error::other(UNREADABLE))?;
        Ok(Some(Self {
            policies: Policies::from_note(&policy).map_err(io::Error::other)?,
            peers: PeerList::from_note(&peers).map_err(io::Error::other)?,
            is_from_leader: false,
        }))
    }
}

impl Admin {
    /// Returns the leader's settings, or `None` if no leader responds. Waits for no election.
    async fn settings(&self) -> Option<SharedSettings> {
        let ask = async {
            self.status().await.ok().filter(|status| status.is_from_leader())?;
            self.command(LeaderCommand::Settings).await.ok()
        };
        timeout(SETTINGS_WAIT, ask).await.ok()?
    }
}

const UNREADABLE: &str = "cannot decrypt the policies or peers; run `cmtpd journal check`";
/// Enough for a new leader to start its epoch.
const SETTINGS_WAIT: Duration = Duration::from_secs(10);

//! Control requests on the member port: the commands of operators, cosigning and timestamps.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_server_node::epoch::{SharedSettings, commit_keys, note_members};
use cmtp_server_node::keys::CHECKPOINT_WAIT;
use cmtp_server_node::listeners::monitoring::Pages;
use cmtp_server_node::replaced::replaced_data;
use cmtp_server_node::replica::Replica;
use cmtp_server_store::cluster::message::{decode, decode_response, encode, encode_response};
use cmtp_server_store::cluster::{MemberId, Peer};
use cmtp_server_store::node_keys::NodeKeys;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::cluster::address_change::AddressChange;
use crate::cluster::identity::MemberAddress;
use crate::cluster::invitation::{JoinRequest, Welcome};
use crate::cluster::leadership::Leadership;
use crate::cluster::member::MemberState;
use crate::cluster::stamps::StampId;
use crate::quic::member::{MemberHandler, MemberPort, MemberRequest};
use crate::quic::relay::RelayHub;

/// A control request. Each variant names the type of its response.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Control {
    /// `ClusterStatus`.
    Status,
    /// Cosign this checkpoint. `Option<String>`: the signature line.
    Cosign(String),
    /// `Vec<StampId>`: the next timestamps after this one.
    Stamps(StampId),
    /// `Option<StoredStamp>`.
    Stamp(StampId),
    /// Check that the member could serve with these settings. `()`.
    CheckSettings(SharedSettings),
    /// Compute the digests as of the `members` entry that ends the first entries. `Digests`.
    Digests { entries: u64 },
    /// Try to connect to each HTTP service. `BTreeSet<String>`: the routes for which that fails.
    UnreachableRoutes,
    /// `bool`: whether clients of these host names would accept the member's HTTPS listener.
    ServesHosts(Vec<String>),
    /// `Option<LastEntry>`: `None` unless the member knows that its journal is no older copy.
    LastEntry,
    /// `Vec<PathBuf>`: the member's data from before a restore.
    ReplacedData,
    /// `BTreeMap<String, PeerLogState>`: the member's knowledge of each peer's log, by DID.
    PeerLogs,
    /// A command for the leader. `Option` of its response, or `None` from another member.
    Leader(LeaderCommand),
}

/// A control request that only the leader can serve.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum LeaderCommand {
    /// `String`: the invitation.
    Invite,
    /// `bool`, which is always true.
    Remove(MemberId),
    /// `bool`, which is always true.
    ChangeAddress(AddressChange),
    /// Hand over to this voter, or to any. `MemberId`: the successor.
    Transfer(Option<MemberId>),
    /// `u32`: the new level.
    Upgrade,
    /// `SharedSettings`.
    Settings,
    /// `bool`: whether `replaces` was the digest of the current settings.
    Apply { settings: SharedSettings, replaces: String },
    /// `LeaderKeys`, with a checkpoint over all responses so far if `is_marked`.
    Keys { is_marked: bool },
    /// `bool`: whether the keys follow list `replaces` in time.
    Rotate { keys: String, replaces: u64 },
    /// Journal a `members` entry. `u64`: the number of entries up to it.
    Snapshot,
}

/// The state from which the next key list is made.
#[derive(Serialize, Deserialize)]
pub(super) struct LeaderKeys {
    pub(super) keys: String,
    /// The leader's clock and the time of its last entry, in microseconds since 1970.
    pub(super) now: u64,
    pub(super) last_entry: u64,
    /// The tree of the last checkpoint.
    pub(super) size: u64,
    pub(super) root: [u8; 32],
}

impl Control {
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        port: &MemberPort,
        to: &Peer,
    ) -> io::Result<T> {
        decode_response(port.control(to, encode(self, &[])).await?)
    }
}

impl MemberHandler for MemberState {
    fn member(&self, key: &str) -> Option<MemberId> {
        self.consensus.members().iter().find(|peer| peer.key == key).map(|peer| peer.id)
    }

    fn respond(self: Arc<Self>, request: MemberRequest) -> BoxFuture<'static, Bytes> {
        let runtime = self.runtime.clone();
        // In a task, so that a command finishes even if its sender has gone.
        let command = match request {
            MemberRequest::Consensus { from, message } => {
                return async move { self.consensus.respond(from, message).await }.boxed();
            }
            MemberRequest::Control(request) => {
                runtime.spawn(async move { self.control(decode(request)?.0).await })
            }
            MemberRequest::Join { key, exporter, message } => {
                runtime.spawn(async move { self.on_join(key, &exporter, message).await })
            }
        };
        async { encode_response(command.await.map_err(io::Error::other).flatten()) }.boxed()
    }

    fn reject_stranger(&self, request: Bytes) -> &'static str {
        self.consensus.reject_stranger(request)
    }

    fn relay_hub(&self) -> &RelayHub {
        &self.hub
    }
}

impl MemberState {
    async fn control(&self, request: Control) -> io::Result<Value> {
        let replica = &self.standby.replica;
        Ok(match request {
            Control::Status => json!(self.consensus.status()),
            Control::Cosign(note) => json!(self.cosign(note).await?),
            Control::Stamps(position) => json!(self.stamps_after(position).await?),
            Control::Stamp(id) => json!(self.stored_stamp(id).await?),
            Control::CheckSettings(settings) => {
                json!(self.standby.check(&settings).map_err(io::Error::other)?)
            }
            Control::Digests { entries } => {
                let _late = timeout(
                    APPLY_WAIT,
                    replica.journal().follow().beyond(entries.saturating_sub(1)),
                )
                .await;
                json!(replica.blocking(Replica::digests).await?)
            }
            Control::UnreachableRoutes => json!(self.unreachable_routes().await?),
            Control::ServesHosts(hosts) => json!(self.serves_hosts(&hosts)),
            Control::LastEntry => json!(self.last_current_entry().await?),
            Control::ReplacedData => {
                let data = self.standby.local.data.clone();
                serde_json::to_value(spawn_blocking(move || replaced_data(&data)).await??)?
            }
            Control::PeerLogs => json!(self.peer_logs().await?),
            Control::Leader(command) => {
                match self.leading().filter(|it| it.successor.borrow().is_none()) {
                    Some(leadership) => self.command(&leadership, command).await?,
                    None => Value::Null,
                }
            }
        })
    }

    async fn command(&self, leadership: &Leadership, command: LeaderCommand) -> io::Result<Value> {
        let Leadership { epoch, node, invitations, .. } = leadership;
        Ok(match command {
            LeaderCommand::Invite => json!(invitations.lock().issue(self.own.clone())?),
            LeaderCommand::Remove(id) => {
                leadership.remove(id).await?;
                tracing::info!(member = id, "removed a member");
                json!(true)
            }
            LeaderCommand::ChangeAddress(change) => {
                self.change_address(epoch, change).await?;
                json!(true)
            }
            LeaderCommand::Transfer(id) if id == Some(self.own.id) => json!(self.own.id),
            LeaderCommand::Transfer(id) => {
                let successor = match id {
                    Some(id) => epoch.possible_successor(id),
                    None => epoch.successor(self.standby.room()),
                };
                let successor = successor.ok_or_else(|| io::Error::other(NO_SUCCESSOR))?;
                let id = successor.id;
                leadership.successor.send_replace(Some(successor));
                json!(id)
            }
            LeaderCommand::Upgrade => json!(epoch.upgrade().await.map_err(io::Error::other)?),
            LeaderCommand::Settings => json!(self.standby.settings().map_err(io::Error::other)?),
            LeaderCommand::Apply { settings, replaces } => {
                let before = node.pipeline().live();
                let is_applied = self
                    .standby
                    .apply(node, &settings, &replaces)
                    .await
                    .map_err(io::Error::other)?;
                let (before, after) = (&before.config, &node.pipeline().live().config);
                if (&before.log, before.audit) != (&after.log, after.audit) {
                    // These take effect only at the start of an epoch.
                    node.pipeline().traffic.drain(APPLY_WAIT).await;
                    epoch.end();
                }
                json!(is_applied)
            }
            LeaderCommand::Keys { is_marked } => {
                let (log, journal) = (&node.pipeline().log, self.standby.replica.journal());
                if is_marked {
                    let _late =
                        timeout(CHECKPOINT_WAIT, log.beyond(journal.entries().saturating_sub(1)))
                            .await;
                }
                let (tree, keys) = (log.checkpoint(), self.keys().secret_text().to_owned());
                let (now, last_entry) = (cmtp_server_store::clock::now(), journal.last_time());
                json!(LeaderKeys { keys, now, last_entry, size: tree.size, root: tree.root.0 })
            }
            LeaderCommand::Rotate { keys, replaces } => {
                let keys = NodeKeys::from_secret_text(keys.as_bytes())?;
                json!(commit_keys(node, keys, replaces).await.map_err(io::Error::other)?)
            }
            LeaderCommand::Snapshot => {
                json!(note_members(node, &self.roster_note()).await.map_err(io::Error::other)?)
            }
        })
    }

    /// [CLU-19] Adds the holder of `key` as a learner, if it proves an invitation.
    pub(super) async fn welcome(
        &self,
        key: String,
        exporter: &[u8],
        request: JoinRequest,
    ) -> io::Result<Value> {
        let address = MemberAddress::new(&request.address, None).map_err(io::Error::other)?.public;
        let is_invited =
            |it: &Arc<Leadership>| it.invitations.lock().redeem(exporter, &request.proof);
        let leadership =
            self.leading().filter(is_invited).ok_or_else(|| io::Error::other(NOT_INVITED))?;
        self.check_joiner_level(&leadership.epoch, request.level).await?;
        let (id, origin) =
            leadership.epoch.add(address.clone(), key).await.map_err(io::Error::other)?;
        tracing::info!(member = id, address, "added a member");
        Ok(json!(Welcome { id, origin, keys: self.keys().secret_text().to_owned() }))
    }
}

const NOT_INVITED: &str = "the invitation is no longer valid: it was used or is older than ten minutes, or the \
                           leader or the members have changed; run `cmtpd cluster invite` again";
const NO_SUCCESSOR: &str = "no such voter is reachable and fit to lead; see `cmtpd cluster status`";
const APPLY_WAIT: Duration = Duration::from_secs(5);

//! An operator's commands to a running cluster.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, mem};

use bytes::Bytes;
use cmtp_codec::mesh::PeerList;
use cmtp_codec::{Digest, KeyList, Mark, PolicyFiles, Verified};
use cmtp_server_core::config::{
    Config, ConfigError, shared_part, split_api_keys, with_api_keys, with_shared,
};
use cmtp_server_node::NodeError;
use cmtp_server_node::epoch::SharedSettings;
use cmtp_server_node::peer_files::PEERS;
use cmtp_server_node::replica::Digests;
use cmtp_server_store::api_keys::ApiKeysByApi;
use cmtp_server_store::cluster::{ClusterStatus, LEVEL, MemberStatus, MembershipError, Peer};
use cmtp_server_store::node_keys::{NodeKeys, RootKey, Rotation, RotationTime, Succession};
use futures::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use similar::TextDiff;
use tokio::time::sleep;

use crate::cluster::baseline::{Baseline, own_parts};
use crate::cluster::control::{Control, LeaderCommand, LeaderKeys};
use crate::cluster::error::{ClusterError, at};
use crate::cluster::identity::MemberFile;
use crate::quic::member::MemberPort;

/// A client for the member ports, with the member key in a data directory.
///
/// It asks the local member for the leader, so that member must be running. All methods return
/// [`ClusterError`], which names the cause.
pub struct Admin {
    port: MemberPort,
    pub(super) own: Peer,
}

/// A change of the configuration, the policies and the peers that has not been applied yet.
#[derive(Debug)]
pub struct Plan {
    current: SharedSettings,
    new: SharedSettings,
    /// The texts of the [`PARTS`] of `current`.
    before: [String; 3],
    /// The texts of the [`PARTS`] of `new`.
    after: [String; 3],
    baseline: Baseline,
    /// The first part that the plan changes, although this machine lacks its last change.
    outdated: Option<&'static str>,
    own: [Option<String>; 3],
}

/// The result of comparing one member with the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CheckedMember {
    /// The member's id.
    pub id: u64,
    /// The number of entries that were compared.
    pub entries: u64,
    /// The Merkle root of its entries in hexadecimal, if it responded.
    pub root: Option<String>,
    /// The digest of its services' rows in hexadecimal, if it responded.
    pub rows: Option<String>,
    /// The way in which it is damaged or differs from the others, or why it could not be compared.
    pub problem: Option<String>,
}

impl Admin {
    /// Loads the member key in the data directory `data`. Needs a runtime.
    pub fn open(data: &Path) -> Result<Self, ClusterError> {
        let file = MemberFile::load(data)?;
        let port = file.key.tls().and_then(|tls| MemberPort::client(&tls)).map_err(at(data))?;
        let mut own = file.peer().map_err(at(data))?;
        // The public address may not lead back to this machine from inside it.
        let mut listen = file.address.listen;
        if listen.ip().is_unspecified() {
            listen.set_ip(match listen.is_ipv4() {
                true => std::net::Ipv4Addr::LOCALHOST.into(),
                false => std::net::Ipv6Addr::LOCALHOST.into(),
            });
        }
        own.address = listen.to_string();
        Ok(Self { port, own })
    }

    /// Returns the leader's report, or the local member's if no leader responds.
    pub async fn status(&self) -> Result<ClusterStatus, ClusterError> {
        let own = self.own_status().await?;
        let Some(leader) = self.leader_of(&own).filter(|_| !own.is_from_leader()) else {
            return Ok(own);
        };
        match Control::Status.send(&self.port, &leader).await {
            Ok(status) => Ok(status),
            Err(_unreachable) => self.own_status().await,
        }
    }

    /// Creates an invitation for one new member.
    pub async fn invite(&self) -> Result<String, ClusterError> {
        self.command(LeaderCommand::Invite).await
    }

    /// Removes a member. If it is the leader and may be removed, it hands over first.
    pub async fn remove(&self, id: u64) -> Result<(), ClusterError> {
        let remove = async || self.command::<bool>(LeaderCommand::Remove(id)).await.map(drop);
        match remove().await {
            // A leader gives this error only after all other checks have passed.
            Err(ClusterError::Request(error))
                if error.to_string().ends_with(MembershipError::LEADER_END) =>
            {
                self.transfer(None).await?;
                remove().await
            }
            result => result,
        }
    }

    /// Makes the voter `to`, or any other voter, the leader. Returns its id once it serves.
    pub async fn transfer(&self, to: Option<u64>) -> Result<u64, ClusterError> {
        let successor: u64 = self.command(LeaderCommand::Transfer(to)).await?;
        // Only a leader that is not handing over responds to a command.
        self.command::<SharedSettings>(LeaderCommand::Settings).await?;
        let leader = self.own_status().await?.leader;
        leader
            .filter(|leader| to.is_none() || *leader == successor)
            .ok_or(ClusterError::NotTransferred)
    }

    /// Raises the format level to the highest that all members support, and returns it.
    pub async fn upgrade(&self) -> Result<u32, ClusterError> {
        self.command(LeaderCommand::Upgrade).await
    }

    /// Compares the cluster's settings with the directories of policies and of peers, if they exist,
    /// and with `config` itself, if `has_config`.
    pub async fn plan(&self, config: &Config, has_config: bool) -> Result<Plan, ClusterError> {
        let current: SharedSettings = self.command(LeaderCommand::Settings).await?;
        let mut new = current.clone();
        let before = parts_of(&current);
        let has_policies = config.policy.is_some() || config.policy_folder().exists();
        if has_policies {
            new.policy = SharedSettings::policy_of(config)?;
        }
        if config.data.join(PEERS).exists() {
            new.peers = SharedSettings::peers_of(config)?;
        }
        if has_config && shared_part(&config.to_toml()) != before[0] {
            new.config = config.to_toml();
            if let (_, Some(keys)) = split_api_keys(&current.config).map_err(NodeError::from)? {
                new.config = with_api_keys(&new.config, &keys).map_err(NodeError::from)?;
            }
        }
        let baseline = Baseline::of(&config.data);
        let own = own_parts(config, has_config, has_policies.then_some(new.policy.as_slice()));
        baseline.record(&before, &own);
        let after = parts_of(&new);
        let outdated = changes(&before, &after)
            .find(|it| !baseline.has(it.part, it.current))
            .map(|it| it.part);
        Ok(Plan { current, new, before, after, baseline, outdated, own })
    }

    /// [DOR-25] Returns the API keys of each public API, and of each API that once was.
    pub async fn api_keys(&self) -> Result<ApiKeysByApi, ClusterError> {
        let current: SharedSettings = self.command(LeaderCommand::Settings).await?;
        Ok(api_keys_in(&current).map_err(NodeError::from)?)
    }

    /// Commits a change of the API keys. `change` runs again if the settings have changed meanwhile.
    pub async fn change_api_keys<T, E: From<ClusterError>>(
        &self,
        mut change: impl FnMut(&mut ApiKeysByApi) -> Result<T, E>,
    ) -> Result<T, E> {
        let invalid = |error| ClusterError::from(NodeError::Config(error));
        for _ in 0..CHANGE_ATTEMPTS {
            let current: SharedSettings = self.command(LeaderCommand::Settings).await?;
            let mut keys = api_keys_in(&current).map_err(invalid)?;
            let result = change(&mut keys)?;
            let config = with_api_keys(&current.config, &keys).map_err(invalid)?;
            let replaces = current.digest();
            if self
                .command(LeaderCommand::Apply {
                    settings: SharedSettings { config, ..current },
                    replaces,
                })
                .await?
            {
                return Ok(result);
            }
        }
        Err(ClusterError::Conflict("settings").into())
    }

    /// [CLU-25] Asks each member whether it can use the new settings, and then commits them. Returns
    /// the members that could not be asked. Fails if that might undo a change from another machine.
    pub async fn apply(&self, plan: Plan) -> Result<Vec<u64>, ClusterError> {
        let Plan { current, new, after, baseline, outdated, own, .. } = plan;
        let status = self.status().await?;
        status.check_level().map_err(io::Error::other).map_err(ClusterError::Request)?;
        // [CLU-31] A member with an earlier release cannot load the route settings of this one.
        let needs_all = status.level < LEVEL && new.config != current.config;
        // [CLU-50]
        if let Some(part) = outdated {
            return Err(ClusterError::Outdated(part));
        }
        let mut unasked = Vec::new();
        for (id, result) in self.ask_all::<()>(&Control::CheckSettings(new.clone())).await? {
            match result {
                Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                    if needs_all {
                        return Err(ClusterError::Request(io::Error::other(format!(
                            "member {id} does not respond, and may run an earlier release that cannot use this configuration; start it, or remove it"
                        ))));
                    }
                    unasked.push(id);
                }
                checked => checked.map_err(|source| ClusterError::Rejected { id, source })?,
            }
        }
        let apply = LeaderCommand::Apply { settings: new.clone(), replaces: current.digest() };
        if !self.command::<bool>(apply).await? {
            return Err(ClusterError::Conflict("settings"));
        }
        baseline.record(&after, &own);
        Ok(unasked)
    }

    /// Has each member verify its records. Compares its journal and its services' rows with those that
    /// most members have, at one entry.
    pub async fn check(&self) -> Result<Vec<CheckedMember>, ClusterError> {
        let entries: u64 = self.command(LeaderCommand::Snapshot).await?;
        let leader = self.own_status().await?.leader;
        let all = self.ask_all::<Digests>(&Control::Digests { entries }).await?;
        // The leader's copy may be the wrong one, so it only breaks a tie.
        let current = || {
            all.iter().filter_map(|(id, it)| {
                Some((*id, it.as_ref().ok().filter(|it| it.entries >= entries)?))
            })
        };
        let support = |digests: &Digests| current().filter(|(_, it)| *it == digests).count();
        let expected = current().max_by_key(|(id, it)| (support(it), Some(*id) == leader));
        let expected = expected.map(|(_, it)| it.clone()).unwrap_or_default();
        let checked = |(id, digests): (u64, io::Result<Digests>)| {
            let problem = match &digests {
                Err(error) => Some(error.to_string()),
                Ok(it) if it.entries != expected.entries => {
                    Some("it has not caught up; check again".to_owned())
                }
                Ok(it) if it.root != expected.root => Some("its journal differs".to_owned()),
                Ok(it) if it.rows != expected.rows => Some("its index differs".to_owned()),
                Ok(_) => None,
            };
            let (root, rows) = digests.ok().map(|it| (it.root, it.rows)).unzip();
            CheckedMember { id, entries: expected.entries, root, rows, problem }
        };
        Ok(all.into_iter().map(checked).collect())
    }

    /// [CLU-18] Makes the next key list from the leader's, and has the cluster commit it.
    pub async fn rotate(
        &self,
        root: &RootKey,
        rotation: &Rotation,
    ) -> Result<Verified<KeyList>, ClusterError> {
        // A list is rejected if it arrives after the old layer key's end.
        for _ in 0..ROTATE_ATTEMPTS {
            let LeaderKeys { keys, now, last_entry, size, root: tree } =
                self.command(LeaderCommand::Keys { is_marked: rotation.at_once }).await?;
            let current =
                NodeKeys::from_secret_text(keys.as_bytes()).map_err(ClusterError::Request)?;
            let (log, moment) =
                (Mark { size, root: Digest(tree) }, RotationTime { now, last_entry });
            let succession = Succession { root, rotation, log, moment, number_min: 0 };
            let newer = succession.next_keys(&current)?;
            let (keys, replaces) = (newer.secret_text().to_owned(), current.list().number);
            if self.command(LeaderCommand::Rotate { keys, replaces }).await? {
                return Ok(newer.list().clone());
            }
        }
        Err(ClusterError::Conflict("keys"))
    }

    /// Closes the connections.
    pub async fn close(self) {
        self.port.close().await;
    }

    async fn own_status(&self) -> Result<ClusterStatus, ClusterError> {
        Control::Status.send(&self.port, &self.own).await.map_err(ClusterError::NotRunning)
    }

    fn peer(&self, member: &MemberStatus) -> Peer {
        match member.id == self.own.id {
            true => self.own.clone(),
            false => {
                Peer { id: member.id, address: member.address.clone(), key: member.key.clone() }
            }
        }
    }

    fn leader_of(&self, status: &ClusterStatus) -> Option<Peer> {
        status.members.iter().find(|it| Some(it.id) == status.leader).map(|it| self.peer(it))
    }

    /// Sends a command to the leader. Waits for an election, but never sends it to two leaders.
    pub(super) async fn command<T: DeserializeOwned>(
        &self,
        command: LeaderCommand,
    ) -> Result<T, ClusterError> {
        let (request, started) = (Control::Leader(command), Instant::now());
        while started.elapsed() < LEADER_WAIT {
            if let Some(leader) = self.leader_of(&self.own_status().await?) {
                match request.send::<Option<T>>(&self.port, &leader).await {
                    Ok(Some(response)) => return Ok(response),
                    Err(error) if error.kind() != io::ErrorKind::NotConnected => {
                        return Err(ClusterError::Request(error));
                    }
                    // The command did not reach a leader.
                    Ok(None) | Err(_) => {}
                }
            }
            sleep(LEADER_POLL).await;
        }
        Err(ClusterError::NoLeader)
    }

    pub(super) async fn ask_all<T: DeserializeOwned>(
        &self,
        request: &Control,
    ) -> Result<Vec<(u64, io::Result<T>)>, ClusterError> {
        let members = self.status().await?.members;
        let ask = async |it: &MemberStatus| (it.id, request.send(&self.port, &self.peer(it)).await);
        Ok(join_all(members.iter().map(ask)).await)
    }
}

fn api_keys_in(settings: &SharedSettings) -> Result<ApiKeysByApi, ConfigError> {
    let mut config = with_shared(&Config::default(), &settings.config)?;
    let mut keys = config.api_keys.take().unwrap_or_default();
    for api in config.listener_apis() {
        keys.entry(api.to_string()).or_default();
    }
    Ok(keys)
}

impl Plan {
    /// Returns the change as a unified diff, which is empty if nothing changes.
    pub fn diff(&self) -> String {
        let diff = |Change { part, current, new }: Change<'_>| {
            TextDiff::from_lines(current, new)
                .unified_diff()
                .header(&format!("{part} in force"), &format!("new {part}"))
                .to_string()
        };
        changes(&self.before, &self.after).map(diff).collect()
    }

    /// Lets the plan replace settings that this machine's files have never matched.
    pub const fn force(&mut self) {
        self.outdated = None;
    }
}

/// The two texts of a part that changes.
struct Change<'a> {
    part: &'static str,
    current: &'a str,
    new: &'a str,
}

fn changes<'a>(current: &'a [String; 3], new: &'a [String; 3]) -> impl Iterator<Item = Change<'a>> {
    let all = PARTS.into_iter().zip(current).zip(new);
    all.map(|((part, current), new)| Change { part, current, new })
        .filter(|it| it.current != it.new)
}

/// Returns the text of each of the [`PARTS`].
pub(super) fn parts_of(settings: &SharedSettings) -> [String; 3] {
    let peers = settings.peer_list().unwrap_or_default();
    [shared_part(&settings.config), policy_text(&settings.policy), peers_text(&peers)]
}

/// Returns the files of a `policy` entry as one text, each under its name.
pub(super) fn policy_text(listing: &[u8]) -> String {
    let files = PolicyFiles::from_listing(listing).unwrap_or_default();
    let file =
        |(name, text): (&str, &Bytes)| format!("// {name}\n{}\n", String::from_utf8_lossy(text));
    files.iter().map(file).collect()
}

/// Returns the files of the peers as one text, each under its path.
pub(super) fn peers_text(list: &PeerList) -> String {
    let mut text = String::new();
    for mut peer in list.peers().iter().cloned() {
        let (name, policies) = (mem::take(&mut peer.name), mem::take(&mut peer.policies));
        text += &format!("# {name}/peer.toml\n{}\n", toml::to_string(&peer).unwrap_or_default());
        text.extend(policies.iter().map(|(file, policy)| format!("// {name}/{file}\n{policy}\n")));
    }
    text
}

/// The parts of the settings, each of which is replaced as a whole.
pub(super) const PARTS: [&str; 3] = ["configuration", "policies", "peers"];
/// Time that a command waits for a leader: enough for a hand-over and a repeated election.
const LEADER_WAIT: Duration = Duration::from_secs(15);
const LEADER_POLL: Duration = Duration::from_millis(100);
const CHANGE_ATTEMPTS: usize = 20;
const ROTATE_ATTEMPTS: usize = 3;

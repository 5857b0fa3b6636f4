//! The node that the leader of a cluster runs for one epoch.
//!
//! For everything but storage, a new leader is a restart: sessions, policies, routes and consumer
//! groups are loaded from the journal and the index, and unfinished messages are closed.

pub mod key_names;
pub mod parsed_policies;

use std::io;
use std::sync::Arc;

use cmtp_codec::mesh::PeerList;
use cmtp_codec::{Digest, PublicKey};
use cmtp_policy::Policies;
use cmtp_server_core::access::issuers::{Issuers, reopen_issuers};
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::access::peers;
use cmtp_server_core::access::policies::ActivePolicies;
use cmtp_server_core::config::{
    Config, LOG, shared_part, split_api_keys, with_api_keys, with_shared,
};
use cmtp_server_core::service::Services;
use cmtp_server_core::upstream::nats::Bus;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::clock::now;
use cmtp_server_store::cluster::Epoch;
use cmtp_server_store::journal::{Draft, Journal, JournalError};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::log::{Cosigners, KnownCheckpoints, MemberCosigners};
use cmtp_server_store::node_keys::{NodeKeys, format};
use cmtp_server_store::settings::Version;
use cmtp_spec::EntryType;

use crate::Node;
use crate::epoch::parsed_policies::ParsedPolicies;
use crate::error::{NodeError, unless_full};
use crate::monitor::Counters;
use crate::open::Foundation;
use crate::peer_files::{PeersError, read_peers};
use crate::postponed::Postponed;
use crate::recovery::{NodeNotes, RecoveredState};
use crate::reload::live;
use crate::replica::Replica;
use crate::routes::check_routes;

/// Everything that a member keeps from one epoch to the next.
pub struct Standby {
    pub replica: Arc<Replica>,
    /// The member's own configuration.
    pub local: Config,
    pub policies: ParsedPolicies,
    services: Services,
    pub(super) counters: Counters,
    bus: Option<Bus>,
    /// Opened ahead, so that their keys are at hand when this member starts to lead.
    issuers: Issuers,
    /// [LOG-23] The checkpoints that the witnesses had when the member started.
    past: Arc<KnownCheckpoints>,
}

/// The configuration, the policies and the peers of a cluster, as the content of their entries.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SharedSettings {
    pub config: String,
    pub policy: Vec<u8>,
    /// `None` if there are no peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<String>,
}

impl Standby {
    /// Opens the member's storage, and connects to NATS.
    pub async fn open(local: Config, services: Services) -> Result<Self, NodeError> {
        local.check()?;
        let counters = Counters::default();
        let replica = Arc::new(Replica::open(&local, counters.journal.clone())?);
        format::record(&local.data);
        let (keys, number) = (replica.journal().signing(), replica.journal().log_number());
        let config = match replica.note(EntryType::CONFIG).map_err(RebuildError::from)? {
            Some(entry) => with_shared(&local, &String::from_utf8_lossy(&entry))?,
            None => local.clone(),
        };
        // Ask before joining the cluster. By the time this member leads, its journal has whatever
        // the witnesses have seen until now.
        let mut witnesses = Cosigners::new(&config.log.witnesses);
        let past = KnownCheckpoints::gather(&local.data.join(LOG), &keys, number, &mut witnesses)?;
        let bus = Bus::open(&local.bus, &keys, counters.bus.clone()).await?;
        bus.iter().for_each(Bus::share_with_members);
        // An error is reported when it matters, at the start of an epoch.
        let issuers = Issuers::open(&config).unwrap_or_default();
        let policies = ParsedPolicies::new();
        Ok(Self {
            replica,
            local,
            policies,
            services,
            counters,
            bus,
            issuers,
            past: Arc::new(past),
        })
    }

    /// Returns the free disk space below which only urgent entries are accepted, in bytes: enough to
    /// start a WAL file, move the last one, and start a file of the Raft log.
    pub const fn room(&self) -> u64 {
        3 * self.local.journal.segment_bytes
    }

    /// [CLU-25] Returns the journal's newest settings. A cluster that has none yet gets this
    /// member's. Blocks on the disk.
    pub fn settings(&self) -> Result<SharedSettings, NodeError> {
        let config = self.replica.named_config().map_err(RebuildError::from)?;
        let Some(config) = config else { return SharedSettings::of(&self.local) };
        self.settings_with(config)
    }

    /// Returns the journal's newest policies and peers, with `config`. Blocks on the disk.
    pub fn settings_with(&self, config: String) -> Result<SharedSettings, NodeError> {
        let note = |kind| self.replica.note(kind).map_err(RebuildError::from);
        // A journal without a policy entry is from a node that authorized by scope alone.
        let policy =
            note(EntryType::POLICY)?.map_or_else(|| Policies::none().note().into(), Vec::from);
        // The leader adds that policy, so the operator's commands do not see it.
        let policy = ListenerPolicy::default().add_to_note(&policy)?;
        let peers = note(EntryType::PEERS)?.and_then(|entry| unless_empty(&entry));
        Ok(SharedSettings { config, policy, peers })
    }

    /// Returns the digest of the journal's newest `members` entry, if there is one.
    pub fn noted_members(&self) -> Option<Digest> {
        NodeNotes::read(self.replica.index()).ok()?.members
    }

    /// Checks that this member could serve with `settings`.
    pub fn check(&self, settings: &SharedSettings) -> Result<(), NodeError> {
        let config = with_shared(&self.local, &settings.config)?;
        config.check()?;
        self.policies.parse(&settings.policy)?;
        reopen_issuers(&self.issuers, &config)?;
        let keys = self.replica.journal().signing();
        settings.checked_peers(&keys.public())?;
        Ok(check_routes(&config, &self.services, &keys)?)
    }

    /// [CLU-51] Removes the names from the files that [`SharedSettings::with_first_api_keys`] has read.
    fn clear_first_names(&self, shared: &Config) {
        let data = &self.local.data;
        for api in ApiKeyFile::apis_in_node(data) {
            if shared.api_keys.as_ref().is_some_and(|all| all.contains_key(api.as_str()))
                && let Err(error) = ApiKeyFile::in_node(data, &api).clear_names()
            {
                tracing::warn!(%error, "cannot remove the names from an unused file of API keys");
            }
        }
    }

    /// Opens the node for `epoch`. `members` cosign its checkpoints.
    pub async fn lead(
        &self,
        epoch: &Epoch,
        members: impl MemberCosigners + 'static,
    ) -> Result<Node, NodeError> {
        let replica = &self.replica;
        replica.blocking(Replica::settle).await.map_err(RebuildError::from)?;
        let settings = self.settings()?.with_first_api_keys(&self.local)?;
        let config = with_shared(&self.local, &settings.config)?;
        let (keys, history) = (replica.journal().signing(), replica.storage.history());
        let settings = settings.with_listener(&config, &keys)?;
        let policies = self.policies.parse(&settings.policy)?;
        replica.check_current(&keys).map_err(RebuildError::from)?;
        let RecoveredState { notes, grants, erased, unfinished } =
            RecoveredState::load(&history, replica.index(), now())?;
        let journal = replica.storage.lead(epoch.clone(), config.log.merge_delay, self.room());
        let journal = Arc::new(journal);
        journal
            .rotate(Arc::clone(&keys), notes.missing(&keys)?)
            .await
            .map_err(RebuildError::from)?;
        settings.journal(&journal, &notes, replica).await?;
        self.clear_first_names(&config);
        let log = replica.log()?;
        self.bus.iter().for_each(|bus| bus.renew(Arc::clone(&keys)));
        let foundation = Foundation {
            keys: Arc::clone(&keys),
            policies: ActivePolicies::replicated(policies),
            counters: self.counters.clone(),
            index: Arc::clone(replica.index()),
            journal,
            log: Arc::clone(&log),
            grants,
            followed: notes.followed,
            pauses_writes: false,
            report: replica.report().clone(),
            bus: self.bus.clone(),
            issuers: &self.issuers,
            cluster: Some(Arc::clone(epoch.consensus())),
        };
        let mut node = Node::assemble(&config, self.services.clone(), foundation)?;
        node.tunnels.epoch = Some(epoch.clone());
        node.attempt(Postponed::Erasures(erased)).await?;
        node.close_unfinished(unfinished).await?;
        node.attempt(Postponed::Retirement).await?;
        node.revoke_unsupported().await?;
        if settings.peers.is_some() {
            // The last leader may have stopped before it journalled the key lists among the peers.
            match node.apply_peers(settings.peer_list()?).await {
                Err(NodeError::Rebuild(error)) => unless_full(error)?,
                applied => applied?,
            }
        }
        let cosigners = Cosigners::new(&config.log.witnesses).with_members(members);
        log.lead(cosigners, config.log.interval, Arc::clone(&self.past)).await?;
        Ok(node)
    }

    /// Commits new settings and applies them to `node`. Returns `false`, and changes nothing, unless
    /// the digest of the current ones is `replaces`.
    ///
    /// Settings that a reload cannot change take effect in the next epoch.
    pub async fn apply(
        &self,
        node: &Node,
        settings: &SharedSettings,
        replaces: &str,
    ) -> Result<bool, NodeError> {
        let _changing = node.changing.lock().await;
        if self.settings()?.digest() != replaces {
            return Ok(false);
        }
        let config = with_shared(&self.local, &settings.config)?;
        let settings = settings.clone().with_listener(&config, &node.pipeline.iam.keys.get())?;
        let iam = &node.pipeline.iam;
        let policies = self.policies.parse(&settings.policy)?;
        policies.check(iam.policies.get().policies())?;
        let peers = settings.checked_peers(&node.did())?;
        let live = live(&config, &node.backends, &node.pipeline.live().issuers, &iam.keys.get())?;
        let notes = NodeNotes::read(self.replica.index()).map_err(RebuildError::from)?;
        // [POL-10] A set MUST be journalled before it takes effect.
        settings.journal(&node.pipeline.ledger.journal, &notes, &self.replica).await?;
        iam.policies.replace(policies).await;
        node.set_live(live);
        node.revoke_unsupported().await?;
        node.apply_peers(peers).await?;
        Ok(true)
    }
}

impl SharedSettings {
    /// Reads the settings from a configuration and its directories of policies and peers.
    pub(crate) fn of(config: &Config) -> Result<Self, NodeError> {
        let (policy, peers) = (Self::policy_of(config)?, Self::peers_of(config)?);
        Ok(Self { config: config.to_toml(), policy, peers })
    }

    /// Reads the policy directory of `config`.
    pub fn policy_of(config: &Config) -> Result<Vec<u8>, NodeError> {
        Ok(ActivePolicies::open(config, ListenerPolicy::default())?
            .get()
            .policies()
            .note()
            .to_vec())
    }

    /// [DOR-25] Adds the API keys that this member had as a single node, unless the cluster has ever had any.
    fn with_first_api_keys(mut self, local: &Config) -> Result<Self, NodeError> {
        if let (_, None) = split_api_keys(&self.config)? {
            let keys = ApiKeyFile::all_in_node(&local.data)?;
            if keys.values().any(|keys| !keys.is_empty()) {
                self.config = with_api_keys(&self.config, &keys)?;
            }
        }
        Ok(self)
    }

    /// [DOR-21] Adds the policy of the HTTPS listener.
    fn with_listener(mut self, config: &Config, keys: &NodeKeys) -> Result<Self, NodeError> {
        self.policy = ListenerPolicy::new(config, keys)?.add_to_note(&self.policy)?;
        Ok(self)
    }

    /// Reads the peers in the data directory of `config`.
    pub fn peers_of(config: &Config) -> Result<Option<String>, NodeError> {
        Ok(unless_empty(&read_peers(&config.data)?.to_note()))
    }

    /// Parses the peers.
    pub fn peer_list(&self) -> Result<PeerList, PeersError> {
        Ok(PeerList::from_note(self.peers_note())?)
    }

    /// Parses the peers, and checks that the node `own` can use them.
    fn checked_peers(&self, own: &PublicKey) -> Result<PeerList, PeersError> {
        let list = self.peer_list()?;
        peers::check(&list, own)?;
        Ok(list)
    }

    fn peers_note(&self) -> &[u8] {
        self.peers.as_ref().map_or(NO_PEERS, String::as_bytes)
    }

    /// Returns a digest of all parts.
    pub fn digest(&self) -> String {
        let parts = [self.config.as_bytes(), &self.policy]
            .into_iter()
            .chain(self.peers.as_ref().map(String::as_bytes));
        Digest::of(&parts.flat_map(|part| Digest::of(part).0).collect::<Vec<_>>()).to_string()
    }

    /// Journals, in one commit, the parts that differ from the newest `notes`.
    async fn journal(
        &self,
        journal: &Journal,
        notes: &NodeNotes,
        replica: &Replica,
    ) -> Result<(), RebuildError> {
        let last_config = replica.note(EntryType::CONFIG)?.unwrap_or_default();
        let (last_rest, last_keys) =
            split_api_keys(&String::from_utf8_lossy(&last_config)).map_err(io::Error::other)?;
        let (rest, keys) = split_api_keys(&self.config).map_err(io::Error::other)?;
        let config = if let Some(keys) = keys.filter(|_| journal.takes_masked()) {
            let keys =
                replica.without_key_names(keys, &last_keys.unwrap_or_default(), journal).await?;
            with_api_keys(&rest, &keys).map_err(io::Error::other)?
        } else {
            self.config.clone()
        };
        let parts = [
            (EntryType::CONFIG, config.as_bytes(), notes.config),
            (EntryType::POLICY, &self.policy, notes.policy.or(Some(Policies::none().digest()))),
            (EntryType::PEERS, self.peers_note(), notes.peers.or(Some(Digest::of(NO_PEERS)))),
        ];
        let changed = parts.into_iter().filter(|(_, new, old)| Some(Digest::of(new)) != *old);
        // [JRN-29] A difference needs level 6, and changes no shared setting but the API keys.
        let last = |kind: EntryType| {
            let last = replica.latest(kind).ok()?.filter(|_| journal.takes_masked())?;
            let fits = kind != EntryType::CONFIG || shared_part(&last_rest) == shared_part(&rest);
            fits.then_some(last)
        };
        let drafts = changed.map(|(kind, new, _)| Version::draft(kind, new, last(kind).as_ref()));
        let drafts = drafts.collect::<Result<_, _>>()?;
        journal.record_atomic(drafts).await?;
        Ok(())
    }
}

impl Node {
    /// Whether the node serves one epoch of a cluster.
    pub(crate) const fn is_member(&self) -> bool {
        self.backends.local.shared.consensus.is_some()
    }
}

/// Runs the background tasks of a leader. Never returns.
///
/// No member watches its files: after a failover, an outdated copy would undo a change.
pub async fn keep_leading(node: &Node) {
    tokio::join!(
        node.keep_summaries(),
        node.keep_outcomes(),
        node.keep_postponed(),
        node.keep_retention(),
        node.keep_timestamps(),
        node.keep_archive(),
        node.keep_links(),
        node.keep_clock_checked()
    );
}

/// Stops proposing and signing checkpoints, once the epoch has ended.
pub fn retire_from_epoch(node: &Node) {
    node.pipeline.log.follow();
    // The proposer may be waiting for a stalled disk, and can no longer commit anything.
    let journal = Arc::clone(&node.pipeline.ledger.journal);
    std::thread::spawn(move || journal.close());
}

/// Journals `roster` as a `members` entry. Returns the length of the journal after that entry.
pub async fn note_members(node: &Node, roster: &[u8]) -> Result<u64, RebuildError> {
    let recorded = node.pipeline.ledger.journal.record(Draft::note(EntryType::MEMBERS, roster)?);
    Ok(recorded.await?.index + 1)
}

/// [CLU-18] Commits newer keys, and only then announces them. Returns `false`, and changes
/// nothing, unless the current list is number `replaces`.
pub async fn commit_keys(node: &Node, newer: NodeKeys, replaces: u64) -> Result<bool, NodeError> {
    let (_changing, newer) = (node.changing.lock().await, Arc::new(newer));
    let before = node.pipeline.live();
    let follows = before.keys.list().number == replaces && replaces < newer.list().number;
    if !follows || newer.public() != node.did() {
        return Ok(false);
    }
    let live = live(&before.config, &node.backends, &before.issuers, &newer)?;
    let note = Draft::note(EntryType::KEYS, &newer.key_list().to_bytes());
    let note = note.map_err(RebuildError::from)?;
    match node.pipeline.ledger.journal.rotate(Arc::clone(&newer), vec![note]).await {
        Err(JournalError::OtherKey) => return Ok(false),
        committed => committed.map_err(RebuildError::from)?,
    }
    node.announce(&newer, live);
    node.attempt(Postponed::Retirement).await?;
    node.enrol_listener(&before.config).await?;
    Ok(true)
}

/// Returns the content of a `peers` entry as text, unless it lists none.
fn unless_empty(entry: &[u8]) -> Option<String> {
    (entry != NO_PEERS).then(|| String::from_utf8_lossy(entry).into_owned())
}

/// The content of the `peers` entry that follows the removal of the last peer.
const NO_PEERS: &[u8] = b"[]";

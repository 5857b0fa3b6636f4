//! Reloading of the configuration and the keys in a running node.

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::{Digest, ListedKey};
use cmtp_server_builtin::names::Names;
use cmtp_server_core::access::issuers::{Issuers, reopen_issuers};
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::config::{self, Config, keys_that_need_restart, user_ids, would_expose_bus};
use cmtp_server_core::pipeline::live::LiveConfig;
use cmtp_server_core::upstream::nats::Bus;
use cmtp_server_store::clock::{is_in_future, now};
use cmtp_server_store::journal::{Draft, Journal};
use cmtp_server_store::ledger::RebuildError;
use cmtp_server_store::node_keys::{KEYS_ANNOUNCEMENT_DELAY, NodeKeys, NodeKeysError};
use cmtp_spec::EntryType;

use crate::Node;
use crate::archive::ArchiveState;
use crate::error::{NodeError, unless_full};
use crate::listeners::tunnel::admits_fewer;
use crate::postponed::Postponed;
use crate::recovery::NodeNotes;
use crate::repeat::Removals;
use crate::routes::RouteServices;
use crate::routes::local::{BuiltIns, Local};
use crate::warnings::{WarningSubject, clock_behind, warn_late_keys};

/// The services and the NATS connection that routes lead to. They outlive reloads.
pub(super) struct Backends {
    pub(super) local: Local,
    pub(super) bus: Option<Bus>,
}

/// A configuration whose services are open, and that is not yet in force.
pub(super) struct Prepared {
    pub(super) live: LiveConfig,
    pub(super) services: RouteServices,
}

impl Node {
    /// Applies a new configuration to new requests: names, routes, the body limit, journal modes
    /// and identity providers.
    ///
    /// Connections stay open. Settings that need a restart, such as the address, the data directory
    /// and whether NATS is used, are not applied. Returns the keys of those that differ.
    ///
    /// # Errors
    /// [`NodeError`] names the cause. The old configuration stays in force.
    pub async fn reload(&self, config: &Config) -> Result<Vec<&'static str>, NodeError> {
        let mut noted = self.changing.lock().await;
        let (before, keys) = (self.pipeline.live(), self.pipeline.iam.keys.get());
        let live = live(config, &self.backends, &before.issuers, &keys)?;
        let before = &before.config;
        // A reload that changes nothing is not journalled.
        if *noted != Some(digest(config)) {
            self.pipeline.ledger.note(EntryType::CONFIG, config.to_toml().as_bytes()).await?;
            *noted = Some(digest(config));
        }
        self.enrol_listener(config).await?;
        self.set_live(live);
        // The permit for local users lasts until a restart.
        if let (Some(bus), config::Bus::Nats(url)) = (&self.backends.bus, &config.bus)
            && !would_expose_bus(config, &self.pipeline.iam.policies.local_apis)
        {
            bus.reach(url);
        }
        self.revoke_unsupported().await?;
        Ok(keys_that_need_restart(before, config))
    }

    /// Switches to the keys in the data directory if their list is newer, and returns whether it
    /// is.
    ///
    /// # Errors
    /// [`NodeError`] names the cause. The old keys stay in use.
    pub async fn renew_keys(&self) -> Result<bool, NodeError> {
        let _changing = self.changing.lock().await;
        let data = self.data.clone();
        let reading = tokio::task::spawn_blocking(move || NodeKeys::load(&data));
        let lost = || NodeKeysError::Lost { path: self.data.clone() };
        let newer = Arc::new(reading.await.map_err(|_panicked| lost())??);
        let number = newer.list().number;
        if newer.public() != self.did() {
            return Err(NodeKeysError::OtherRoot { path: self.data.clone() }.into());
        }
        let current = self.pipeline.iam.keys.get();
        if number <= current.list().number {
            // The last switch may have failed at this step.
            return self.enrol_listener(&self.pipeline.live().config).await.map(|()| false);
        }
        let before = self.pipeline.live();
        let note = Draft::note(EntryType::KEYS, &newer.key_list().to_bytes());
        let note = note.map_err(RebuildError::from)?;
        let live = live(&before.config, &self.backends, &before.issuers, &newer)?;
        // Announce the new keys first, so that clients can verify the seals that follow.
        self.announce(&newer, live);
        tokio::time::sleep(KEYS_ANNOUNCEMENT_DELAY).await;
        let last = self.pipeline.ledger.journal.last_time();
        let replaced = before.keys.layer_key().public();
        let is_over = |listed: &&ListedKey| listed.key == replaced && listed.not_after <= last;
        if let Some(ended) = newer.list().keys.iter().find(is_over) {
            warn_late_keys(ended.not_after, last);
        }
        self.pipeline.ledger.journal.begin(Arc::clone(&newer), vec![note]);
        let noted = self.pipeline.ledger.journal.noted().await.map_err(RebuildError::from);
        noted.or_else(unless_full)?;
        self.attempt(Postponed::Retirement).await?;
        self.enrol_listener(&before.config).await?;
        tracing::info!(number, "switched to a new key list");
        Ok(true)
    }

    /// [DOR-21] Makes the listener's policy match the public APIs of `config` and the current keys.
    pub(super) async fn enrol_listener(&self, config: &Config) -> Result<(), NodeError> {
        let policy = ListenerPolicy::new(config, &self.pipeline.iam.keys.get())?;
        self.pipeline.iam.policies.set_listener(&self.pipeline.ledger, policy).await
    }

    /// Sends new keys to clients and services, and uses them for tokens and new requests.
    pub(super) fn announce(&self, keys: &Arc<NodeKeys>, live: Prepared) {
        if let Some(bus) = &self.backends.bus {
            bus.renew(Arc::clone(keys));
        }
        self.pipeline.log.keep_marked(keys.list().marks().collect());
        self.set_live(live);
        self.pipeline.iam.keys.replace(Arc::clone(keys));
    }

    /// Activates `live`. Its upstreams keep their addresses and their failures.
    pub(super) fn set_live(&self, Prepared { live, services }: Prepared) {
        services.inherit(&self.route_services());
        self.inner_calls.start_if_needed(&live.config, &self.pipeline, self.backends.bus.as_ref());
        // These go first, so that a reader of the new configuration never gets the old services.
        self.route_services.send_replace(Arc::new(services));
        let closes_tunnels = admits_fewer(&self.pipeline.live().config, &live.config);
        self.pipeline.set_live(live);
        if closes_tunnels {
            self.tunnels.close_now();
        }
    }

    /// Checks twice a second for new keys in the data directory, and for a clock that was set back.
    /// Never returns.
    pub async fn keep_keys(&self) {
        let mut every = tokio::time::interval(POLL_INTERVAL);
        let mut seen = None;
        loop {
            every.tick().await;
            self.check_clock();
            let stamp = NodeKeys::stamp(&self.data).await;
            if stamp == seen {
                continue;
            }
            match self.renew_keys().await {
                Ok(_is_newer) => {
                    seen = stamp;
                    self.set_warning(WarningSubject::Keys, None);
                }
                // The cause can pass without changing the file's stamp, so retry at the next poll.
                Err(error) => {
                    let warning = format!("the previous keys stay in use: {error}");
                    self.set_warning(WarningSubject::Keys, Some(warning));
                }
            }
        }
    }

    /// Warns if the clock is earlier than the journal's last entry.
    fn check_clock(&self) {
        self.set_warning(WarningSubject::Clock, clock_warning(&self.pipeline.ledger.journal));
    }

    /// Keeps the warning about the clock current, on a node that does not watch its keys. Never
    /// returns.
    pub(super) async fn keep_clock_checked(&self) {
        let mut every = tokio::time::interval(POLL_INTERVAL);
        loop {
            every.tick().await;
            self.check_clock();
        }
    }
}

/// Logs the APIs that pass WebSockets, because a policy that permits writes also permits those.
pub(super) fn log_websocket_apis(config: &Config) {
    let apis: Vec<_> = config.websocket_apis().iter().map(ToString::to_string).collect();
    if !apis.is_empty() {
        tracing::info!(
            apis = apis.join(","),
            "callers who may write to these APIs may open WebSockets"
        );
    }
}

/// Returns a warning if the clock is earlier than the last entry of `journal`.
pub(super) fn clock_warning(journal: &Journal) -> Option<String> {
    let last = journal.last_time();
    is_in_future(last).then(|| clock_behind(now(), last))
}

/// Builds the runtime state for `config`. Existing identity providers keep their cached keys.
pub(super) fn live(
    config: &Config,
    backends: &Backends,
    issuers: &Issuers,
    keys: &Arc<NodeKeys>,
) -> Result<Prepared, NodeError> {
    config.check()?;
    let Backends { local, bus } = backends;
    check_removals(config, &local.shared)?;
    let issuers = Arc::new(reopen_issuers(issuers, config)?);
    let (services, routes) = RouteServices::open(config, local, bus.as_ref(), keys)?;
    let live = LiveConfig {
        issuers,
        keys: Arc::clone(keys),
        names: Box::new(Names::new(config.names.clone(), local.shared.registrar.clone())),
        routes,
        journal_mode: config.journal.mode,
        session: config.session.clone(),
        // An embedding program may have set these inconsistently.
        body_max: config.body_max.min(config.limits.body_max).min(config.limits.body_memory_max),
        is_rehearsal: ArchiveState::of(&config.data).is_test(),
        config: config.clone(),
    };
    Ok(Prepared { live, services })
}

/// [ISS-33] Fails if `config` would lift a user's removal. A removal has only a hash, so any may be a user's.
fn check_removals(config: &Config, shared: &BuiltIns) -> Result<(), NodeError> {
    if config.issuers.is_empty() {
        return Ok(());
    }
    // [LOG-30] A restored node, which is never a cluster's member, repeats its lost removals only after this check.
    let lost = match shared.consensus {
        None => Removals::waiting_in(&config.data)?,
        Some(_) => Removals::default(),
    };
    if !lost.has_removed_key() && shared.sessions.sessions.removed_keys().is_empty() {
        return Ok(());
    }
    if let Some(previous) = lost.user_ids() {
        return Ok(user_ids::check(config, &previous)?);
    }
    let index = shared.state.rows().index();
    // Damage to the entry must not stop a node whose configuration is unchanged.
    if NodeNotes::read(index).is_ok_and(|it| it.config == Some(digest(config))) {
        return Ok(());
    }
    // Without a readable entry, every provider counts as new.
    let entry = NodeNotes::latest(&shared.journal.history(), index, EntryType::CONFIG, None);
    let entry = entry.ok().flatten().map(|it| it.content).unwrap_or_default();
    Ok(user_ids::check(config, &user_ids::in_entry(&String::from_utf8_lossy(&entry)))?)
}

/// Returns the digest that identifies a configuration.
pub(super) fn digest(config: &Config) -> Digest {
    Digest::of(config.to_toml().as_bytes())
}

/// Interval between checks of the keys on disk.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

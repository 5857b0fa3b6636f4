//! Node startup and crash recovery.

use std::sync::Arc;

use cmtp_server_builtin::consensus::ConsensusService;
use cmtp_server_builtin::contracts::Assembly;
use cmtp_server_builtin::events::channels::Channels;
use cmtp_server_builtin::events::jetstream::AuditStream;
use cmtp_server_builtin::evidence::erase::Eraser;
use cmtp_server_builtin::evidence::log::LogService;
use cmtp_server_builtin::floors::Floors;
use cmtp_server_builtin::names::Registrar;
use cmtp_server_builtin::operator::OperatorService;
use cmtp_server_builtin::sessions::SessionService;
use cmtp_server_builtin::state::{self, State};
use cmtp_server_builtin::team::TeamService;
use cmtp_server_core::access::Iam;
use cmtp_server_core::access::issuers::Issuers;
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::access::peers::Peers;
use cmtp_server_core::access::policies::ActivePolicies;
use cmtp_server_core::access::sessions::{GrantLimits, Grants, Sessions};
use cmtp_server_core::config::{CLUSTER, Config, INDEX, JOURNAL, LOG};
use cmtp_server_core::pipeline::{Pipeline, Subsystems};
use cmtp_server_core::service::Services;
use cmtp_server_core::service::order::Order;
use cmtp_server_core::upstream::nats::Bus;
use cmtp_server_core::upstream::peer::Links;
use cmtp_server_store::api_keys::ApiKeyFile;
use cmtp_server_store::clock::now;
use cmtp_server_store::cluster::Consensus;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{Draft, Journal, JournalConfig, JournalReport, RecoveredJournal};
use cmtp_server_store::ledger::{Ledger, RebuildError};
use cmtp_server_store::log::{Cosigners, KnownCheckpoints, LogConfig, LogError, TransparencyLog};
use cmtp_server_store::node_keys::{CurrentKeys, NodeKeys, format, upgrade_keys};
use cmtp_server_store::quota::Quota;
use cmtp_server_store::task_creators::TaskCreators;
use cmtp_server_store::writes::Writes;
use cmtp_spec::{SECOND, limits};
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::Node;
use crate::archive::Archiving;
use crate::backup;
use crate::error::{NodeError, unless_full};
use crate::inner_calls::InnerCalls;
use crate::listeners::tunnel::Tunnels;
use crate::lost_entries::FailOn;
use crate::monitor::{Counters, Monitor};
use crate::peer_files::read_peers;
use crate::postponed::Postponed;
use crate::recovery::{NodeNotes, RecoveredState, derive_rows};
use crate::reload::{Backends, Prepared, live, log_websocket_apis};
use crate::routes::local::{BuiltIns, Local};

/// The storage and the connections that a node is assembled on.
pub(super) struct Foundation<'a> {
    pub(super) keys: Arc<NodeKeys>,
    pub(super) policies: ActivePolicies,
    pub(super) counters: Counters,
    pub(super) index: Arc<Index>,
    pub(super) journal: Arc<Journal>,
    pub(super) log: Arc<TransparencyLog>,
    pub(super) grants: Grants,
    /// The time at which a successor log was opened, in microseconds since 1970.
    pub(super) followed: Option<u64>,
    /// Whether first attempts of writes wait after that time too.
    pub(super) pauses_writes: bool,
    pub(super) report: JournalReport,
    pub(super) bus: Option<Bus>,
    /// Identity providers whose keys are already cached.
    pub(super) issuers: &'a Issuers,
    pub(super) cluster: Option<Arc<Consensus>>,
}

impl Node {
    /// Opens a node with only the built-in services. See [`Node::open_with`].
    ///
    /// # Errors
    /// [`NodeError`] names the cause.
    pub async fn open(config: &Config) -> Result<Self, NodeError> {
        Self::open_with(config, Services::default()).await
    }

    /// Opens the node: loads or creates its keys, replays its journal and connects to NATS.
    ///
    /// Messages that a crash left unfinished are closed first. A dispatched write gets
    /// `outcome-unknown`, and a stream is cut.
    ///
    /// # Errors
    /// [`NodeError`] names the cause.
    pub async fn open_with(config: &Config, services: Services) -> Result<Self, NodeError> {
        #[inline(never)]
        fn boxed(config: &Config, services: Services) -> BoxFuture<'_, Result<Node, NodeError>> {
            Box::pin(Node::open_alone(config, services))
        }
        boxed(config, services).await
    }

    async fn open_alone(config: &Config, services: Services) -> Result<Self, NodeError> {
        let keys = Arc::new(NodeKeys::load_or_create(&config.data)?);
        // [CLU-1]
        if keys.is_member() || config.data.join(CLUSTER).exists() {
            return Err(NodeError::Member { data: config.data.clone() });
        }
        let policies = ActivePolicies::open(config, ListenerPolicy::new(config, &keys)?)?;
        let peers = read_peers(&config.data)?;
        let counters = Counters::default();
        let folder = config.data.join(JOURNAL);
        let found = RecoveredJournal::recover(&folder, config.journal.segment_bytes, &keys)?;
        format::record(&config.data);
        let (index, recovered) = read(config, &found, &keys)?;
        let RecoveredState { notes, grants, erased, unfinished } = recovered;
        policies.check(notes.policy)?;
        check_backup(config, &grants)?;
        upgrade_keys(&config.data)?;
        let journal = JournalConfig {
            folder,
            segment_bytes: config.journal.segment_bytes,
            merge_delay: config.log.merge_delay,
            metrics: counters.journal.clone(),
            index: Arc::clone(&index),
            derive_rows,
        };
        let report = found.report().clone();
        let journal = Arc::new(Journal::start(&journal, Arc::clone(&keys), found)?);
        let pauses_writes = backup::promises_pause(&config.data);
        let (log, followed) = open_log(config, &keys, &journal, &index, &notes).await?;
        let log = Arc::new(log);
        let bus = Bus::open(&config.bus, &keys, counters.bus.clone()).await?;
        let foundation = Foundation {
            keys: Arc::clone(&keys),
            policies,
            counters,
            index,
            journal,
            log: Arc::clone(&log),
            grants,
            followed: followed.or(notes.followed),
            pauses_writes,
            report,
            bus,
            issuers: &Issuers::default(),
            cluster: None,
        };
        let node = Self::assemble(config, services, foundation)?;
        node.attempt(Postponed::Erasures(erased)).await?;
        node.close_unfinished(unfinished).await?;
        node.attempt(Postponed::Config).await?;
        let Pipeline { iam, ledger, .. } = &*node.pipeline;
        iam.policies.journal_initial(ledger, notes.policy).await.or_else(unless_full)?;
        log.sign_first();
        node.attempt(Postponed::Retirement).await?;
        node.revoke_unsupported().await?;
        node.repeat_removals().await?;
        match node.apply_peers(peers).await {
            Err(NodeError::Rebuild(error)) => unless_full(error)?,
            applied => applied?,
        }
        Ok(node)
    }

    /// Builds the services and the pipeline. Journals nothing.
    pub(super) fn assemble(
        config: &Config,
        services: Services,
        foundation: Foundation<'_>,
    ) -> Result<Self, NodeError> {
        let Foundation {
            keys,
            policies,
            counters,
            index,
            journal,
            log,
            grants,
            followed,
            pauses_writes,
            report,
            bus,
            issuers,
            cluster,
        } = foundation;
        let secret = keys.derived("erased writes");
        let writes = Writes::open(Arc::clone(&index), &secret, config.limits.writes_max);
        let writes = Arc::new(writes.map_err(RebuildError::from)?);
        let most =
            GrantLimits { grants: config.limits.grants_max, personas: config.limits.personas_max };
        let sessions = Arc::new(Sessions::new(Arc::clone(&journal), grants.with_limits(most))?);
        let rows = state::Rows::of_node(&index, &keys);
        let setbacks = Arc::clone(rows.setbacks());
        let state = State::new(rows.clone(), journal.follow());
        let eraser = Eraser::new(
            keys.public(),
            Arc::clone(&journal),
            Arc::clone(&writes),
            state.clone(),
            Some(Arc::clone(&sessions)),
        )
        .in_cluster(cluster.clone());
        let current = CurrentKeys::new(Arc::clone(&keys));
        let assembly =
            Assembly::new(keys.public(), state.clone(), journal.follow(), config.compiler);
        let shared = BuiltIns {
            assembly: Arc::new(assembly),
            state,
            registrar: Registrar::new(Arc::clone(&index)),
            channels: Channels::new(rows, journal.follow()),
            eraser: Arc::new(eraser),
            log: Arc::new(LogService {
                log: Arc::clone(&log),
                journal: journal.follow(),
                keys: current.watch(),
                prover: Semaphore::new(1),
                authority: Default::default(),
            }),
            sessions: Arc::new(SessionService {
                sessions: Arc::clone(&sessions),
                node: keys.public(),
            }),
            team: Arc::new(TeamService::new(
                Arc::clone(&sessions),
                current.clone(),
                cluster.clone(),
            )),
            operator: Arc::new(OperatorService::new(current.clone(), Arc::clone(&sessions))),
            consensus: cluster.clone().map(|consensus| {
                Arc::new(ConsensusService {
                    consensus,
                    keys: current.clone(),
                    journal: journal.follow(),
                })
            }),
            journal: journal.follow(),
        };
        let publishing = publish(config, bus.as_ref(), &journal, &counters)?;
        let backends = Backends { local: Local::open(shared, services, config), bus };
        let Prepared { live, services } = live(config, &backends, issuers, &keys)?;
        let (route_services, monitored) = watch::channel(Arc::new(services));
        log_websocket_apis(config);
        log.keep_marked(keys.list().marks().collect());
        let no_writes_until = followed.map(writes_resume_at);
        let quota = Quota::new(
            config.limits.address_journal_max,
            config.journal.segment_bytes,
            journal.reserve().free(),
        );
        let peers = Peers::open(Arc::clone(&index), &journal).map_err(RebuildError::from)?;
        let tasks = Arc::new(TaskCreators::new(Arc::clone(&journal), Arc::clone(&index)));
        let order = Order::new(index, &journal, setbacks);
        let ledger = Ledger::new(journal, writes, quota, no_writes_until).pausing(pauses_writes);
        let iam = Iam { keys: current, sessions, policies, peers };
        let subsystems =
            Subsystems { iam, ledger, order, tasks, log, links: Links::new(&config.data) };
        let pipeline = Arc::new(Pipeline::new(subsystems, config.limits.clone(), live));
        let witnesses = config.log.witnesses.iter().map(|witness| witness.key.clone()).collect();
        let publishes = publishing.is_some();
        let monitor =
            Monitor::new(Arc::clone(&pipeline), monitored, counters, publishes, witnesses, cluster);
        let monitor = Arc::new(monitor);
        // A weak reference avoids a cycle, because the node owns its services.
        let watched = Arc::downgrade(&monitor);
        backends.local.shared.operator.shows(move || Some(watched.upgrade()?.status()));
        let inner_calls = InnerCalls::default();
        inner_calls.start_if_needed(config, &pipeline, backends.bus.as_ref());
        let archiving = Archiving::open(config, &pipeline, &monitor)?;
        if let Some(fleet) = archiving.as_ref().and_then(|it| it.fleet.as_ref()) {
            backends.local.membership.get_or_init(|| Arc::clone(fleet));
        }
        Ok(Self {
            inner_calls,
            tunnels: Tunnels::new(config, pipeline.limits.clone()),
            archiving,
            pipeline,
            changing: tokio::sync::Mutex::default(),
            postponed: parking_lot::Mutex::default(),
            backends,
            route_services,
            _publishing: publishing,
            monitor,
            data: config.data.clone(),
            report,
        })
    }

    /// Revokes the sessions that the identity providers in force no longer support.
    pub(super) async fn revoke_unsupported(&self) -> Result<(), RebuildError> {
        let ended = self.pipeline.iam.sessions.end_unsupported(&self.pipeline.live().issuers);
        self.attempt(Postponed::Revocations(ended)).await
    }
}

/// Opens the index and recovers the node's state. A damaged index is rebuilt from the journal.
fn read(
    config: &Config,
    found: &RecoveredJournal,
    keys: &NodeKeys,
) -> Result<(Arc<Index>, RecoveredState), RebuildError> {
    // [JRN-22] A new log tells callers and auditors of the loss.
    let fail_on = if config.follow_log { FailOn::DamagedEntries } else { FailOn::MissingKeys };
    let recover =
        |index| RecoveredState::read(found, &state::Rows::of_node(&index, keys), now(), fail_on);
    let index = Arc::new(open_index(config, found));
    match recover(Arc::clone(&index)) {
        Err(RebuildError::Index(error)) => index.distrust(&error),
        recovered => return Ok((index, recovered?)),
    }
    drop(index);
    let index = Arc::new(open_index(config, found));
    let recovered = recover(Arc::clone(&index))?;
    Ok((index, recovered))
}

/// Opens the index. If its file is not writable, as on a full disk, it stays in memory until a
/// restart.
pub(super) fn open_index(config: &Config, found: &RecoveredJournal) -> Index {
    let path = config.data.join(INDEX);
    Index::open(&path, found.seals()).unwrap_or_else(|error| {
        tracing::warn!(%error, path = %path.display(), "cannot open the index file; keeping the index in memory until the next restart");
        Index::in_place_of(path)
    })
}

/// Starts publishing journal entries to JetStream, if configured.
fn publish(
    config: &Config,
    bus: Option<&Bus>,
    journal: &Journal,
    counters: &Counters,
) -> Result<Option<AbortOnDropHandle<()>>, NodeError> {
    if !config.audit.stream {
        return Ok(None);
    }
    let bus = bus.ok_or(NodeError::NoBusForAudit)?;
    // The log may have just been started, so read its number now.
    let (node, log) = (journal.signing().public(), journal.log_number());
    let stream =
        AuditStream::new(bus, journal.follow(), &node, log, config.audit, counters.audit.clone());
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(stream.run()))))
}

/// [LOG-30] Fails if the node would start on a backup, and admit callers who may have been removed since.
fn check_backup(config: &Config, grants: &Grants) -> Result<(), NodeError> {
    let data = &config.data;
    if config.follow_log || !backup::needs_restore(data) {
        return Ok(());
    }
    let has_keys = ApiKeyFile::apis_in_node(data)
        .into_iter()
        .any(|api| ApiKeyFile::in_node(data, &api).list().is_ok_and(|it| !it.is_empty()));
    if has_keys || grants.team.size() > 0 {
        return Err(NodeError::Backup { data: data.clone() });
    }
    Ok(())
}

/// Opens the journal's transparency log, and passes the journal its first notes.
///
/// After `--follow-log`, or in a backup of a running node, starts a new log and also returns its
/// start time.
async fn open_log(
    config: &Config,
    keys: &Arc<NodeKeys>,
    journal: &Journal,
    index: &Index,
    notes: &NodeNotes,
) -> Result<(TransparencyLog, Option<u64>), NodeError> {
    let number = journal.log_number();
    let root = config.data.join(LOG);
    let mut cosigners = Cosigners::new(&config.log.witnesses);
    let past = KnownCheckpoints::gather(&root, keys, number, &mut cosigners)?;
    let open = |number: u32, past: &KnownCheckpoints, cosigners: Cosigners| {
        let folder = root.join(number.to_string());
        let interval = config.log.interval;
        let log = LogConfig { number, folder: &folder, interval, past };
        Ok::<_, NodeError>(TransparencyLog::open(
            &log,
            keys.log_signer(number)?,
            journal.follow(),
            cosigners,
        )?)
    };
    let is_lost = config.follow_log || backup::is_copy(&config.data);
    let mut missing = notes.missing(keys)?;
    if !is_lost || journal.follow().durable() == 0 {
        journal.begin(Arc::clone(keys), missing);
        return open(number, &past, cosigners).map(|log| (log, None));
    }
    // [LOG-19] The new log's first entry cites the newest checkpoint known to exist anywhere.
    let (number, text) = past.next(number, &journal.follow(), keys)?;
    tracing::warn!(number, "{}", restore_notice(config.follow_log));
    tracing::warn!(
        "if cmtpd restore had neither the replaced data nor an archive, values erased after the backup are back, and later blocks and policies are lost; in that case, repeat those changes"
    );
    for api in ApiKeyFile::apis_in_node(&config.data) {
        // The listener reports a lost or damaged file.
        let Ok(keys) = ApiKeyFile::in_node(&config.data, &api).list() else { continue };
        let names: Vec<_> = keys.iter().map(|key| key.name.as_str()).collect();
        tracing::warn!(
            api = api.as_str(),
            keys = names.join(" "),
            "these API keys of the backup work; check for ones that you have removed since"
        );
    }
    let mut opened = Draft::opened(number, text.as_bytes()).map_err(RebuildError::from)?;
    opened.message_id = Floors::next_id(index).map_err(RebuildError::from)?;
    // [LOG-19] The key list follows in the same commit. In the old log, it would take the index of a
    // lost entry.
    missing.insert(usize::from(!notes.opened), opened);
    journal.rotate(Arc::clone(keys), missing).await.map_err(RebuildError::from)?;
    let log = open(number, &KnownCheckpoints::default(), Cosigners::new(&config.log.witnesses))?;
    backup::settle(&config.data).map_err(LogError::from)?;
    Ok((log, Some(now())))
}

/// [LOG-19] Returns the time by which all ids in the lost part of the journal have expired.
const fn writes_resume_at(followed: u64) -> u64 {
    followed.saturating_add(limits::ID_WINDOW * SECOND)
}

/// Returns the log line for a restore. `follow_log` is whether `--follow-log` was passed.
fn restore_notice(follow_log: bool) -> String {
    let advice = if follow_log { "; use --follow-log for one start only" } else { "" };
    format!(
        "restored from a backup: starting a new log and rejecting retried writes for an hour{advice}"
    )
}

#[cfg(test)]
mod tests {
    use super::restore_notice;

    #[test]
    fn restore_notice_names_the_flag_only_if_it_was_passed() {
        assert!(restore_notice(true).contains("--follow-log"));
        assert!(!restore_notice(false).contains("--follow-log"));
    }
}

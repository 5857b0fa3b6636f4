//! Health and metrics, as reported by `/healthz`, `/metrics` and `cmtpd status`.

mod load;
mod peers;

use std::path::absolute;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use cmtp_codec::log::{SignedCheckpoint, VerifierKey};
use cmtp_codec::{Digest, PolicyFiles};
use cmtp_server_builtin::operator::{ActiveSettings, NodeStatus};
use cmtp_server_core::access::issuers::key_set_warnings;
use cmtp_server_core::config::{Config, misspelled_resource};
use cmtp_server_core::pipeline::{Pipeline, metrics};
use cmtp_server_core::upstream::nats::{AuditMetrics, BusMetrics};
use cmtp_server_core::upstream::peer::PeerStatus;
use cmtp_server_store::clock::{Micros, now, now_seconds};
use cmtp_server_store::cluster::Consensus;
use cmtp_server_store::journal::{Disk, Journal, JournalMetrics};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use tokio::sync::watch;

use self::load::Load;
use crate::epoch::Standby;
use crate::reload::clock_warning;
use crate::routes::RouteServices;
use crate::summaries::Summaries;
use crate::warnings::Warnings;

/// The source of a node's health and metrics reports.
pub struct Monitor {
    pipeline: Arc<Pipeline>,
    route_services: watch::Receiver<Arc<RouteServices>>,
    counters: Counters,
    load: Load,
    pub(super) warnings: Warnings,
    /// Whether entries are published to JetStream.
    publishes: bool,
    /// The witnesses that cosign the log.
    witnesses: Vec<VerifierKey>,
    cluster: Option<Arc<Consensus>>,
    /// The time of the oldest entry without a timestamp in microseconds since 1970, or 0 if there is none.
    pub(super) oldest_unstamped: AtomicU64,
    /// The number of entries in the archive.
    pub(super) archived: AtomicU64,
    pub(super) has_archive: AtomicBool,
    /// Whether the node must not serve until it has heard from its fleet.
    pub(super) awaits_fleet: watch::Sender<bool>,
}

/// Metrics of the subsystems outside the request pipeline.
#[derive(Clone, Default)]
pub(super) struct Counters {
    pub(super) journal: JournalMetrics,
    pub(super) bus: BusMetrics,
    pub(super) audit: AuditMetrics,
    /// The warnings of a cluster's member, which outlast its epochs.
    pub(super) member_warnings: Arc<Warnings>,
    started: StartTime,
}

/// The start of the process, in seconds since 1970.
#[derive(Clone, Copy)]
struct StartTime(u64);

impl Default for StartTime {
    fn default() -> Self {
        Self(now_seconds())
    }
}

/// The cardinality is low, because the operator configures the witnesses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Witness {
    witness: String,
}

impl Monitor {
    pub(super) fn new(
        pipeline: Arc<Pipeline>,
        route_services: watch::Receiver<Arc<RouteServices>>,
        counters: Counters,
        publishes: bool,
        witnesses: Vec<VerifierKey>,
        cluster: Option<Arc<Consensus>>,
    ) -> Self {
        let (warnings, oldest_unstamped, archived, has_archive, awaits_fleet) = Default::default();
        Self {
            pipeline,
            route_services,
            counters,
            load: Load::default(),
            warnings,
            publishes,
            witnesses,
            cluster,
            oldest_unstamped,
            archived,
            has_archive,
            awaits_fleet,
        }
    }

    /// Returns the full status report for the operator.
    pub(super) fn status(&self) -> NodeStatus {
        let responses = self.pipeline.metrics.responses();
        NodeStatus {
            requests_per_minute: Some(self.load.query(Instant::now(), responses)),
            trouble: self.trouble(),
            warnings: self.warnings(),
            metrics: self.metrics_text(),
            peers: self.peers(),
            settings: self.settings(),
        }
    }

    /// Updates the current rate of requests. Call it once a second.
    pub(super) fn sample_load(&self) {
        self.load.sample(Instant::now(), self.pipeline.metrics.responses());
    }

    fn route_services(&self) -> Arc<RouteServices> {
        Arc::clone(&self.route_services.borrow())
    }

    fn peers(&self) -> Vec<PeerStatus> {
        self.pipeline.links.status(&self.pipeline.iam.peers)
    }

    fn settings(&self) -> ActiveSettings {
        let (live, iam) = (self.pipeline.live(), &self.pipeline.iam);
        let config = Config {
            names: live
                .config
                .names
                .iter()
                .take(NAMES_MAX)
                .map(|(name, target)| (name.clone(), target.clone()))
                .collect(),
            routes: live.config.routes.clone(),
            session: live.config.session.clone(),
            // The operator's commands have another working directory.
            policy: absolute(live.config.policy_folder()).ok(),
            ..Config::new(&live.config.data)
        };
        // Without policies, the listing is empty.
        let files =
            PolicyFiles::from_listing(iam.policies.get().policies().note()).unwrap_or_default();
        let digest = |bytes: &[u8]| Digest::of(bytes).to_string();
        ActiveSettings {
            config: config.to_toml(),
            console: live.config.console.clone(),
            general_tabs: live.config.console.as_ref().map(|_| live.config.general_tabs()),
            policy_files: files
                .iter()
                .map(|(name, text)| (name.to_owned(), digest(text)))
                .collect(),
            peers_digest: digest(&iam.peers.list().to_note()),
            retention_age: live.config.retention.age.map(|it| it.as_secs()),
            retention_log_age: live.config.retention_log_age.map(|it| it.as_secs()),
        }
    }

    pub(super) fn set_awaits_fleet(&self, awaits: bool) {
        self.pipeline.traffic.awaits_fleet.store(awaits, Ordering::Release);
        self.awaits_fleet.send_replace(awaits);
    }

    /// Returns the reason why the node cannot serve requests, if any.
    pub fn trouble(&self) -> Option<String> {
        let is_draining = || self.pipeline.traffic.is_leaving();
        let is_waiting = *self.awaits_fleet.borrow();
        // Commits that wait for other members look like a stall of this member's disk.
        let outage = self.cluster.as_ref().and_then(|cluster| cluster.status().outage());
        outage
            .or_else(|| journal_trouble(&self.pipeline.ledger.journal))
            .or_else(|| is_waiting.then(|| NOT_CERTIFIED.to_owned()))
            .or_else(|| is_draining().then(|| "the node is shutting down".to_owned()))
    }

    /// Returns the active warnings, one sentence each.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut all = self.warnings.lines();
        all.extend(self.counters.member_warnings.lines());
        all.extend(self.counters.bus.troubles.lines());
        all.extend(key_set_warnings(&self.pipeline.live().issuers));
        let services = self.route_services();
        all.extend(services.warnings());
        all.extend(self.pipeline.crowded_routes());
        all.extend(services.proofs.exporter.trouble());
        all.extend(self.pipeline.ledger.trouble());
        all.extend(self.pipeline.ledger.wait(now()));
        all.extend(self.pipeline.iam.policies.trouble());
        let decider = self.pipeline.iam.policies.get();
        let resources = decider.policies().resources();
        all.extend(misspelled_resource(&self.pipeline.live().config, resources));
        all.extend(self.peers().iter().filter_map(peers::warning));
        all.extend(self.cluster.iter().flat_map(|cluster| cluster.status().warnings()));
        all
    }

    /// Returns all metrics as OpenMetrics text.
    pub fn metrics_text(&self) -> String {
        metrics::text(|registry| {
            let Pipeline { iam, metrics, traffic, ledger, .. } = &*self.pipeline;
            let health = HealthReport {
                is_healthy: self.trouble().is_none(),
                warnings: self.warnings().len(),
            };
            self.counters.register_health(registry, &ledger.journal, health);
            self.cluster.iter().for_each(|cluster| cluster.status().register(registry));
            metrics.register(registry, traffic.exchanges.len());
            iam.policies.register(registry);
            self.counters.journal.register(registry);
            self.register_log(registry);
            peers::register(registry, &self.peers());
            self.route_services().metrics.register(registry);
            self.counters.bus.register(registry);
            if self.publishes {
                self.counters.audit.register(registry, ledger.journal.follow().durable());
            }
        })
    }

    fn register_log(&self, registry: &mut Registry) {
        let tree = self.pipeline.log.checkpoint();
        register_lengths(registry, self.pipeline.ledger.journal.entries(), tree.size);
        if self.pipeline.live().config.timestamp.is_some() {
            let oldest = self.oldest_unstamped.load(Ordering::Relaxed);
            let age = if oldest == 0 { 0 } else { Micros(now()).since(oldest).as_secs() };
            let help = "Age of the oldest entry that no timestamp covers, or 0 if there is none";
            registry.register_with_unit("log_unstamped_age", help, Unit::Seconds, gauge(age));
        }
        let config = &self.pipeline.live().config;
        if config.console.is_some() {
            let summaries = Summaries::new(&config.data, self.pipeline.ledger.journal.follow());
            let help = "Number of entries that the console has yet to make Bloom filters for";
            registry.register("filter_lag", help, gauge(summaries.filter_lag()));
        }
        if self.has_archive.load(Ordering::Relaxed) {
            let lag = self
                .pipeline
                .ledger
                .journal
                .entries()
                .saturating_sub(self.archived.load(Ordering::Relaxed));
            registry.register(
                "archive_lag",
                "Number of durable entries that the archive lacks",
                gauge(lag),
            );
        }
        if self.witnesses.is_empty() {
            return;
        }
        let signed = SignedCheckpoint::parse(&tree.note).ok();
        let cosigned: Family<Witness, Gauge> = Family::default();
        for key in &self.witnesses {
            let line = signed.as_ref().and_then(|signed| signed.signed_by(key).ok().flatten());
            let witness = Witness { witness: key.name().to_owned() };
            cosigned.get_or_create(&witness).set(line.is_some().into());
        }
        let help = "Whether this witness cosigned the last checkpoint";
        registry.register("log_cosigned", help, cosigned);
    }
}

/// A summary of a node's health.
struct HealthReport {
    is_healthy: bool,
    warnings: usize,
}

impl Counters {
    fn register_health(&self, registry: &mut Registry, journal: &Journal, health: HealthReport) {
        let help = "Start time of the node since the Unix epoch";
        registry.register_with_unit("start_time", help, Unit::Seconds, gauge(self.started.0));
        let help = "Whether the node serves requests; if not, /healthz gives the reason";
        registry.register("healthy", help, gauge(health.is_healthy.into()));
        let help = "Number of active warnings, which /healthz lists";
        registry.register("warnings", help, gauge(health.warnings as u64));
        let help = "Whether the journal accepts entries";
        registry.register(
            "journal_writable",
            help,
            gauge(journal_trouble(journal).is_none().into()),
        );
        // Querying a stalled disk would block the scrape too.
        let is_stalled = journal.condition().stall().is_some();
        let disk = if is_stalled { None } else { journal.reserve().disk() };
        if let Some(Disk { free, size, .. }) = disk {
            let help = "Free space on the journal's disk";
            registry.register_with_unit("disk_free", help, Unit::Bytes, gauge(free));
            let help = "Size of the journal's disk";
            registry.register_with_unit("disk_size", help, Unit::Bytes, gauge(size));
        }
    }
}

impl Standby {
    /// Returns the metrics of a member that does not lead, as OpenMetrics text.
    pub fn metrics_text(&self, cluster: &Consensus, is_healthy: bool) -> String {
        metrics::text(|registry| {
            let journal = self.replica.journal();
            let health = HealthReport { is_healthy, warnings: self.warnings(cluster).len() };
            self.counters.register_health(registry, journal, health);
            cluster.status().register(registry);
            self.counters.journal.register(registry);
            register_lengths(registry, journal.entries(), self.replica.logged());
            self.counters.bus.register(registry);
        })
    }

    /// Returns the warnings of a member that does not lead, one sentence each.
    pub fn warnings(&self, cluster: &Consensus) -> Vec<String> {
        let mut all = self.counters.member_warnings.lines();
        all.extend(self.counters.bus.troubles.lines());
        all.extend(journal_trouble(self.replica.journal()));
        all.extend(clock_warning(self.replica.journal()));
        all.extend(cluster.status().warnings());
        all
    }
}

/// Returns the reason why the journal cannot accept entries, if any.
fn journal_trouble(journal: &Journal) -> Option<String> {
    if let Some(reason) = journal.failure() {
        return Some(format!("the journal failed: {reason}"));
    }
    let condition = journal.condition();
    if let Some(stall) = condition.stall() {
        return Some(format!("the journal's disk has been stalled for {} s", stall.as_secs()));
    }
    condition.shortage().map(|shortage| shortage.to_string())
}

fn register_lengths(registry: &mut Registry, durable: u64, logged: u64) {
    let help = "Number of durable entries in the journal";
    registry.register("journal_length", help, gauge(durable));
    let help = "Number of entries that the transparency log's last checkpoint covers";
    registry.register("log_length", help, gauge(logged));
    let help = "Number of durable entries that no checkpoint covers yet";
    registry.register("log_lag", help, gauge(durable.saturating_sub(logged)));
}

fn gauge(value: u64) -> Gauge {
    let gauge = Gauge::default();
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
    gauge
}

const NOT_CERTIFIED: &str = "the fleet has not certified this node yet, or its archive is unreachable; see `cmtpd fleet status`";

/// Maximum number of configured names in a status. Commands find the others in the configuration file.
const NAMES_MAX: usize = 1_000;

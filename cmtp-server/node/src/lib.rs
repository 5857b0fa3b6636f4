//! The node: startup, recovery, reload, background tasks and monitoring.
//!
//! It opens the store and the services, and builds the pipeline and its routes from the configuration.
//! It also uploads the journal to S3.
//!
//! This crate uses the server's core, store and services, and the client's core and audit. It depends on
//! no extension.
//!
//! Start from [`Node`], and from [`Listener`](listeners::quic::Listener), which serves a node over QUIC.

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

pub mod archive;
pub mod backup;
mod disk;
pub mod epoch;
pub mod erase_closed;
mod error;
pub mod fleet;
mod inner_calls;
pub mod key_history;
pub mod keys;
pub mod lag;
pub mod listeners;
pub(crate) mod lost_entries;
pub(crate) mod monitor;
mod open;
pub mod own_thread;
pub mod peer_files;
mod peers;
mod postponed;
pub mod recovery;
mod reload;
pub mod repair;
pub mod repeat;
pub mod replaced;
pub mod replica;
mod routes;
mod stream_ends;
pub mod summaries;
mod timestamps;
pub mod upload;
pub mod warnings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client_core::Identity;
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_builtin::evidence::log::LogService;
use cmtp_server_builtin::evidence::retention::{
    ClockRules, PruneRules, Retention, Rules, Storage, keep_pruned,
};
use cmtp_server_core::access::issuers::Issuers;
use cmtp_server_core::config::{LOG, stop_delay};
use cmtp_server_core::pipeline::Pipeline;
use cmtp_server_core::pipeline::unauthenticated::refusals::Refusals;
use cmtp_server_store::journal::JournalReport;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::archive::{Archiving, repair_part};
use crate::fleet::Membership;
use crate::inner_calls::InnerCalls;
use crate::listeners::tunnel::Tunnels;
use crate::monitor::Monitor;
use crate::postponed::Postponed;
use crate::reload::Backends;
use crate::routes::RouteServices;
use crate::warnings::WarningSubject;
pub use error::NodeError;

/// A running node with its keys, journal, names and routes. All connections share it.
pub struct Node {
    pipeline: Arc<Pipeline>,
    /// The digest of the last journalled configuration. The lock also serializes reloads and key
    /// changes.
    changing: tokio::sync::Mutex<Option<Digest>>,
    postponed: parking_lot::Mutex<Vec<Postponed>>,
    backends: Backends,
    route_services: watch::Sender<Arc<RouteServices>>,
    /// The task that publishes journal entries to JetStream.
    _publishing: Option<AbortOnDropHandle<()>>,
    inner_calls: InnerCalls,
    tunnels: Tunnels,
    archiving: Option<Archiving>,
    monitor: Arc<Monitor>,
    data: PathBuf,
    report: JournalReport,
}

impl Node {
    /// Returns the identity providers that are currently trusted.
    pub fn issuers(&self) -> Arc<Issuers> {
        Arc::clone(&self.pipeline.live().issuers)
    }

    /// Disables all services except IAM. Sessions can be opened, and other requests get 503.
    pub fn hold_services(&self) {
        self.pipeline.traffic.serve(false);
    }

    /// Enables the services that [`Node::hold_services`] disabled.
    pub fn start_services(&self) {
        self.pipeline.traffic.serve(true);
    }

    /// Returns the time for which a stop only fails the health checks, which is `https.stop-delay-ms`.
    pub fn stop_delay(&self) -> Duration {
        self.pipeline.live().config.https.as_ref().map(stop_delay).unwrap_or_default()
    }

    /// Returns the identity with which the node calls itself or other nodes.
    ///
    /// # Errors
    /// Returns [`NodeError::Key`] if the key's seed is rejected. No such seed is known.
    pub fn identity(&self) -> Result<Identity, NodeError> {
        Ok(self.pipeline.iam.keys.get().identity()?)
    }

    /// Returns the counts of rejections before a token was accepted.
    pub(crate) fn refusals(&self) -> &Refusals {
        &self.pipeline.unauthenticated.refusals
    }

    /// Returns the directory that has one subdirectory per log.
    pub(crate) fn log_root(&self) -> PathBuf {
        self.data.join(LOG)
    }

    /// Returns the node's DID.
    pub fn did(&self) -> PublicKey {
        self.pipeline.iam.keys.did()
    }

    /// Returns the report on the journal as it was when the node opened.
    pub const fn journal_report(&self) -> &JournalReport {
        &self.report
    }

    /// Waits until the journal fails, and returns the reason.
    ///
    /// The node must then exit, because it can no longer acknowledge anything.
    pub async fn failed(&self) -> String {
        self.pipeline.ledger.journal.failed().await
    }

    /// Calls [`Node::summarize`] once a minute. Never returns.
    pub async fn keep_summaries(&self) {
        let mut every = tokio::time::interval(SUMMARY_INTERVAL);
        loop {
            every.tick().await;
            self.summarize().await;
        }
    }

    /// [JRN-9] Journals the rejection counts since the last call as one entry, if there are any.
    pub async fn summarize(&self) {
        let counts = self.refusals().take();
        if counts.is_empty() {
            return;
        }
        let lines = counts.iter().map(|(reason, count)| {
            self.pipeline.metrics.record_rejections(reason.to_string(), *count);
            format!("{reason} {count}\n")
        });
        let text: String = lines.collect();
        if let Err(error) = self.pipeline.ledger.note_refusals(&text).await {
            tracing::warn!(%error, "cannot journal the summary of rejections");
        }
    }

    /// Flushes the journal, signs a final checkpoint, and closes the journal and the log. The node
    /// serves no requests afterwards.
    pub fn close(&self) {
        self.pipeline.ledger.journal.close();
        self.pipeline.log.close();
    }

    /// Runs all background tasks: [`Node::keep_keys`], [`Node::keep_policies`],
    /// [`Node::keep_peers`], [`Node::keep_summaries`], [`Node::keep_outcomes`],
    /// [`Node::keep_timestamps`], [`Node::keep_archive`] and [`Node::keep_retention`]. It also prunes
    /// the journal, warns of damage and of low disk space, and finishes the work that a full disk has
    /// postponed. Never returns.
    pub async fn keep(&self) {
        #[inline(never)]
        fn boxed(this: &Node) -> BoxFuture<'_, ()> {
            Box::pin(this.keep_all())
        }
        boxed(self).await;
    }

    async fn keep_all(&self) {
        tokio::join!(
            self.keep_keys(),
            self.keep_policies(),
            self.keep_peers(),
            self.keep_summaries(),
            self.keep_outcomes(),
            self.keep_postponed(),
            self.keep_timestamps(),
            self.keep_archive(),
            self.keep_retention(),
            self.keep_pruned(),
            self.keep_disk()
        );
    }

    /// Expires messages as configured, at once and then every hour. Never returns.
    pub async fn keep_retention(&self) {
        let Pipeline { ledger, log, .. } = &*self.pipeline;
        let interval = self.pipeline.live().config.log.interval;
        let state = self.backends.local.shared.state.clone();
        let retention =
            Retention::new(Arc::clone(&ledger.journal), Arc::clone(log), interval, state);
        let rules = || {
            let config = &self.pipeline.live().config;
            Rules {
                settings: config.retention,
                clock: ClockRules::of(config),
                is_pruning: config.retention_log_age.is_some(),
            }
        };
        let warn = |warning| self.set_warning(WarningSubject::Retention, warning);
        retention.keep(&self.data, rules, warn).await;
    }

    /// Removes expired entries from the disk, if `retention.log-age` is set. Never returns.
    async fn keep_pruned(&self) {
        let pipeline = Arc::clone(&self.pipeline);
        let data = self.data.clone();
        let fleet = self.archiving.as_ref().and_then(|it| it.fleet.clone());
        let storage = move || {
            Ok(Some(Storage {
                data: data.clone(),
                journal: Arc::clone(&pipeline.ledger.journal),
                index: Arc::clone(pipeline.ledger.writes.index()),
                log: Arc::clone(&pipeline.log),
                listed_size: fleet.as_ref().map_or(0, |it| it.listed_size()),
            }))
        };
        let rules = || std::future::ready(PruneRules::of(&self.pipeline.live().config));
        let warn = |warning| self.set_warning(WarningSubject::Pruning, warning);
        let repair = |part| repair_part(self, part);
        keep_pruned(&self.pipeline.ledger.journal, &self.data, rules, storage, warn, repair).await;
    }

    /// Maintains the table of writes and the current request rate once a second. Never returns.
    ///
    /// If the journal could not accept a write's outcome, this records the outcome as unknown once
    /// the journal recovers. It also forgets writes whose ids have expired.
    ///
    /// Without this task, such an outcome is recorded when the write is retried or the node
    /// restarts, no write is forgotten, and no forwarded write is resumed.
    pub async fn keep_outcomes(&self) {
        let mut every = tokio::time::interval(OUTCOME_INTERVAL);
        let mut resumed = JoinSet::new();
        loop {
            every.tick().await;
            self.monitor.sample_load();
            while resumed.try_join_next().is_some() {}
            for (claimed, intent) in self.pipeline.ledger.close_unclosed().await {
                let pipeline = Arc::clone(&self.pipeline);
                resumed.spawn(async move { pipeline.resume(claimed, intent).await });
            }
            self.pipeline.ledger.forget_writes().await;
        }
    }

    /// Polls the policy directory twice a second, and applies changes. Never returns.
    ///
    /// Without this task, the policies change only through [`Node::reload_policies`].
    pub async fn keep_policies(&self) {
        self.pipeline.iam.policies.keep(&self.pipeline.ledger).await;
    }

    /// Reloads the policy directory now. An error is logged, and leaves the policies unchanged.
    pub async fn reload_policies(&self) {
        self.pipeline.iam.policies.reload(&self.pipeline.ledger).await;
    }
}

#[doc(hidden)]
impl Node {
    /// Returns the pipeline that the listeners pass requests to.
    pub const fn pipeline(&self) -> &Arc<Pipeline> {
        &self.pipeline
    }

    /// Returns the source of inclusion proofs.
    pub const fn log_service(&self) -> &Arc<LogService> {
        &self.backends.local.shared.log
    }

    /// Returns the services of the configuration in force.
    pub fn route_services(&self) -> Arc<RouteServices> {
        Arc::clone(&self.route_services.borrow())
    }

    /// Returns the source of health and metrics reports.
    pub fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// Returns the node's part in its fleet, if it has one.
    pub fn fleet(&self) -> Option<&Arc<Membership>> {
        self.archiving.as_ref()?.fleet.as_ref()
    }

    /// Returns the reason that the policy directory's files are not in force, if they are invalid.
    pub fn policy_error(&self) -> Option<String> {
        self.pipeline.iam.policies.trouble()
    }
}

const OUTCOME_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between rejection summaries: at most 1,440 entries a day, even under a flood.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

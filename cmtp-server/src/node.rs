//! The node: what all connections share.

pub(crate) mod backup;
pub(crate) mod erase_closed;
mod error;
pub(crate) mod keys;
mod monitor;
mod open;
pub(crate) mod rebuilt;
mod reload;
mod warnings;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::Identity;
use cmtp_codec::{Digest, PublicKey, SignatureError};
use tokio_util::task::AbortOnDropHandle;

use crate::config::LOG;
use crate::node::monitor::Monitor;
use crate::node::reload::Backends;
use crate::node::warnings::WarningSubject;
use crate::pipeline::Pipeline;
use crate::pipeline::unauthenticated::refusals::Refusals;
use crate::services::evidence::retention::{Retention, Rules};
use crate::services::iam::issuers::Issuers;
use crate::storage::journal::JournalReport;

pub use error::NodeError;

/// What a node is and knows: keys, journal, names, routes. All connections share it.
pub struct Node {
    pipeline: Arc<Pipeline>,
    /// Held by whoever changes what is in force: the digest of the configuration that the journal noted last.
    changing: tokio::sync::Mutex<Option<Digest>>,
    backends: Backends,
    /// Where entries go to JetStream.
    _publishing: Option<AbortOnDropHandle<()>>,
    monitor: Arc<Monitor>,
    data: PathBuf,
    report: JournalReport,
}

impl Node {
    /// What a door hands its requests to.
    pub(crate) const fn pipeline(&self) -> &Arc<Pipeline> {
        &self.pipeline
    }

    /// How the node is, for who runs it.
    pub(crate) fn monitor(&self) -> &Monitor {
        &self.monitor
    }

    /// The outside issuers that are trusted now.
    pub fn issuers(&self) -> Arc<Issuers> {
        Arc::clone(&self.pipeline.live().issuers)
    }

    /// Keeps all services back but IAM: sessions can be opened, and whatever else is asked for gets 503.
    pub fn hold_services(&self) {
        self.pipeline.traffic.serve(false);
    }

    /// Starts the services that [`Node::hold_services`] kept back.
    pub fn start_services(&self) {
        self.pipeline.traffic.serve(true);
    }

    /// Who the node is where it calls, itself or others.
    ///
    /// # Errors
    /// [`NodeError::Key`]; no seed is known that is refused.
    pub fn identity(&self) -> Result<Identity, NodeError> {
        Ok(self.pipeline.iam.keys.get().identity()?)
    }

    /// [HTP-11] The keys by which services that speak HTTP know who calls, as a JWK Set.
    pub(crate) fn jwk_set(&self) -> Result<serde_json::Value, SignatureError> {
        Ok(self.pipeline.iam.keys.get().http_key()?.jwk_set())
    }

    /// What was refused before a token was accepted.
    pub fn refusals(&self) -> &Refusals {
        &self.pipeline.unauthenticated.refusals
    }

    /// The folder that has a folder for each log.
    pub(crate) fn log_root(&self) -> PathBuf {
        self.data.join(LOG)
    }

    /// Who the node is.
    pub fn did(&self) -> PublicKey {
        self.pipeline.iam.keys.did()
    }

    /// What the journal held when the node was opened.
    pub const fn journal_report(&self) -> &JournalReport {
        &self.report
    }

    /// Waits until the journal fails, which is when the node must end: it can't acknowledge anything any more.
    pub async fn failed(&self) -> String {
        self.pipeline.ledger.journal.failed().await
    }

    /// Journals, once a minute, how many were refused before a token was accepted, and why; ends never.
    pub async fn keep_summaries(&self) {
        let mut every = tokio::time::interval(SUMMARY_INTERVAL);
        loop {
            every.tick().await;
            self.summarize().await;
        }
    }

    /// [JRN-9] Journals the refusals that were counted since the last time: one entry for all, and none for none.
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
            tracing::warn!(%error, "a summary of refusals can't be journalled");
        }
    }

    /// Makes the journal durable, signs a checkpoint over all of it, and ends both; nothing is answered afterwards.
    pub fn close(&self) {
        self.pipeline.ledger.journal.close();
        self.pipeline.log.close();
    }

    /// Keeps the node up to date as long as it runs: [`Node::keep_keys`], [`Node::keep_policies`], [`Node::keep_summaries`],
    /// [`Node::keep_outcomes`] and [`Node::keep_retention`]; ends never.
    pub async fn keep(&self) {
        tokio::join!(
            self.keep_keys(),
            self.keep_policies(),
            self.keep_summaries(),
            self.keep_outcomes(),
            self.keep_retention()
        );
    }

    /// Has messages expire as the configuration says, at once and then each hour; ends never.
    pub async fn keep_retention(&self) {
        let Pipeline { ledger, log, .. } = &*self.pipeline;
        let log = (Arc::clone(log), self.pipeline.live().config.log.interval);
        let state = self.backends.local.shared.state.clone();
        let retention = Retention::new(Arc::clone(&ledger.journal), log, state);
        let rules = || {
            let config = &self.pipeline.live().config;
            Rules { settings: config.retention, clock_wait: config.retention_clock_wait }
        };
        retention.keep(rules, |warning| self.set_warning(WarningSubject::Retention, warning)).await;
    }

    /// Records that the outcome of a write is unknown, where the journal could not take what came of it: once it can again. And
    /// forgets writes whose ids nobody may send any more. Looks each second, and ends never.
    ///
    /// A node without it records such an outcome when the write is sent again, or at its next start, and forgets no write.
    pub async fn keep_outcomes(&self) {
        let mut every = tokio::time::interval(OUTCOME_INTERVAL);
        loop {
            every.tick().await;
            self.pipeline.ledger.close_unclosed().await;
            self.pipeline.ledger.forget_writes().await;
        }
    }

    /// Looks at the policy folder twice a second, and puts what was changed into force; ends never.
    ///
    /// A node without it keeps the policies that it began with, or that [`Node::reload_policies`] read.
    pub async fn keep_policies(&self) {
        self.pipeline.iam.policies.keep(&self.pipeline.ledger).await;
    }

    /// Reads the policy folder now. What is wrong with it is logged, and changes nothing.
    pub async fn reload_policies(&self) {
        self.pipeline.iam.policies.reload(&self.pipeline.ledger).await;
    }
}

const OUTCOME_INTERVAL: Duration = Duration::from_secs(1);
/// How often refusals are summed up: at most 1,440 entries a day, whoever floods the node.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

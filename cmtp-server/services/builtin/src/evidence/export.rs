//! The signing of exports under the operator's certificate. See `cmtp-spec/spec/36-timestamps.md`.

mod signer;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cmtp_client_core::evidence::{Export, ExportFormat, SignedStatement, TsaError, TsaPriority};
use cmtp_codec::Digest;
use cmtp_server_core::config::{Config, ExportSettings, TimestampSettings};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, limits};
use cmtp_view::Expectations;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use self::signer::Signer;
pub use self::signer::{SignerError, check_export_files};
use crate::evidence::log::LogService;

/// Signs statements about the messages in the node's log.
pub struct Exporter {
    log: Arc<LogService>,
    settings: Option<ExportSettings>,
    timestamp: Option<TimestampSettings>,
    /// Limits the work that exports take from calls, and the load on a hardware module.
    turns: Arc<Semaphore>,
    counts: Mutex<Counts>,
    /// The cause of the last failure, until an export succeeds.
    trouble: Mutex<Option<String>>,
}

/// The exports of each caller in one minute.
struct Counts {
    since: Instant,
    by_caller: HashMap<String, u64>,
}

impl Exporter {
    pub(super) fn new(log: &Arc<LogService>, config: &Config) -> Self {
        // Calls must not depend on the signer, so a fault in its files does not stop the node.
        let trouble = config
            .export
            .as_ref()
            .and_then(|it| check_export_files(it).err())
            .map(|it| it.to_string());
        trouble.iter().for_each(|error| tracing::warn!(error, "cannot sign an export"));
        Self {
            log: Arc::clone(log),
            settings: config.export.clone(),
            timestamp: config.timestamp.clone(),
            turns: Arc::new(Semaphore::new(CONCURRENCY)),
            counts: Mutex::new(Counts { since: Instant::now(), by_caller: HashMap::new() }),
            trouble: Mutex::new(trouble),
        }
    }

    /// Returns a warning for the operator if exports fail on this node's side.
    pub fn trouble(&self) -> Option<String> {
        self.trouble.lock().as_ref().map(|cause| format!("the node cannot sign exports: {cause}"))
    }

    /// Signs the statement about the stored message `stored`, for `caller`.
    pub async fn sign(
        &self,
        format: ExportFormat,
        stored: Bytes,
        caller: &str,
    ) -> Result<(Export, SignedStatement), Refusal> {
        // [EXP-4]
        let settings = self
            .settings
            .clone()
            .ok_or_else(|| Refusal::new(Status::NOT_IMPLEMENTED, NO_CERTIFICATE))?;
        self.count(caller)?;
        let deadline = Instant::now() + PATIENCE;
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        let keys = Arc::clone(&self.log.keys.borrow());
        // The turn goes with the work, which continues if the caller leaves.
        let verifying = spawn_blocking(move || {
            let mut expected = Expectations::of_node(keys.public());
            expected.key_lists.push(Arc::new(keys.list().clone()));
            (Export::new(format, stored, &expected), turn)
        });
        let (export, _turn) =
            verifying.await.map_err(|_panicked| Refusal::internal("cannot verify the message"))?;
        // [EXP-1] A node MUST NOT sign unless the message is authentic, and its own log has the entry.
        let export = export.map_err(|error| Refusal::new(Status(422), error.to_string()))?;
        let (index, entry) = export.entry();
        self.log.check_logged(index, &entry).await?;
        let result = self.sign_checked(settings, export, deadline).await;
        // A full queue is no fault of the node, and empties by itself.
        if let Err(error @ SignerError::Timestamp(TsaError::Busy { wait, .. })) = &result {
            let seconds = wait.as_secs() + 1;
            let detail = format!("{}; try again in {seconds} s", error.public_text());
            return Err(Refusal::unavailable(detail).after(seconds));
        }
        let cause = result.as_ref().err().map(ToString::to_string);
        match (std::mem::replace(&mut *self.trouble.lock(), cause.clone()), cause) {
            (_, None) => {
                tracing::info!(caller, index, format = format.as_str(), "signed an export")
            }
            (before, Some(error)) if before.as_ref() != Some(&error) => {
                tracing::warn!(error, "cannot sign an export")
            }
            _ => {}
        }
        result.map_err(|error| Refusal::unavailable(error.public_text()).after(RETRY_AFTER))
    }

    /// `deadline` ends the wait in the authority's queue.
    async fn sign_checked(
        &self,
        settings: ExportSettings,
        export: Export,
        deadline: Instant,
    ) -> Result<(Export, SignedStatement), SignerError> {
        let (statement, time) = (export.statement(), clock::now_seconds());
        let preparing = spawn_blocking(move || {
            let signer = Signer::load(&settings)?;
            let message = export.signed_bytes(&statement, &signer.credentials.signer, time);
            Ok::<_, SignerError>((signer, message.map_err(SignerError::failed)?, export, statement))
        });
        let (signer, message, export, statement) =
            preparing.await.map_err(SignerError::failed)??;
        let signature = signer.sign(&message).await?;
        let timestamp = match &self.timestamp {
            Some(settings) => {
                let queue = self.log.authority.under(settings);
                let imprint = Digest::of(&signature);
                Some(queue.stamp(imprint, TsaPriority::Normal, deadline.into()).await?.0)
            }
            None => None,
        };
        Ok((
            export,
            SignedStatement {
                statement,
                time,
                signature,
                credentials: signer.credentials,
                timestamp,
            },
        ))
    }

    fn count(&self, caller: &str) -> Result<(), Refusal> {
        let mut counts = self.counts.lock();
        if counts.since.elapsed() >= WINDOW {
            *counts = Counts { since: Instant::now(), by_caller: HashMap::new() };
        }
        let wait = WINDOW.saturating_sub(counts.since.elapsed()).as_secs() + 1;
        let count = counts.by_caller.entry(caller.to_owned()).or_default();
        *count += 1;
        if *count <= limits::EXPORTS_MAX {
            return Ok(());
        }
        let detail =
            format!("you have reached the limit of {} exports a minute", limits::EXPORTS_MAX);
        Err(Refusal::new(Status(429), detail).after(wait))
    }
}

const NO_CERTIFICATE: &str =
    "this node signs no exports, because its configuration has no [export] table";
const CONCURRENCY: usize = 4;
/// Exceeds the widest gap that a queue chooses, and leaves the authority 10 of a call's 30 seconds.
const PATIENCE: Duration = Duration::from_secs(18);
const WINDOW: Duration = Duration::from_secs(60);
/// In seconds.
const RETRY_AFTER: u64 = 10;

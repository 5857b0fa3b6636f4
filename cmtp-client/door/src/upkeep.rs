//! The background tasks that add evidence to a door's stored proofs. No call waits for them (TSP-8).

mod exports;
mod inclusion;
mod retries;
mod stamps;
mod task;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cmtp_client_core::evidence::{EvidenceSource, Tsa};
use cmtp_codec::Pattern;
use cmtp_codec::log::Policy;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::proofs::Amender;
use crate::upkeep::exports::Exporter;
use crate::upkeep::inclusion::Prover;
use crate::upkeep::task::Task;

/// The evidence that a [`Gateway`](super::Gateway) adds to its stored proofs, also to those from before
/// its start. Default: none.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProofUpkeep {
    /// The authority that stamps new proofs, at most once a minute. Each gets a file `ID.cmtp.stamp`.
    pub tsa: Option<Tsa>,
    /// The minimum time between two requests to `tsa`, also for retries and at a stop.
    pub tsa_gap: Duration,
    /// The witnesses whose cosignatures each proof gets, with its inclusion proof. That takes one more
    /// call for each proof.
    pub witnesses: Option<Arc<Policy>>,
    /// The targets whose proofs the node is asked to sign, in the read form. Each gets a file `ID.cmtp.asice`.
    pub exports: Vec<Pattern>,
}

/// The running tasks. Dropping this ends them.
#[derive(Debug)]
pub(super) struct Upkeep {
    store: Amender,
    tasks: TaskTracker,
    finishing: CancellationToken,
    _abort: DropGuard,
}

impl Upkeep {
    /// Starts the tasks that `settings` asks for. If there are any, this needs a Tokio runtime.
    pub(super) fn start(settings: ProofUpkeep, store: &Amender, source: &EvidenceSource) -> Self {
        let ProofUpkeep { tsa, tsa_gap, witnesses, exports } = settings;
        let (tasks, finishing, abort) =
            (TaskTracker::new(), CancellationToken::new(), CancellationToken::new());
        let room = Arc::new(AtomicU64::new(store.free_space()));
        let task = || Task {
            room: Arc::clone(&room),
            store: store.clone(),
            backlog: store.subscribe(),
            finishing: finishing.clone(),
        };
        if let Some(tsa) = tsa {
            tasks.spawn(abort.clone().run_until_cancelled_owned(stamps::run(task(), tsa, tsa_gap)));
        }
        if let Some(policy) = witnesses {
            let prover = Prover { source: source.clone(), store: store.clone(), policy };
            tasks.spawn(abort.clone().run_until_cancelled_owned(retries::run(task(), prover)));
        }
        if !exports.is_empty() {
            let exporter = Exporter::new(source.clone(), store.clone(), exports);
            tasks.spawn(abort.clone().run_until_cancelled_owned(retries::run(task(), exporter)));
        }
        tasks.close();
        Self { store: store.clone(), tasks, finishing, _abort: abort.drop_guard() }
    }

    /// Gives the latest proofs a short time. The next start takes up the rest.
    pub(super) async fn finish(&self) {
        self.finishing.cancel();
        if timeout(FINISH_TIMEOUT, self.tasks.wait()).await.is_err() {
            self.store.warn("some proofs still lack a timestamp, cosignatures or an export; the next start adds them".to_owned());
        }
    }
}

const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

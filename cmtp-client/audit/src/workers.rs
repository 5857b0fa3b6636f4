//! Spreads the verification of a journal's commits over all cores.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use cmtp_base::parallel::threads;
use cmtp_codec::audit::{Auditor, Lookahead, VerifiedAhead};
use cmtp_codec::journal::Commit;

/// The commits that were read, but that the auditor has not checked yet.
#[derive(Default)]
pub(super) struct Workers {
    started: VecDeque<Batch>,
    next: Vec<Commit>,
    /// The size of `next`.
    bytes: usize,
}

/// Consecutive commits that one thread verifies.
pub(super) struct Batch {
    commits: Arc<[Commit]>,
    bytes: usize,
    /// Without it, the auditor does all the work.
    worker: Option<JoinHandle<VerifiedAhead>>,
}

impl Workers {
    /// Adds the next commit. Returns the oldest batch if all cores are busy, or too much is waiting.
    pub(super) fn push(&mut self, commit: Commit, auditor: &Auditor) -> Option<Batch> {
        self.bytes += commit.size();
        self.next.push(commit);
        if self.bytes >= BATCH_BYTES || self.next.len() >= BATCH_COMMITS {
            self.start(auditor);
        }
        let waiting: usize = self.started.iter().map(|batch| batch.bytes).sum();
        // With fewer, a core is often idle while the auditor waits for the oldest.
        let is_full = self.started.len() > 3 * threads() || waiting > WAITING_BYTES;
        is_full.then(|| self.started.pop_front()).flatten()
    }

    /// Returns the remaining batches, in order.
    pub(super) fn finish(mut self, auditor: &Auditor) -> VecDeque<Batch> {
        if !self.next.is_empty() {
            self.start(auditor);
        }
        self.started
    }

    fn start(&mut self, auditor: &Auditor) {
        let bytes = std::mem::take(&mut self.bytes);
        let commits = Arc::<[Commit]>::from(std::mem::take(&mut self.next));
        let spawn = |lookahead: Lookahead| {
            let commits = Arc::clone(&commits);
            thread::Builder::new().spawn(move || lookahead.verify(&commits)).ok()
        };
        let worker = (threads() > 1).then(|| auditor.lookahead()).and_then(spawn);
        self.started.push_back(Batch { commits, bytes, worker });
    }
}

impl Batch {
    /// Waits for the worker, and gives its result to `auditor`. Returns the commits, which `auditor` must check next.
    pub(super) fn join(self, auditor: &mut Auditor) -> Arc<[Commit]> {
        let verified = self.worker.and_then(|worker| worker.join().ok());
        auditor.accept_verified(verified.unwrap_or_default());
        self.commits
    }
}

/// A message that spans two batches is verified by the auditor, so a batch has many.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_COMMITS: usize = 512;
const WAITING_BYTES: usize = 16 << 20;

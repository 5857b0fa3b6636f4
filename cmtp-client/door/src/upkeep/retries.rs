//! The schedule of work that takes a call to the node for each proof.

use std::future::ready;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime};

use cmtp_client_core::evidence::ProofRequestError;
use cmtp_codec::Seal;
use cmtp_spec::Status;
use futures::future::join_all;
use tokio::time::{Instant, sleep_until};

use crate::proofs::{Backlog, ProofFile};
use crate::upkeep::task::Task;

/// Work that adds evidence from the node to one proof.
pub(super) trait Job: Clone + Send + Sync + 'static {
    /// The evidence, as the object of "has no".
    const EVIDENCE: &'static str;

    /// Returns about the bytes that a proof in `directory` would gain, or `None` if it has the evidence. Blocks on the disk.
    fn space(&self, directory: &Path, file: &ProofFile) -> Option<u64>;

    /// Does nothing if the proof has the evidence, or needs none. It must be safe to repeat.
    /// [`ErrorKind::NotFound`] means that the proof was removed.
    fn run(&self, file: ProofFile) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// A failed attempt. Every one is repeated.
pub(super) struct Failure {
    pub(super) error: io::Error,
    /// Whether the node has had the time that it promised.
    pub(super) is_overdue: bool,
    /// The time for which the node would reject the job for any other proof too.
    pub(super) pause: Option<Duration>,
}

/// The proofs whose last attempt has failed.
struct Retries {
    files: Backlog,
    delay: Duration,
    next: Instant,
    warned: Option<Instant>,
    /// The proofs from before the start, oldest first. They wait for all newer ones.
    existing: Vec<ProofFile>,
}

/// Runs `job` for the proofs of a task until the door stops.
pub(super) async fn run<J: Job>(task: Task, job: J) {
    let sizer = job.clone();
    let mut retries = Retries {
        existing: task
            .existing(J::EVIDENCE, move |directory, file| sizer.space(directory, file))
            .await,
        files: task.backlog.sibling(),
        delay: RETRY_MIN,
        next: Instant::now(),
        warned: None,
    };
    loop {
        tokio::select! {
            biased;
            () = sleep_until(retries.next), if retries.files.len() > 0 => retries.repeat(&task, &job).await,
            () = task.backlog.wait() => {
                retries.attempt_first(&task, &job, task.backlog.take(CONCURRENCY)).await;
            }
            () = task.finishing.cancelled() => return,
            () = ready(()), if !retries.existing.is_empty() => {
                let newest = retries.existing.split_off(retries.existing.len().saturating_sub(CONCURRENCY));
                retries.attempt_first(&task, &job, newest).await;
            }
        }
    }
}

impl Retries {
    async fn attempt_first(&mut self, task: &Task, job: &impl Job, files: Vec<ProofFile>) {
        if self.files.len() == 0 {
            (self.delay, self.next) = (RETRY_MIN, Instant::now() + RETRY_MIN);
        }
        self.attempt(task, job, files).await;
    }

    /// Repeats failed attempts for as long as some succeed. Each is an entry in the node's log.
    async fn repeat(&mut self, task: &Task, job: &impl Job) {
        let mut has_progressed = false;
        // Some proofs never succeed, as after a restore. A new one must not wait for all of them.
        if self.files.len() > CONCURRENCY {
            has_progressed = self.attempt(task, job, self.files.take_newest(CONCURRENCY)).await;
        }
        for _ in 0..self.files.len().div_ceil(CONCURRENCY) {
            if !self.attempt(task, job, self.files.take(CONCURRENCY)).await {
                break;
            }
            has_progressed = true;
        }
        self.delay = if has_progressed { RETRY_MIN } else { RETRY_MAX.min(2 * self.delay) };
        self.next = Instant::now() + self.delay;
    }

    /// Runs the job for `files` together, and returns whether one is done.
    async fn attempt<J: Job>(&mut self, task: &Task, job: &J, files: Vec<ProofFile>) -> bool {
        let results = join_all(files.iter().map(|file| job.run(*file))).await;
        let (mut is_one_done, mut overdue, mut pause) = (false, None, None);
        for (file, result) in files.into_iter().zip(results) {
            let Some(failure) = result.err().filter(|it| it.error.kind() != ErrorKind::NotFound)
            else {
                is_one_done = true;
                continue;
            };
            self.files.push(file);
            pause = pause.max(failure.pause);
            overdue = overdue.or(failure.is_overdue.then_some((file.id, failure.error)));
        }
        if let Some((id, error)) =
            overdue.filter(|_| self.warned.is_none_or(|it| it.elapsed() >= WARNING_INTERVAL))
        {
            let evidence = J::EVIDENCE;
            let waiting = self.files.len() + task.backlog.len() + self.existing.len();
            task.store.warn(format!("overdue: the proof of {id} has no {evidence}, and {waiting} in all are waiting: {error}"));
            self.warned = Some(Instant::now());
        }
        if let Some(pause) = pause {
            task.pause(pause).await;
        }
        is_one_done
    }
}

impl Failure {
    /// [LOG-20] Describes a failure for a proof with `seal`, whose receipt has the node's merge delay.
    pub(super) fn of(file: &ProofFile, seal: &Seal, error: io::Error) -> Self {
        let delay = seal.receipt.as_ref().map_or(0, |it| it.statement.merge_delay);
        // The node must not be able to silence the warning by promising a long delay.
        let delay = Duration::from_secs(delay.into()).min(WARNING_INTERVAL);
        let pause = match error.get_ref().and_then(|it| it.downcast_ref()) {
            Some(ProofRequestError::Rejected { status: Status::NOT_IMPLEMENTED, .. }) => {
                Some(RETRY_MAX)
            }
            Some(ProofRequestError::Rejected {
                status: Status(429 | 503), retry_after, ..
            }) => Some(Duration::from_secs(retry_after.unwrap_or(1)).min(RETRY_MAX)),
            _ => None,
        };
        // A pause can outlast the delay.
        let is_overdue = file.time + delay < SystemTime::now() + pause.unwrap_or_default();
        Self { error, is_overdue, pause }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self { error, is_overdue: true, pause: None }
    }
}

const CONCURRENCY: usize = 16;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

//! `0xI:log`: checkpoints and proofs of the transparency log. See `cmtp-spec/spec/18-log.md`.

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::stamp::{Stamp, StampSubject};
use cmtp_codec::{Digest, Entry};
use cmtp_server_core::service::fields::check_plain;
use cmtp_server_core::service::plan::{Handling, Plan, PlanRequest, Planner};
use cmtp_server_core::service::{Call, Reply, Service};
use cmtp_server_store::journal::{Follower, unless_pruned};
use cmtp_server_store::log::{LogError, TransparencyLog};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use data_encoding::HEXLOWER_PERMISSIVE;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Semaphore, watch};

use crate::evidence::authority::AuthorityQueue;

/// The service that returns one checkpoint or proof per call.
pub struct LogService {
    pub log: Arc<TransparencyLog>,
    pub journal: Follower,
    /// The keys that the node presents. Their key list may contain marks.
    pub keys: watch::Receiver<Arc<NodeKeys>>,
    /// Limits the service to one proof at a time, so that proofs cannot monopolize the CPU.
    pub prover: Semaphore,
    pub authority: AuthorityQueue,
}

/// The entry that an inclusion proof is requested for.
pub struct Wanted {
    pub seal: Digest,
    pub index: Option<u64>,
    /// The size of the marked tree that the proof must be in.
    pub marked: Option<u64>,
}

impl Service for LogService {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async move {
            let target = call.target.target().to_string();
            let text = match target.rsplit_once(':').map(|(_, name)| name) {
                Some("checkpoint") => self.checkpoint(call).await?,
                Some("proof") => self.proof(call.args(), call.time_left).await?,
                _ => {
                    let detail = "unknown log target; expected 0xI:log:checkpoint or 0xI:log:proof";
                    return Err(Refusal::not_found(detail));
                }
            };
            Ok(Reply::ok("text/plain; charset=utf-8", text))
        }
        .boxed()
    }
}

impl Planner for LogService {
    fn plan(&self, &PlanRequest { call, .. }: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        check_plain(call)?;
        let handling = Handling { only_waits: self.only_waits(call), ..Handling::default() };
        Ok(Plan::new(self as &dyn Service, handling))
    }
}

impl LogService {
    /// Whether a call waits for the next checkpoint.
    fn only_waits(&self, call: &Call<'_>) -> bool {
        let is_proof = call.target.target().ends_with(":proof");
        let wanted = is_proof.then(|| read_args(call.args())).flatten();
        let covered = self.log.checkpoint().size;
        // A request for an entry that does not exist is rejected without waiting.
        wanted.is_some_and(|(_, index, _)| {
            (covered + 1..=self.journal.written()).contains(&self.min_size(index))
        })
    }

    /// Returns the checkpoint size that covers the entry at `index`, or all current entries if
    /// `index` is `None`.
    fn min_size(&self, index: Option<u64>) -> u64 {
        index.map_or_else(|| self.journal.written(), |index| index.saturating_add(1))
    }

    /// Returns the latest checkpoint, with a consistency proof if the arguments give an earlier
    /// size.
    async fn checkpoint(&self, call: &Call<'_>) -> Result<String, Refusal> {
        let bad = || Refusal::bad_request("arguments: expected none, or [size]");
        let before = call.args().map_or(Ok(Vec::new()), serde_json::from_str::<Vec<u64>>);
        let before = match before.map_err(|_other| bad())?[..] {
            [] => 0,
            [size] => size,
            _ => return Err(bad()),
        };
        let mut tree = self.log.checkpoint();
        if tree.size == 0 {
            // A node that has just started signs its first checkpoint within a second.
            let first = tokio::time::timeout(call.time_left, self.log.beyond(0)).await;
            let none = || Refusal::not_found("the log has no checkpoint yet; retry");
            tree = first.ok().flatten().ok_or_else(none)?;
        }
        if tree.size < before {
            let detail = format!("the log's checkpoint covers {} entries, not {before}", tree.size);
            return Err(Refusal::not_found(detail));
        }
        self.prove(move |log| log.growth(&tree, before).map(|growth| growth.to_string())).await
    }

    /// [LOG-8] Returns the inclusion proof of the entry with the seal F in the arguments, once a
    /// checkpoint covers it.
    pub(super) async fn proof(
        &self,
        args: Option<&str>,
        patience: Duration,
    ) -> Result<String, Refusal> {
        let (seal, index, marked) = read_args(args).ok_or_else(|| {
            let detail = "arguments: expected [\"F as 64 hexadecimal digits\"], optionally followed by its index, and then by the size of a mark";
            Refusal::bad_request(detail)
        })?;
        self.inclusion_proof(Wanted { seal, index, marked }, patience).await
    }

    /// [EXP-1] Checks that entry `index` is `entry`, and that a checkpoint covers it.
    pub(crate) async fn check_logged(&self, index: u64, entry: &Entry) -> Result<(), Refusal> {
        if self.is_pruned(index)? && self.prove(move |log| log.leaf(index)).await? == entry.leaf() {
            return Ok(());
        }
        let own = self.entry(index).await?.filter(|_| index < self.log.checkpoint().size);
        if own.as_ref() == Some(entry) {
            return Ok(());
        }
        Err(Refusal::not_found(format!(
            "entry {index} of this node's log is not that of the message"
        )))
    }

    /// [TSP-9] Returns the first timestamp of a checkpoint with entry `index`, whose F is `seal`.
    pub(crate) async fn stamp(&self, seal: Digest, index: u64) -> Result<Option<Stamp>, Refusal> {
        self.check_seal(index, seal).await?;
        let keys = Arc::clone(&self.keys.borrow());
        let journal = self.journal.clone();
        self.prove(move |log| {
            let tree = log.checkpoint();
            let mut start = Some(index);
            while let Some(number) = start.map(|at| journal.log_of(at)) {
                for size in log.stamps.covering(number, index, STAMPS_TRIED)? {
                    let read = log.stamps.read(number, size, &keys.log_key(number)?);
                    let read = read.inspect_err(|error| tracing::warn!(%error, log = number, size, "skipped a damaged timestamp"));
                    let Ok((stamped, reply)) = read else { continue };
                    if log.extends(&tree, &stamped)? {
                        let subject =
                            StampSubject::Checkpoint(log.proof_in_prefix(&tree, &stamped, index)?);
                        return Ok(Some(Stamp { subject, reply }));
                    }
                }
                start = start.and_then(|at| journal.log_end(at));
            }
            Ok(None)
        })
        .await
    }

    /// [PRU-8] Returns whether the log has only the hash of entry `index`. Fails if it has nothing of it.
    fn is_pruned(&self, index: u64) -> Result<bool, Refusal> {
        let base = self.journal.base();
        if index < base.log_start {
            return Err(Refusal::new(
                Status::ERASED,
                LogError::Pruned { start: base.log_start }.to_string(),
            ));
        }
        Ok(base.is_pruned(index))
    }

    async fn entry(&self, index: u64) -> Result<Option<Entry>, Refusal> {
        let journal = self.journal.clone();
        Ok(blocking(move || Ok(unless_pruned(journal.entries(index, 1))?.unwrap_or_default()))
            .await?
            .first()
            .and_then(Entry::from_bytes))
    }

    async fn check_seal(&self, index: u64, seal: Digest) -> Result<(), Refusal> {
        // The caller can tell by the proof whether that hash is of its entry.
        if self.is_pruned(index)? || self.entry(index).await?.is_some_and(|it| it.seal == seal) {
            return Ok(());
        }
        Err(Refusal::not_found(format!(
            "entry {index} has another F; a restore from a backup may have lost the message"
        )))
    }

    /// Returns the inclusion proof of an entry, after waiting up to `patience` for a checkpoint.
    pub async fn inclusion_proof(
        &self,
        Wanted { seal, index, marked }: Wanted,
        patience: Duration,
    ) -> Result<String, Refusal> {
        // Every response that was sent before this request has been written by now.
        let (min_size, written) = (self.min_size(index), self.journal.written());
        // [LOG-8] Do not wait for an entry that does not exist.
        if min_size > written {
            let detail = format!("no entry has that index; the journal has {written} entries");
            return Err(Refusal::not_found(detail));
        }
        let covering = self.log.beyond(min_size.saturating_sub(1));
        let Ok(Some(tree)) = tokio::time::timeout(patience, covering).await else {
            return Err(Refusal::not_found("no checkpoint covers this entry yet; retry"));
        };
        let Some(index) = index.or_else(|| self.log.find(&seal)) else {
            let detail = "no recent entry has this F; for an older entry, also give its index";
            return Err(Refusal::not_found(detail));
        };
        self.check_seal(index, seal).await?;
        let keys = Arc::clone(&self.keys.borrow());
        let is_marked = |size| keys.list().marks().any(|mark| mark.size == size);
        if let Some(size) =
            marked.filter(|&size| size <= index || size > tree.size || !is_marked(size))
        {
            return Err(no_mark(size));
        }
        // [LOG-8] The proof is for the log that the entry's receipt names, unless the mark is later.
        let size = marked.or(self.journal.log_end(index).map(|end| end.min(tree.size)));
        let number = self.journal.log_of(size.map_or(index, |size| size - 1));
        let proof = self.prove(move |log| {
            let signer = keys.log_signer(number)?;
            let prefix =
                size.map_or_else(|| Ok(tree.clone()), |size| log.prefix(&tree, size, &signer))?;
            // [NKY-12] A restore may have lost the marked tree.
            let has_mark =
                keys.list().marks().any(|it| (it.size, it.root.0) == (prefix.size, prefix.root.0));
            if marked.is_some() && !has_mark {
                return Ok(None);
            }
            let sizes = marked.unwrap_or(index + 1)..=prefix.size;
            let best = log.most_cosigned(&tree, number, signer.public(), sizes, prefix)?;
            log.proof_in_prefix(&tree, &best, index).map(Some)
        });
        Ok(proof.await?.ok_or_else(|| no_mark(size.unwrap_or_default()))?.to_string())
    }

    async fn prove<T: Send + 'static>(
        &self,
        read: impl FnOnce(&TransparencyLog) -> Result<T, LogError> + Send + 'static,
    ) -> Result<T, Refusal> {
        let log = Arc::clone(&self.log);
        // The semaphore is never closed.
        let _turn = self.prover.acquire().await;
        blocking(move || read(&log)).await
    }
}

fn no_mark(size: u64) -> Refusal {
    Refusal::not_found(format!("no mark of {size} leaves covers that entry"))
}

/// Runs `read` on a thread that may block on the disk.
async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, LogError> + Send + 'static,
) -> Result<T, Refusal> {
    let done = tokio::task::spawn_blocking(read).await;
    let failed = |detail: String| {
        tracing::warn!(error = detail, "cannot read the transparency log");
        Refusal::internal("cannot read the log")
    };
    done.map_err(|error| failed(error.to_string()))?.map_err(|error| match error {
        LogError::Pruned { .. } => Refusal::new(Status::ERASED, error.to_string()),
        _ => failed(error.to_string()),
    })
}

/// Parses the seal F, its optional entry index, and the optional size of a marked tree.
pub(super) fn read_args(args: Option<&str>) -> Option<(Digest, Option<u64>, Option<u64>)> {
    let args: Vec<serde_json::Value> = serde_json::from_str(args?).ok()?;
    let (seal, rest) = args.split_first()?;
    let seal = HEXLOWER_PERMISSIVE.decode(seal.as_str()?.as_bytes()).ok()?;
    let number =
        |value: &serde_json::Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let (index, marked) = match rest {
        [] => (None, None),
        [index] => (Some(number(index)?), None),
        [index, size] => (Some(number(index)?), Some(number(size)?)),
        _ => return None,
    };
    Some((Digest(seal.try_into().ok()?), index, marked))
}

/// The stamps of one log that are tried for an entry. The first is good unless its files are damaged.
const STAMPS_TRIED: usize = 4;

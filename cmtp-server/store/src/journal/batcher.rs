//! Batching of journal submissions. Everything submitted during one turn of the runtime goes to the
//! writer as one batch.
//!
//! Entries of mode `async` are signed here, and their receipts are released before the writer has
//! written them. Chapter 13 of the specification defines that mode as journalling after the
//! response. The batcher knows everything that such a commit depends on (time, keys and free space)
//! in the order in which the writer receives it.
//!
//! Waking the writer for each entry, and an exchange for each result, costs more than the entries
//! themselves. Both directions are therefore batched by a task. A single caller passes neither task:
//! it wakes the writer, and the writer wakes it. It never writes to the disk itself, because a
//! stalled disk would then freeze all connections of its thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;

use cmtp_codec::journal::Commit;
use cmtp_spec::{EntryType, JournalMode};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::clock::now;
use crate::journal::JournalError;
use crate::journal::messages::{
    Completion, JournalBatch, KeyChange, MoveRequest, PendingRecord, Submission, Watermark,
    WriterCommand,
};
use crate::journal::signer::CommitSigner;
use crate::test_hooks;

/// Permission for the batcher to sign entries ahead of the writer.
///
/// The writer grants it, and revokes it if the journal fails. Without a lease the writer signs,
/// after it has committed pending notes and allocated space, or it reports why there is no space.
pub(crate) struct SigningLease {
    pub(crate) signer: CommitSigner,
    /// The current WAL file has space up to this value of [`Watermark::bytes`].
    pub(crate) until: u64,
    /// The value of [`Watermark::epoch`] for which the lease is valid.
    pub(crate) epoch: u64,
}

/// The queue that collects submissions into batches.
pub(crate) struct Batcher {
    queue: Mutex<SubmissionQueue>,
    submitted: Notify,
    /// The way to the task that delivers results.
    completions: UnboundedSender<Vec<Completion>>,
    /// Whether the last commit had one entry, and nothing was submitted since.
    is_quiet: AtomicBool,
}

struct SubmissionQueue {
    pending: Vec<Submission>,
    /// Whether segments wait for the next atomic submission.
    holds_segments: bool,
    lease: Option<SigningLease>,
    time: u64,
    watermark: Watermark,
    /// `None` once the journal is closed.
    writer: Option<Sender<JournalBatch>>,
}

/// Lets segments join a commit that is being prepared, until it is submitted or this is dropped.
pub(crate) struct SegmentHold<'a>(&'a Batcher);

impl Batcher {
    /// Creates a batcher and starts its tasks. `last_time` is the time of the journal's newest entry.
    pub(crate) fn start(writer: Sender<JournalBatch>, last_time: u64) -> Arc<Self> {
        let (completions, results) = tokio::sync::mpsc::unbounded_channel();
        let batcher = Arc::new(Self::new(writer, completions, last_time));
        tokio::spawn(deliver(results));
        let running = Arc::clone(&batcher);
        tokio::spawn(async move { running.run().await });
        batcher
    }

    fn new(
        writer: Sender<JournalBatch>,
        completions: UnboundedSender<Vec<Completion>>,
        last_time: u64,
    ) -> Self {
        let pending = Vec::new();
        let writer = Some(writer);
        let time = last_time;
        let queue = SubmissionQueue {
            pending,
            holds_segments: false,
            lease: None,
            time,
            watermark: Watermark::default(),
            writer,
        };
        Self {
            queue: Mutex::new(queue),
            submitted: Notify::new(),
            completions,
            is_quiet: AtomicBool::new(false),
        }
    }

    /// Queues a submission. Fails once the journal is closed.
    pub(crate) fn submit(&self, submission: Submission) -> Result<(), JournalError> {
        let mut queue = self.queue.lock();
        if queue.writer.is_none() {
            return Err(JournalError::Failed);
        }
        let limit =
            if submission.mode == JournalMode::WAL { BATCH_SIZE_SYNCED } else { BATCH_SIZE };
        let is_segment = submission.entry.entry_type == EntryType::SEGMENT;
        queue.pending.push(submission);
        let pending = queue.pending.len();
        // One event becomes a segment for each of its subscribers, so segments always wait for each other.
        let is_alone = pending == 1 && self.is_quiet.swap(false, Ordering::Relaxed) && !is_segment;
        if is_alone || pending >= limit {
            // Let the writer start on these, even if more arrive.
            queue.flush(None);
        } else if (queue.holds_segments && !is_segment) || (!queue.holds_segments && pending == 1) {
            self.submitted.notify_one();
        }
        Ok(())
    }

    pub(crate) fn hold_segments(&self) -> SegmentHold<'_> {
        self.queue.lock().holds_segments = true;
        SegmentHold(self)
    }

    /// Queues submissions to be journalled atomically and in order. Fails once the journal is
    /// closed.
    pub(crate) fn submit_atomic(&self, submissions: Vec<Submission>) -> Result<(), JournalError> {
        let mut queue = self.queue.lock();
        queue.pending.extend(submissions);
        queue.holds_segments = false;
        // The submitter has already batched them, so don't wait for more.
        if queue.flush(None) { Ok(()) } else { Err(JournalError::Failed) }
    }

    /// Sends the results of one commit to their submitters.
    pub(crate) fn complete(&self, results: Vec<Completion>) {
        if results.is_empty() {
            return;
        }
        self.is_quiet.store(results.len() == 1, Ordering::Relaxed);
        if results.iter().filter(|it| !it.is_atomic).count() > 1 {
            // The receiver is gone if the runtime has shut down.
            let _gone = self.completions.send(results);
        } else {
            // The submitter of atomic entries waits for its first result, and so wakes only once.
            results.into_iter().rev().for_each(Completion::send);
        }
    }

    /// Flushes the queue whenever it has submissions, until the journal is closed.
    async fn run(&self) {
        loop {
            self.submitted.notified().await;
            // Let every task that is ready in this turn of the runtime submit first.
            tokio::task::yield_now().await;
            if !self.queue.lock().flush(None) {
                return;
            }
        }
    }

    /// Asks the writer to move a WAL file. The request's sender is dropped if the writer is gone.
    pub(crate) fn request_move(&self, request: MoveRequest) {
        self.queue.lock().flush(Some(WriterCommand::Move(request)));
    }

    /// Asks the writer to switch keys. The request's sender is dropped if the writer is gone.
    pub(crate) fn change_keys(&self, change: KeyChange) {
        self.queue.lock().flush(Some(WriterCommand::ChangeKeys(change)));
    }

    /// Flushes the queue, and rejects further submissions.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.flush(None);
        queue.writer = None;
        self.submitted.notify_one();
    }

    /// Grants or revokes the signing lease.
    pub(crate) fn set_lease(&self, lease: Option<SigningLease>) {
        let mut queue = self.queue.lock();
        // New keys may be on their way to the writer. It grants another lease once it has
        // journalled them.
        let epoch = queue.watermark.epoch;
        queue.lease = lease.filter(|lease| lease.epoch == epoch);
    }

    /// Returns whether the journal is still open.
    pub(crate) fn is_open(&self) -> bool {
        self.queue.lock().writer.is_some()
    }
}

impl Drop for SegmentHold<'_> {
    fn drop(&mut self) {
        let mut queue = self.0.queue.lock();
        if std::mem::take(&mut queue.holds_segments) && !queue.pending.is_empty() {
            self.0.submitted.notify_one();
        }
    }
}

impl SubmissionQueue {
    /// Sends the queued submissions to the writer. Returns `false` if the writer is gone. The
    /// submissions are then dropped, which wakes their submitters with an error.
    fn flush(&mut self, command: Option<WriterCommand>) -> bool {
        let Some(writer) = &self.writer else {
            self.pending.clear();
            return false;
        };
        if self.pending.is_empty() && command.is_none() {
            return true;
        }
        // [JRN-8] The clock may have been set back since a layer was made.
        self.time =
            self.pending.iter().map(|it| it.not_before).fold(self.time.max(now()), u64::max);
        let size: usize = self.pending.iter().map(Submission::size).sum();
        self.watermark.bytes += size as u64;
        let lease = self.lease.as_ref().filter(|lease| self.watermark.bytes <= lease.until);
        let (signed, results) =
            lease.and_then(|lease| sign(&lease.signer, self.time, &mut self.pending)).unzip();
        if signed.is_some() {
            test_hooks::COMMITS_QUEUED.increment();
        }
        // Drain, so that the queue retains its capacity for the next turn.
        let submissions: Vec<_> = self.pending.drain(..).collect();
        let opens = |it: &Submission| it.entry.entry_type == EntryType::OPENED;
        if matches!(command, Some(WriterCommand::ChangeKeys(_))) || submissions.iter().any(opens) {
            // [NKY-5] [LOG-19] Later entries belong to another log, or are signed by new keys once
            // those are journalled.
            self.lease = None;
            self.watermark.epoch += 1;
        }
        let time = self.time;
        let watermark = self.watermark;
        let batch = JournalBatch { signed, submissions, command, time, watermark };
        if writer.send(batch).is_err() {
            self.writer = None;
            return false;
        }
        // Release receipts only after the batch is sent, so that a clean shutdown writes every
        // entry that the node responded to.
        results.into_iter().flatten().for_each(Completion::send);
        true
    }
}

/// Removes the submissions that may be signed ahead from `pending`, and signs them as one commit.
fn sign(
    signer: &CommitSigner,
    time: u64,
    pending: &mut Vec<Submission>,
) -> Option<(Commit, impl Iterator<Item = Completion> + use<>)> {
    let mut records = Vec::with_capacity(pending.len());
    let mut replies = Vec::with_capacity(pending.len());
    for Submission { entry, hidden, reply, .. } in
        pending.extract_if(.., |it| may_sign_ahead(it, signer))
    {
        records.push(PendingRecord { entry, begin: None, hidden });
        replies.push(reply);
    }
    if records.is_empty() {
        return None;
    }
    let (commit, receipts) = signer.sign(JournalMode::ASYNC, 0, time, records);
    let completions = replies.into_iter().zip(receipts);
    Some((
        commit,
        completions.map(|(reply, receipt)| Completion {
            reply,
            result: Ok((receipt, None)),
            is_atomic: false,
        }),
    ))
}

/// Returns whether a submission may be signed before it is written.
fn may_sign_ahead(submission: &Submission, signer: &CommitSigner) -> bool {
    let key = signer.keys.layer_key().public();
    submission.mode == JournalMode::ASYNC
        && !submission.needs_index
        && submission.rows.is_empty()
        && submission.begin.is_none()
        && submission.sealed_by.is_none_or(|sealed_by| sealed_by == key)
}

/// Delivers results to submitters. Returns when the batcher and the writer are gone.
async fn deliver(mut completions: UnboundedReceiver<Vec<Completion>>) {
    while let Some(batch) = completions.recv().await {
        for (number, completion) in (1..).zip(batch) {
            completion.send();
            if number % RESULTS_PER_YIELD == 0 {
                // Let these responses go out now, so that callers can work while the rest are
                // delivered.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Queue length that triggers a flush before the turn ends.
///
/// This is half of what a busy caller has in flight, so signing the first half overlaps with
/// serving the second. A smaller value would give the caller more signatures to verify.
const BATCH_SIZE: usize = 32;
/// Like [`BATCH_SIZE`], for batches that need a sync, which costs more than a signature. With 256
/// requests in flight, 64 was faster than 16, 32, 128 and no limit.
const BATCH_SIZE_SYNCED: usize = 64;
/// Number of results delivered between yields. Their responses fill a few datagrams.
const RESULTS_PER_YIELD: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use cmtp_codec::log::log_origin;
    use futures::FutureExt;
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::sync::oneshot;

    use super::*;
    use crate::journal::{Draft, SubmitResult};
    use crate::node_keys::NodeKeys;

    const FAR_FUTURE: u64 = 1 << 60;

    fn keys(seed: u8) -> Arc<NodeKeys> {
        Arc::new(NodeKeys::from_seed(&[seed; 32]).unwrap())
    }

    /// A batcher, and the writer's end of its channel.
    struct BatcherFixture {
        batcher: Batcher,
        batches: Receiver<JournalBatch>,
    }

    fn fixture() -> BatcherFixture {
        let (sender, batches) = channel();
        BatcherFixture { batcher: Batcher::new(sender, unbounded_channel().0, FAR_FUTURE), batches }
    }

    fn lease(until: u64, epoch: u64) -> Option<SigningLease> {
        let keys = keys(7);
        let signer =
            CommitSigner { log_origin: log_origin(&keys.public(), 0), merge_delay: 60, keys };
        Some(SigningLease { signer, until, epoch })
    }

    /// Returns an exchange of mode `async`, and the receiver of its result.
    fn exchange() -> (Submission, oneshot::Receiver<SubmitResult>) {
        let note = Draft::note(EntryType::EXCHANGE, b"content").unwrap();
        let draft = Draft { mode: JournalMode::ASYNC, is_urgent: false, ..note };
        crate::journal::submission(draft, false)
    }

    /// Submits one exchange and flushes. Returns the submitter's result so far, and the batch for
    /// the writer.
    fn submit_and_flush(
        BatcherFixture { batcher, batches }: &BatcherFixture,
        submission: impl FnOnce(Submission) -> Submission,
    ) -> (Option<SubmitResult>, JournalBatch) {
        let (usual, results) = exchange();
        batcher.submit(submission(usual)).unwrap();
        batcher.queue.lock().flush(None);
        (results.now_or_never().map(Result::unwrap), batches.try_recv().unwrap())
    }

    /// Completes a commit whose entries are atomic or not. Returns how many results passed no task.
    fn complete(batcher: &Batcher, atomic: &[bool]) -> usize {
        let mut results = Vec::new();
        let mut receivers = Vec::new();
        for &is_atomic in atomic {
            let (reply, receiver) = oneshot::channel();
            results.push(Completion { reply, result: Err(JournalError::Full), is_atomic });
            receivers.push(receiver);
        }
        batcher.complete(results);
        receivers.into_iter().filter_map(|mut it| it.try_recv().ok()).count()
    }

    #[test]
    fn only_the_results_of_many_submitters_pass_a_task() {
        let batcher = fixture().batcher;
        assert_eq!(complete(&batcher, &[false]), 1);
        assert_eq!(complete(&batcher, &[true; 64]), 64);
        assert_eq!(complete(&batcher, &[false, true]), 2);
        assert_eq!(complete(&batcher, &[false, false]), 0);
    }

    #[test]
    fn only_a_single_caller_skips_the_wait_for_others() {
        // The entries of the last commit, the type of five more, and the sizes of their batches.
        let table: [(usize, EntryType, &[usize]); 3] = [
            (1, EntryType::EXCHANGE, &[1, 4]),
            (2, EntryType::EXCHANGE, &[5]),
            (1, EntryType::SEGMENT, &[5]),
        ];
        for (last, entry_type, expected) in table {
            let BatcherFixture { batcher, batches } = fixture();
            complete(&batcher, &vec![false; last]);
            for _ in 0..5 {
                let (mut submission, _result) = exchange();
                submission.entry.entry_type = entry_type;
                batcher.submit(submission).unwrap();
            }
            batcher.queue.lock().flush(None);
            let sizes: Vec<_> = batches.try_iter().map(|it| it.submissions.len()).collect();
            assert_eq!(sizes, expected);
        }
    }

    #[test]
    fn an_entry_is_not_dated_before_its_layers() {
        // [JRN-8]
        let fixture = fixture();
        let not_before = FAR_FUTURE + 1;
        let (_, batch) = submit_and_flush(&fixture, |usual| Submission { not_before, ..usual });
        assert_eq!(batch.time, not_before);
    }

    #[test]
    fn async_receipts_do_not_wait_for_the_disk() {
        let fixture = fixture();
        // Nothing is signed ahead until the writer grants a lease.
        let (results, batch) = submit_and_flush(&fixture, |usual| usual);
        assert!(results.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        fixture.batcher.set_lease(lease(1 << 20, 0));
        let (results, batch) = submit_and_flush(&fixture, |usual| usual);
        let (receipt, index) = results.unwrap().unwrap();
        let commit = batch.signed.unwrap();
        let entry = commit.pieces[0].entry;
        receipt.verify(&keys(7).layer_key().public(), &entry).unwrap();
        // [JRN-8] The time is never before that of the newest entry, whatever the clock says.
        assert_eq!((index, commit.time, entry.time), (None, FAR_FUTURE, FAR_FUTURE));
        // The writer signs entries that need a sync or an index, that continue a message, or that
        // another key sealed.
        let others: [fn(Submission) -> Submission; 4] = [
            |usual| Submission { mode: JournalMode::WAL, ..usual },
            |usual| Submission { needs_index: true, ..usual },
            |usual| Submission { begin: Some(3), ..usual },
            |usual| Submission { sealed_by: Some(keys(8).layer_key().public()), ..usual },
        ];
        for other in others {
            let (results, batch) = submit_and_flush(&fixture, other);
            assert!(results.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        }
    }

    #[test]
    fn signing_ahead_stops_at_the_wal_capacity() {
        // [JRN-4]
        let fixture = fixture();
        fixture.batcher.set_lease(lease(2_000, 0));
        let signed =
            (0..9).filter(|_| submit_and_flush(&fixture, |usual| usual).1.signed.is_some()).count();
        assert!((1..8).contains(&signed), "{signed}");
    }

    #[test]
    fn new_keys_sign_only_after_they_are_journalled() {
        // [NKY-5]
        let fixture = fixture();
        fixture.batcher.set_lease(lease(1 << 20, 0));
        fixture.batcher.change_keys(KeyChange {
            keys: Some(keys(8)),
            notes: Vec::new(),
            noted: None,
        });
        assert_eq!(fixture.batches.try_recv().unwrap().watermark.epoch, 1);
        // The writer granted this lease before it saw the new keys.
        fixture.batcher.set_lease(lease(1 << 20, 0));
        assert!(submit_and_flush(&fixture, |usual| usual).1.signed.is_none());
        fixture.batcher.set_lease(lease(1 << 20, 1));
        assert!(submit_and_flush(&fixture, |usual| usual).1.signed.is_some());
    }
}

//! Batching of journal submissions. Everything submitted during one turn of the runtime goes to the
//! writer as one batch.
//!
//! Entries of mode `async` are signed here, and their receipts are released before the writer has
//! written them. Chapter 13 of the specification defines that mode as journalling after the
//! response. The batcher knows everything that such a commit depends on (time, keys and free space)
//! in the order in which the writer receives it.
//!
//! Waking the writer for each entry, and an exchange for each result, costs more than the entries
//! themselves. Both directions are therefore batched.

use std::sync::mpsc::Sender;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::journal::Commit;
use cmtp_spec::{EntryType, JournalMode};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::clock::now;
use crate::storage::journal::JournalError;
use crate::storage::journal::messages::{
    Batch, Begin, Errand, Moving, Note, Settled, Settling, Submission, Watermark,
};
use crate::storage::journal::signer::Signer;

/// Permission for the batcher to sign entries ahead of the writer.
///
/// The writer grants it, and revokes it if the journal fails. Without a lease the writer signs,
/// after it has committed pending notes and allocated space, or it reports why there is no space.
pub(crate) struct Ahead {
    pub(crate) signer: Signer,
    /// The current WAL file has space up to this value of [`Watermark::bytes`].
    pub(crate) until: u64,
    /// The value of [`Watermark::epoch`] for which the lease is valid.
    pub(crate) changes: u64,
}

/// The queue that collects submissions into batches.
pub(crate) struct Clerk {
    desk: Mutex<Desk>,
    handed_in: Notify,
}

struct Desk {
    waiting: Vec<Submission>,
    ahead: Option<Ahead>,
    time: u64,
    watermark: Watermark,
    /// `None` once the journal is closed.
    writer: Option<Sender<Batch>>,
    settled: Settling,
}

impl Clerk {
    /// Creates a batcher. `last_time` is the time of the journal's newest entry.
    pub(crate) fn new(writer: Sender<Batch>, settled: Settling, last_time: u64) -> Self {
        let waiting = Vec::new();
        let (writer, time) = (Some(writer), last_time);
        let desk =
            Desk { waiting, ahead: None, time, watermark: Watermark::default(), writer, settled };
        Self { desk: Mutex::new(desk), handed_in: Notify::new() }
    }

    /// Queues a submission. Fails once the journal is closed.
    pub(crate) fn hand_in(&self, submission: Submission) -> Result<(), JournalError> {
        let mut desk = self.desk();
        if desk.writer.is_none() {
            return Err(JournalError::Failed);
        }
        let many = if submission.mode == JournalMode::WAL { MANY_SYNCED } else { MANY };
        desk.waiting.push(submission);
        match desk.waiting.len() {
            1 => self.handed_in.notify_one(),
            // Let the writer start on these while more arrive.
            waiting if waiting >= many => drop(desk.pass_on(None)),
            _ => {}
        }
        Ok(())
    }

    /// Queues submissions to be journalled atomically and in order. Fails once the journal is
    /// closed.
    pub(crate) fn hand_in_whole(&self, submissions: Vec<Submission>) -> Result<(), JournalError> {
        let mut desk = self.desk();
        desk.waiting.extend(submissions);
        // The submitter has already batched them, so don't wait for more.
        if desk.pass_on(None) { Ok(()) } else { Err(JournalError::Failed) }
    }

    /// Flushes the queue whenever it has submissions, until the journal is closed.
    pub(crate) async fn run(&self) {
        loop {
            self.handed_in.notified().await;
            // Let every task that is ready in this turn of the runtime submit first.
            tokio::task::yield_now().await;
            if !self.desk().pass_on(None) {
                return;
            }
        }
    }

    /// Asks the writer to move a WAL file. The request's sender is dropped if the writer is gone.
    pub(crate) fn have_moved(&self, moving: Moving) {
        self.desk().pass_on(Some(Errand::Move(moving)));
    }

    /// Asks the writer to switch keys. The request's sender is dropped if the writer is gone.
    pub(crate) fn begin(&self, begin: Begin) {
        self.desk().pass_on(Some(Errand::Begin(begin)));
    }

    /// Flushes the queue, and rejects further submissions.
    pub(crate) fn close(&self) {
        let mut desk = self.desk();
        desk.pass_on(None);
        desk.writer = None;
        self.handed_in.notify_one();
    }

    /// Grants or revokes the signing lease.
    pub(crate) fn sign_ahead(&self, ahead: Option<Ahead>) {
        let mut desk = self.desk();
        // New keys may be on their way to the writer. It grants another lease once it has
        // journalled them.
        let changes = desk.watermark.epoch;
        desk.ahead = ahead.filter(|ahead| ahead.changes == changes);
    }

    /// Returns whether the journal is still open.
    pub(crate) fn is_open(&self) -> bool {
        self.desk().writer.is_some()
    }

    fn desk(&self) -> MutexGuard<'_, Desk> {
        self.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Desk {
    /// Sends the queued submissions to the writer. Returns `false` if the writer is gone. The
    /// submissions are then dropped, which wakes their submitters with an error.
    fn pass_on(&mut self, errand: Option<Errand>) -> bool {
        let Some(writer) = &self.writer else {
            self.waiting.clear();
            return false;
        };
        if self.waiting.is_empty() && errand.is_none() {
            return true;
        }
        self.time = self.time.max(now());
        let size: usize = self.waiting.iter().map(Submission::size).sum();
        self.watermark.bytes += size as u64;
        let ahead = self.ahead.as_ref().filter(|ahead| self.watermark.bytes <= ahead.until);
        let (signed, told) =
            ahead.and_then(|ahead| sign(&ahead.signer, self.time, &mut self.waiting)).unzip();
        // Drain, so that the queue retains its capacity for the next turn.
        let submissions: Vec<_> = self.waiting.drain(..).collect();
        let opens = |it: &Submission| it.entry.entry_type == EntryType::OPENED;
        if matches!(errand, Some(Errand::Begin(_))) || submissions.iter().any(opens) {
            // [NKY-5] [LOG-19] Later entries belong to another log, or are signed by new keys once
            // those are journalled.
            self.ahead = None;
            self.watermark.epoch += 1;
        }
        let settled = self.settled.clone();
        let (time, watermark) = (self.time, self.watermark);
        let batch = Batch { signed, submissions, settled, errand, time, watermark };
        if writer.send(batch).is_err() {
            self.writer = None;
            return false;
        }
        // Release receipts only after the batch is sent, so that a clean shutdown writes every
        // entry that the node responded to.
        told.into_iter().flatten().for_each(Settled::tell);
        true
    }
}

/// Removes the submissions that may be signed ahead from `waiting`, and signs them as one commit.
fn sign(
    signer: &Signer,
    time: u64,
    waiting: &mut Vec<Submission>,
) -> Option<(Commit, impl Iterator<Item = Settled> + use<>)> {
    let (mut drafts, mut replies) =
        (Vec::with_capacity(waiting.len()), Vec::with_capacity(waiting.len()));
    for Submission { entry, hidden, reply, .. } in
        waiting.extract_if(.., |it| may_sign_ahead(it, signer))
    {
        drafts.push(Note { entry, begin: None, hidden });
        replies.push(reply);
    }
    if drafts.is_empty() {
        return None;
    }
    let (commit, receipts) = signer.sign(JournalMode::ASYNC, 0, time, drafts);
    let settled = replies.into_iter().zip(receipts);
    Some((commit, settled.map(|(reply, receipt)| Settled { reply, result: Ok((receipt, None)) })))
}

/// Returns whether a submission may be signed before it is written.
fn may_sign_ahead(submission: &Submission, signer: &Signer) -> bool {
    let key = signer.keys.layer_key().public();
    submission.mode == JournalMode::ASYNC
        && !submission.needs_index
        && submission.rows.is_empty()
        && submission.begin.is_none()
        && submission.sealed_by.is_none_or(|sealed_by| sealed_by == key)
}

/// Delivers results to submitters. Returns when the batcher and the writer are gone.
pub(crate) async fn tell(mut settled: UnboundedReceiver<Vec<Settled>>) {
    while let Some(batch) = settled.recv().await {
        for (number, settled) in (1..).zip(batch) {
            settled.tell();
            if number % FEW == 0 {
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
const MANY: usize = 32;
/// Like [`MANY`], for batches that need a sync, which costs more than a signature. With 256
/// requests in flight, 64 was faster than 16, 32, 128 and no limit.
const MANY_SYNCED: usize = 64;
/// Number of results delivered between yields. Their responses fill a few datagrams.
const FEW: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, channel};

    use cmtp_codec::log::log_origin;
    use futures::FutureExt;
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::sync::oneshot;

    use super::*;
    use crate::node_keys::NodeKeys;
    use crate::storage::journal::{Acknowledged, Draft};

    const LATE: u64 = 1 << 60;

    fn keys(seed: u8) -> Arc<NodeKeys> {
        Arc::new(NodeKeys::from_seed(&[seed; 32]).unwrap())
    }

    /// A batcher, and the writer's end of its channel.
    struct BatcherFixture {
        clerk: Clerk,
        batches: Receiver<Batch>,
    }

    fn fixture() -> BatcherFixture {
        let (sender, batches) = channel();
        BatcherFixture { clerk: Clerk::new(sender, unbounded_channel().0, LATE), batches }
    }

    fn ahead(until: u64, changes: u64) -> Option<Ahead> {
        let keys = keys(7);
        let signer = Signer { log_origin: log_origin(&keys.public(), 0), merge_delay: 60, keys };
        Some(Ahead { signer, until, changes })
    }

    /// Submits one exchange and flushes. Returns the submitter's result so far, and the batch for
    /// the writer.
    fn pass(
        BatcherFixture { clerk, batches }: &BatcherFixture,
        submission: impl FnOnce(Submission) -> Submission,
    ) -> (Option<Acknowledged>, Batch) {
        let (reply, told) = oneshot::channel();
        let note = Draft::note(EntryType::EXCHANGE, b"what was said").unwrap();
        let (mode, entry, hidden) = (JournalMode::ASYNC, note.entry(), note.hidden);
        let usual = Submission {
            mode,
            is_urgent: false,
            entry,
            sealed_by: None,
            begin: None,
            hidden,
            needs_index: false,
            is_whole: false,
            rows: Vec::new(),
            reply,
        };
        clerk.hand_in(submission(usual)).unwrap();
        clerk.desk().pass_on(None);
        (told.now_or_never().map(Result::unwrap), batches.try_recv().unwrap())
    }

    #[test]
    fn a_receipt_in_mode_async_waits_for_no_disk() {
        let fixture = fixture();
        // Nothing is signed ahead until the writer grants a lease.
        let (told, batch) = pass(&fixture, |usual| usual);
        assert!(told.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        fixture.clerk.sign_ahead(ahead(1 << 20, 0));
        let (told, batch) = pass(&fixture, |usual| usual);
        let (receipt, index) = told.unwrap().unwrap();
        let commit = batch.signed.unwrap();
        let entry = commit.pieces[0].entry;
        receipt.verify(&keys(7).layer_key().public(), &entry).unwrap();
        // [JRN-8] The time is never before that of the newest entry, whatever the clock says.
        assert_eq!((index, commit.time, entry.time), (None, LATE, LATE));
        // The writer signs entries that need a sync or an index, that continue a message, or that
        // another key sealed.
        let others: [fn(Submission) -> Submission; 4] = [
            |usual| Submission { mode: JournalMode::WAL, ..usual },
            |usual| Submission { needs_index: true, ..usual },
            |usual| Submission { begin: Some(3), ..usual },
            |usual| Submission { sealed_by: Some(keys(8).layer_key().public()), ..usual },
        ];
        for other in others {
            let (told, batch) = pass(&fixture, other);
            assert!(told.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        }
    }

    #[test]
    fn nothing_is_signed_ahead_that_the_log_has_no_room_for() {
        // [JRN-4]
        let fixture = fixture();
        fixture.clerk.sign_ahead(ahead(2_000, 0));
        let signed = (0..9).filter(|_| pass(&fixture, |usual| usual).1.signed.is_some()).count();
        assert!((1..8).contains(&signed), "{signed}");
    }

    #[test]
    fn other_keys_sign_once_they_are_noted() {
        // [NKY-5]
        let fixture = fixture();
        fixture.clerk.sign_ahead(ahead(1 << 20, 0));
        fixture.clerk.begin(Begin { keys: Some(keys(8)), notes: Vec::new(), noted: None });
        assert_eq!(fixture.batches.try_recv().unwrap().watermark.epoch, 1);
        // The writer granted this lease before it saw the new keys.
        fixture.clerk.sign_ahead(ahead(1 << 20, 0));
        assert!(pass(&fixture, |usual| usual).1.signed.is_none());
        fixture.clerk.sign_ahead(ahead(1 << 20, 1));
        assert!(pass(&fixture, |usual| usual).1.signed.is_some());
    }
}

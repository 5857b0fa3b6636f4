//! Gathers what exchanges hand in while a turn of the runtime lasts, and hands it to the writer as one batch.
//!
//! What is of mode `async` is signed here, and its receipts leave before the writer has it: chapter 13 calls that mode "journalled
//! after the answer". All that decides about its commit, which are time, keys and room, is known here in the order in which the
//! writer gets it.
//!
//! A thread that is woken for each entry, and that wakes an exchange for each, costs more than the entries: so both ways
//! what belongs together goes together.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cmtp_codec::Entry;
use cmtp_codec::journal::{Commit, Hidden};
use cmtp_spec::{EntryType, JournalMode};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::{Notify, oneshot};

use crate::clock::now;
use crate::node_keys::NodeKeys;
use crate::storage::journal::signer::Signer;
use crate::storage::journal::writer::Submission;
use crate::storage::journal::{Acknowledged, JournalError};

/// What goes to the writer together.
pub(crate) struct Batch {
    /// What was signed already; it is written first.
    pub(crate) signed: Option<Commit>,
    pub(crate) submissions: Vec<Submission>,
    /// Where it says what came of them.
    pub(crate) settled: UnboundedSender<Vec<Settled>>,
    pub(crate) errand: Option<Errand>,
    /// [JRN-8] When it was passed on: not before any that was earlier.
    pub(crate) time: u64,
    /// Bytes that were passed on up to its end, since the journal was opened.
    pub(crate) passed: u64,
    /// How many times up to its end something changed that is signed, or that signs: other keys, another log.
    pub(crate) changes: u64,
}

/// What else the writer is to do, after what was handed in before.
pub(crate) enum Errand {
    Move(Moving),
    Begin(Begin),
}

/// Other keys sign from here on, and the journal notes so first.
pub(crate) struct Begin {
    /// `None`: those that sign already.
    pub(crate) keys: Option<Arc<NodeKeys>>,
    pub(crate) notes: Vec<Note>,
    /// Where it is to be noted at once, and not with what comes next: who waits for that.
    pub(crate) noted: Option<oneshot::Sender<Result<(), JournalError>>>,
}

/// An entry of the node's own.
pub(crate) type Note = (Entry, Option<u64>, Hidden);

/// Somebody waits until the log that holds an entry was moved, and is no log any more.
pub(crate) struct Moving {
    pub(crate) entry: u64,
    pub(crate) moved: oneshot::Sender<()>,
}

/// What became of a submission, and who waits for it.
pub(crate) struct Settled {
    pub(crate) reply: oneshot::Sender<Acknowledged>,
    pub(crate) result: Acknowledged,
}

/// What the desk signs by itself with.
///
/// The writer lends it, and takes it back where the journal failed. Where it is not there the writer signs, which notes what has
/// to be noted first, makes room, or says why there is none.
pub(crate) struct Ahead {
    pub(crate) signer: Signer,
    /// The log that is written has room for what is passed on up to here, counted as [`Batch::passed`].
    pub(crate) until: u64,
    /// As [`Batch::changes`].
    pub(crate) changes: u64,
}

/// The desk where exchanges hand in.
pub(crate) struct Clerk {
    desk: Mutex<Desk>,
    handed_in: Notify,
}

struct Desk {
    waiting: Vec<Submission>,
    ahead: Option<Ahead>,
    changes: u64,
    time: u64,
    passed: u64,
    /// `None` once the journal is closed.
    writer: Option<Sender<Batch>>,
    settled: UnboundedSender<Vec<Settled>>,
}

impl Clerk {
    /// `last_time` is that of the newest entry.
    pub(crate) fn new(
        writer: Sender<Batch>,
        settled: UnboundedSender<Vec<Settled>>,
        last_time: u64,
    ) -> Self {
        let waiting = Vec::new();
        let (writer, time) = (Some(writer), last_time);
        let desk = Desk { waiting, ahead: None, changes: 0, time, passed: 0, writer, settled };
        Self { desk: Mutex::new(desk), handed_in: Notify::new() }
    }

    /// Takes a submission; `Err` once the journal is closed.
    pub(crate) fn hand_in(&self, submission: Submission) -> Result<(), JournalError> {
        let mut desk = self.desk();
        if desk.writer.is_none() {
            return Err(JournalError::Failed);
        }
        let many = if submission.mode == JournalMode::WAL { MANY_SYNCED } else { MANY };
        desk.waiting.push(submission);
        match desk.waiting.len() {
            1 => self.handed_in.notify_one(),
            // The writer begins with these while the others come.
            waiting if waiting >= many => drop(desk.pass_on(None)),
            _ => {}
        }
        Ok(())
    }

    /// Takes submissions that are journalled in this order, all of them or none; `Err` once the journal is closed.
    pub(crate) fn hand_in_whole(&self, submissions: Vec<Submission>) -> Result<(), JournalError> {
        let mut desk = self.desk();
        desk.waiting.extend(submissions);
        // Whoever handed them in waits for nothing else.
        if desk.pass_on(None) { Ok(()) } else { Err(JournalError::Failed) }
    }

    /// Passes on what is handed in, until the journal is closed.
    pub(crate) async fn run(&self) {
        loop {
            self.handed_in.notified().await;
            // All that is ready in this turn of the runtime hands in before this goes on.
            tokio::task::yield_now().await;
            if !self.desk().pass_on(None) {
                return;
            }
        }
    }

    /// Has the log moved that holds an entry; where nobody does it any more the sender is dropped.
    pub(crate) fn have_moved(&self, moving: Moving) {
        self.desk().pass_on(Some(Errand::Move(moving)));
    }

    /// Has other keys sign; where nobody writes any more the sender is dropped.
    pub(crate) fn begin(&self, begin: Begin) {
        self.desk().pass_on(Some(Errand::Begin(begin)));
    }

    /// Passes on what was handed in, and takes no more.
    pub(crate) fn close(&self) {
        let mut desk = self.desk();
        desk.pass_on(None);
        desk.writer = None;
        self.handed_in.notify_one();
    }

    /// Lends the desk what it signs with, or takes it back.
    pub(crate) fn sign_ahead(&self, ahead: Option<Ahead>) {
        let mut desk = self.desk();
        // Other keys may be on their way to the writer, who lends it anew once they are noted.
        let changes = desk.changes;
        desk.ahead = ahead.filter(|ahead| ahead.changes == changes);
    }

    /// Whether the journal is still open.
    pub(crate) fn is_open(&self) -> bool {
        self.desk().writer.is_some()
    }

    fn desk(&self) -> MutexGuard<'_, Desk> {
        self.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Desk {
    /// Passes on what waits; `false` where there is no writer any more, and who waits is told so by the drop.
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
        self.passed += size as u64;
        let ahead = self.ahead.as_ref().filter(|ahead| self.passed <= ahead.until);
        let (signed, told) =
            ahead.and_then(|ahead| sign(&ahead.signer, self.time, &mut self.waiting)).unzip();
        // The desk keeps its room for the next turn.
        let submissions: Vec<_> = self.waiting.drain(..).collect();
        let opens = |it: &Submission| it.entry.entry_type == EntryType::OPENED;
        if matches!(errand, Some(Errand::Begin(_))) || submissions.iter().any(opens) {
            // [NKY-5] [LOG-19] What comes behind it is signed by other keys once they are noted, or is of another log.
            self.ahead = None;
            self.changes += 1;
        }
        let settled = self.settled.clone();
        let (time, passed, changes) = (self.time, self.passed, self.changes);
        let batch = Batch { signed, submissions, settled, errand, time, passed, changes };
        if writer.send(batch).is_err() {
            self.writer = None;
            return false;
        }
        // Not before the writer has it: a node that is closed writes all that it answered.
        told.into_iter().flatten().for_each(Settled::tell);
        true
    }
}

/// Takes what may go ahead of the writer out of those that wait, and signs it.
fn sign(
    signer: &Signer,
    time: u64,
    waiting: &mut Vec<Submission>,
) -> Option<(Commit, impl Iterator<Item = Settled> + use<>)> {
    let (mut drafts, mut replies) =
        (Vec::with_capacity(waiting.len()), Vec::with_capacity(waiting.len()));
    for Submission { entry, hidden, reply, .. } in
        waiting.extract_if(.., |it| it.may_go_ahead(signer))
    {
        drafts.push((entry, None, hidden));
        replies.push(reply);
    }
    if drafts.is_empty() {
        return None;
    }
    let (commit, receipts) = signer.sign(JournalMode::ASYNC, (0, time), drafts);
    let settled = replies.into_iter().zip(receipts);
    Some((commit, settled.map(|(reply, receipt)| Settled { reply, result: Ok((receipt, None)) })))
}

impl Settled {
    fn tell(self) {
        // Who does not wait any more finds it in the journal.
        let _gone = self.reply.send(self.result);
    }
}

/// Tells those who wait what became of what they handed in; ends when clerk and writer are gone.
pub(crate) async fn tell(mut settled: UnboundedReceiver<Vec<Settled>>) {
    while let Some(batch) = settled.recv().await {
        for (number, settled) in (1..).zip(batch) {
            settled.tell();
            if number % FEW == 0 {
                // Their answers leave while the others are told, so that the caller, too, has something to do.
                tokio::task::yield_now().await;
            }
        }
    }
}

/// Submissions that are a batch though the turn goes on: half of what a busy caller has under way, so that signing the
/// first half and serving the second overlap. Less would cost the caller more signatures to verify.
const MANY: usize = 32;
/// The same where a sync follows, which costs more than a signature: of 16, 32, 64, 128 and no bound the fastest at 256 in
/// flight.
const MANY_SYNCED: usize = 64;
/// Answers that leave together: a few datagrams.
const FEW: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::mpsc::{Receiver, channel};

    use cmtp_codec::log::log_origin;
    use futures::FutureExt;
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::storage::journal::Draft;

    const LATE: u64 = 1 << 60;

    fn keys(seed: u8) -> Arc<NodeKeys> {
        Arc::new(NodeKeys::from_seed(&[seed; 32]).unwrap())
    }

    fn clerk() -> (Clerk, Receiver<Batch>) {
        let (sender, batches) = channel();
        (Clerk::new(sender, unbounded_channel().0, LATE), batches)
    }

    fn ahead(until: u64, changes: u64) -> Option<Ahead> {
        let keys = keys(7);
        let signer = Signer { log_origin: log_origin(&keys.public(), 0), merge_delay: 60, keys };
        Some(Ahead { signer, until, changes })
    }

    /// Hands in an exchange and has it passed on; what its caller is told by then, and what the writer gets.
    fn pass(
        (clerk, batches): &(Clerk, Receiver<Batch>),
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
        let desk = clerk();
        // Not before the writer said that there is room, and by which keys.
        let (told, batch) = pass(&desk, |usual| usual);
        assert!(told.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        desk.0.sign_ahead(ahead(1 << 20, 0));
        let (told, batch) = pass(&desk, |usual| usual);
        let (receipt, index) = told.unwrap().unwrap();
        let commit = batch.signed.unwrap();
        let entry = commit.pieces[0].entry;
        receipt.verify(&keys(7).layer_key().public(), &entry).unwrap();
        // [JRN-8] Nor before what the journal holds, whatever the clock says.
        assert_eq!((index, commit.time, entry.time), (None, LATE, LATE));
        // What has to be durable or found again, and what another key sealed, is the writer's.
        let others: [fn(Submission) -> Submission; 4] = [
            |usual| Submission { mode: JournalMode::WAL, ..usual },
            |usual| Submission { needs_index: true, ..usual },
            |usual| Submission { begin: Some(3), ..usual },
            |usual| Submission { sealed_by: Some(keys(8).layer_key().public()), ..usual },
        ];
        for other in others {
            let (told, batch) = pass(&desk, other);
            assert!(told.is_none() && batch.signed.is_none() && batch.submissions.len() == 1);
        }
    }

    #[test]
    fn nothing_is_signed_ahead_that_the_log_has_no_room_for() {
        // [JRN-4]
        let desk = clerk();
        desk.0.sign_ahead(ahead(2_000, 0));
        let signed = (0..9).filter(|_| pass(&desk, |usual| usual).1.signed.is_some()).count();
        assert!((1..8).contains(&signed), "{signed}");
    }

    #[test]
    fn other_keys_sign_once_they_are_noted() {
        // [NKY-5]
        let desk = clerk();
        desk.0.sign_ahead(ahead(1 << 20, 0));
        desk.0.begin(Begin { keys: Some(keys(8)), notes: Vec::new(), noted: None });
        assert_eq!(desk.1.try_recv().unwrap().changes, 1);
        // The writer did not see them yet when it lent this.
        desk.0.sign_ahead(ahead(1 << 20, 0));
        assert!(pass(&desk, |usual| usual).1.signed.is_none());
        desk.0.sign_ahead(ahead(1 << 20, 1));
        assert!(pass(&desk, |usual| usual).1.signed.is_some());
    }
}

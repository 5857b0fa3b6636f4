//! One order for all writes to services that keep something: each is decided on what those before it left.
//!
//! What waits is decided in one go, as a batch. The requests seal their answers, the journal takes all of them or none, and only
//! then the next batch is decided: so no answer rests on anything that is not durable, and no refusal does.

mod batch;
mod done;
mod setbacks;
mod view;

use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_codec::Fqmn;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::clock;
use crate::refusal::Refusal;
use crate::services::order::batch::{Batch, SlotMessage};
pub(crate) use crate::services::order::done::{key, successful_write};
pub(crate) use crate::services::order::setbacks::Setbacks;
pub(crate) use crate::services::order::view::{View, prefix_end, unreadable};
use crate::services::service::Reply;
use crate::storage::index::{Index, Row};
use crate::storage::journal::{Draft, Journal, JournalError, Recorded};

/// A write that waits for its turn.
pub(crate) trait Command: Send + Sync {
    /// What comes of it. It rests on `view` and `now` alone, so that whoever decides it again comes to the same.
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal>;

    /// Whether it was worked out before on rows that have changed since: then it is not decided.
    fn is_stale(&self, _view: &View<'_>) -> bool {
        false
    }

    /// An entry of the node's own that stands before its answer, and makes its rows in place of that.
    fn note(&self) -> Option<&Draft> {
        None
    }

    /// What it writes to beside its target: each is judged as if it had been that.
    fn targets(&self) -> &[Fqmn] {
        &[]
    }

    /// Learns under which entry it stands, once that is durable.
    fn recorded(&self, _entry: u64) {}
}

/// What a write comes to.
pub(crate) struct Decision {
    /// With a small body or none: it does not wait for room, because others wait for this answer.
    pub(crate) reply: Reply,
    pub(crate) rows: Vec<Row>,
}

/// A write that was decided, and has to be journalled under its place now: others wait for it.
pub(crate) struct Decided {
    pub(crate) reply: Result<Reply, Refusal>,
    /// The time that it was decided by, microseconds since 1970.
    pub(crate) time: u64,
    /// Whether it found a value whose `ttl` had run out, although `time` says otherwise.
    pub(crate) was_set_back: bool,
    pub(crate) place: BatchSlot,
}

/// Why a write was not decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Undecided {
    /// By [`Command::is_stale`]; what changed is durable by now.
    Stale,
    /// The journal is closed.
    JournalClosed,
}

/// A place in the commit that a batch becomes. Where it is dropped before anything is journalled under it, the batch is given up.
pub(crate) struct BatchSlot {
    number: usize,
    /// Bytes of the command's note and index rows, which the caller is charged for.
    pub(crate) extra_bytes: usize,
    batch: mpsc::UnboundedSender<(usize, SlotMessage)>,
}

/// Former name of [`BatchSlot`], which the pipeline still imports.
pub(crate) type Place = BatchSlot;

/// The sequencer, which decides writes one at a time.
pub(crate) struct Order {
    queue: mpsc::UnboundedSender<QueuedWrite>,
    _task: AbortOnDropHandle<()>,
}

/// Refuses what would not be admitted any more at a time.
type AdmissionCheck = dyn Fn(u64) -> Result<(), Refusal> + Send;

struct QueuedWrite {
    command: Box<dyn Command>,
    recheck: Box<AdmissionCheck>,
    /// Bytes of its body.
    size: usize,
    time: u64,
    decided: oneshot::Sender<Result<Decided, Undecided>>,
}

impl Order {
    /// Starts the sequencer, which also keeps `setbacks` up to date.
    pub(crate) fn new(index: Arc<Index>, journal: &Arc<Journal>, setbacks: Arc<Setbacks>) -> Self {
        let (queue, receiver) = mpsc::unbounded_channel();
        let task = tokio::spawn(decide(receiver, index, Arc::downgrade(journal), setbacks));
        Self { queue, _task: AbortOnDropHandle::new(task) }
    }

    /// Queues a request with a body of `size` bytes, whose last layer has this `time`. In its turn `admitted` says whether it still would be.
    pub(crate) fn decide(
        &self,
        command: Box<dyn Command>,
        recheck: Box<AdmissionCheck>,
        size: usize,
        time: u64,
    ) -> impl Future<Output = Result<Decided, Undecided>> + use<> {
        let (decided, deciding) = oneshot::channel();
        // Where nobody takes it, nobody answers.
        drop(self.queue.send(QueuedWrite { command, recheck, size, time, decided }));
        async { deciding.await.unwrap_or(Err(Undecided::JournalClosed)) }
    }
}

impl BatchSlot {
    /// Journals the answer with those of the whole batch. With [`JournalError::OtherKey`] it is to be sealed anew, and handed in
    /// again.
    pub(crate) async fn record(&self, draft: Draft) -> Result<Recorded, JournalError> {
        let (reply, recorded) = oneshot::channel();
        let sent = self.batch.send((self.number, SlotMessage::Response(Box::new(draft), reply)));
        sent.map_err(|_ended| JournalError::Failed)?;
        recorded.await.unwrap_or(Err(JournalError::Failed))
    }
}

impl Drop for BatchSlot {
    fn drop(&mut self) {
        // Where the batch is journalled nobody listens any more.
        let _ended = self.batch.send((self.number, SlotMessage::GivenUp));
    }
}

/// Decides what waits, batch after batch, until nobody is left who could ask.
async fn decide(
    mut queue: mpsc::UnboundedReceiver<QueuedWrite>,
    index: Arc<Index>,
    journal: Weak<Journal>,
    setbacks: Arc<Setbacks>,
) {
    // The clock may have been set back while the node was down.
    setbacks.record(index.next());
    let mut latest = 0;
    loop {
        let next = timeout(CLOCK_CHECK_INTERVAL, queue.recv()).await;
        // No batch is in flight, so the index has every write that was dated by the earlier time.
        let now = clock::now();
        if now < std::mem::replace(&mut latest, now) {
            setbacks.record(index.next());
        }
        let first = match next {
            Ok(Some(first)) => first,
            Ok(None) => return,
            Err(_idle) => continue,
        };
        // All that is ready in this turn of the runtime asks before this goes on.
        tokio::task::yield_now().await;
        let Some(journal) = journal.upgrade() else { return };
        let mut batch = Batch::default();
        let (mut next, mut bytes, mut stale) = (Some(first), 0, Vec::new());
        while let Some(QueuedWrite { command, recheck, size, time: requested, decided }) = next {
            bytes += size;
            // [STT-4] Reads use the same clock. [PRC-7] Within one message, time does not go back.
            let now = clock::now();
            let time = now.max(requested);
            latest = latest.max(time);
            let view = View::new(&index, batch.changes());
            // [STT-3] It waited since it was admitted.
            let decision = recheck(now).and_then(|()| command.decide(&view, time));
            let (reply, rows) = match decision {
                Ok(Decision { reply, rows }) => (Ok(reply), rows),
                Err(refusal) => (Err(refusal), Vec::new()),
            };
            if command.is_stale(&view) {
                stale.push(decided);
            } else if !decided.is_closed() {
                let was_set_back = view.was_set_back();
                let place = batch.add(command, rows);
                // Who went away just now gives it up.
                let _gone = decided.send(Ok(Decided { reply, time, was_set_back, place }));
            }
            let has_capacity = batch.len() < MAX_BATCH_WRITES
                && bytes < MAX_BATCH_BYTES
                && batch.changes().len() < MAX_BATCH_ROWS;
            next = if has_capacity { queue.try_recv().ok() } else { None };
        }
        // [STT-1] The next are decided on what is durable.
        batch.journal(&journal).await;
        stale.into_iter().for_each(|it| drop(it.send(Err(Undecided::Stale))));
    }
}

/// How often an idle sequencer checks whether the clock was set back.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Writes in a batch: as many as a commit has entries.
const MAX_BATCH_WRITES: usize = 1024;
/// Rows that they change, behind which no further one is taken: some 10 ms of decisions.
const MAX_BATCH_ROWS: usize = 4 * MAX_BATCH_WRITES;
/// Bytes of bodies behind which no further one is taken, so that a commit stays bounded.
const MAX_BATCH_BYTES: usize = 32 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_spec::{EntryType, Status};

    use super::*;
    use crate::node_keys::NodeKeys;
    use crate::storage::journal::{JournalConfig, JournalMetrics};

    /// Adds one to a row.
    struct Count;

    impl Command for Count {
        fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
            let count = view.first_with_prefix(b"c")?.map_or(0, |(_, _, value)| value[0]) + 1;
            let reply = Reply::ok("", now.to_string());
            let rows = vec![Row { key: b"c".to_vec(), value: Some(vec![count]) }];
            Ok(Decision { reply, rows })
        }
    }

    fn open(folder: &std::path::Path) -> (Arc<Index>, Arc<Journal>) {
        let index = Arc::<Index>::default();
        let config = JournalConfig {
            folder: folder.to_owned(),
            segment_bytes: 64 << 10,
            merge_delay: 60,
            metrics: JournalMetrics::default(),
            index: Arc::clone(&index),
            learn: |_, _, _| Ok(Vec::new()),
        };
        let keys = Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap());
        (index, Arc::new(Journal::open(&config, keys, |_| {}).unwrap().0))
    }

    #[tokio::test]
    async fn a_write_applies_when_durable_unless_its_batch_is_abandoned() {
        // [STT-1] [STT-3] [STT-4]
        let folder = tempfile::tempdir().unwrap();
        let (index, journal) = open(folder.path());
        let order = Order::new(Arc::clone(&index), &journal, Arc::default());
        let count =
            || index.range(&b"c"[..]..&b"d"[..], 1).unwrap().pop().map(|(_, it)| it.value[0]);
        let note = || Draft::note(EntryType::OUTCOME, b"done").unwrap();
        let late = 1 << 60;
        let submit = |time| order.decide(Box::new(Count), Box::new(|_| Ok(())), 0, time);
        let first = submit(late).await.unwrap();
        assert_eq!((first.time, count()), (late, None));
        first.place.record(note()).await.unwrap();
        assert_eq!(count(), Some(1));
        // Two that are decided together: one goes away, and the other did not happen.
        let (second, third) = tokio::join!(submit(0), submit(0));
        let (second, third) = (second.unwrap(), third.unwrap());
        assert!(second.time < late, "an earlier write's time does not carry over");
        drop(second);
        let given_up = third.place.record(note()).await.unwrap_err();
        assert_eq!((given_up, count()), (JournalError::GivenUp, Some(1)));
        // Admitted, and revoked while it waited.
        let revoked = || Refusal::new(Status::TOKEN_INVALID, "revoked");
        let rejected = order.decide(Box::new(Count), Box::new(move |_| Err(revoked())), 0, 0);
        let rejected = rejected.await.unwrap();
        assert_eq!(rejected.reply.err(), Some(revoked()));
        rejected.place.record(note()).await.unwrap();
        assert_eq!(count(), Some(1));
    }
}

//! The sequencer: a total order for all writes to stateful services.
//!
//! Each write is decided on the state that the earlier writes left. Queued writes are decided
//! together as a batch. Their requests then seal the responses, and the journal commits all of them
//! or none. The next batch is decided only after that, so no response, not even an error, depends
//! on state that is not durable.
//!
//! A write that finds the sequencer idle starts it on its own runtime, and so wakes no other thread.

mod batch;
mod decode;
mod view;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cmtp_codec::Fqmn;
use cmtp_server_store::clock;
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::journal::{Draft, Journal, JournalError, Recorded};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::setbacks::Setbacks;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use crate::service::Reply;
use crate::service::order::batch::{CommitBatch, SlotMessage};
pub use crate::service::order::decode::key;
pub use crate::service::order::decode::successful_write;
pub use crate::service::order::decode::written_target;
pub use crate::service::order::view::View;
pub use crate::service::order::view::prefix_end;
pub use crate::service::order::view::unreadable;

/// A write that the sequencer can decide.
pub trait Command: Send + Sync {
    /// Computes the outcome. It must depend only on `view` and `now`, so that a replay gives the
    /// same result.
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal>;

    /// Whether the command was computed in advance from rows that have since changed. The sequencer
    /// does not apply a stale command.
    fn is_stale(&self, _view: &View<'_>) -> bool {
        false
    }

    /// Returns a node entry to journal before the response. That entry then carries the rows
    /// instead of the response.
    fn note(&self) -> Option<&Draft> {
        None
    }

    /// Returns the additional targets that the command writes. Each is authorized as if it were the
    /// request's target.
    fn targets(&self) -> &[Fqmn] {
        &[]
    }

    /// Called when the write has joined a batch, which may still fail.
    fn accepted(&self) {}

    /// Called with the index of the response's entry once it is durable.
    fn recorded(&self, _entry: u64) {}
}

/// The outcome of a successful write.
pub struct Decision {
    /// The body must be small or absent. The batch waits for this response, so it cannot wait for
    /// the memory budget.
    pub reply: Reply,
    pub rows: Vec<Row>,
}

/// A decided write. It must be journaled through its slot promptly, because the rest of the batch
/// waits for it.
pub struct Decided {
    pub(crate) reply: Result<Reply, Refusal>,
    /// Time of the decision, in microseconds since 1970.
    pub(crate) time: u64,
    /// Whether the write found a value whose `ttl` had run out, although `time` suggests otherwise.
    pub(crate) was_set_back: bool,
    pub(crate) place: BatchSlot,
}

/// The reason why a write was not decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// [`Command::is_stale`] returned `true`. The conflicting change is durable by now.
    Stale,
    /// The journal is closed.
    JournalClosed,
}

/// A write's slot in the commit of its batch. Dropping it before [`BatchSlot::record`] abandons the
/// whole batch.
pub(crate) struct BatchSlot {
    number: usize,
    /// Bytes of the command's note and index rows, which the caller is charged for.
    pub(crate) extra_bytes: usize,
    batch: mpsc::UnboundedSender<(usize, SlotMessage)>,
}

/// The sequencer, which decides writes one at a time.
pub struct Order {
    queue: mpsc::UnboundedSender<QueuedWrite>,
    /// Empty while a task runs it. A task that is dropped never returns it, because its commit may
    /// still become durable.
    idle: Arc<Mutex<Option<Sequencer>>>,
    _clock: AbortOnDropHandle<()>,
}

struct Sequencer {
    queue: mpsc::UnboundedReceiver<QueuedWrite>,
    index: Arc<Index>,
    journal: Weak<Journal>,
    setbacks: Arc<Setbacks>,
    /// The latest time that was read from the clock or given to a write.
    latest: u64,
    stored_at: Instant,
}

/// Rejects a request that would no longer be admitted at the given time.
type AdmissionCheck = dyn Fn(u64) -> Result<(), Refusal> + Send;

struct QueuedWrite {
    command: Box<dyn Command>,
    recheck: Box<AdmissionCheck>,
    /// Size of the request body in bytes.
    size: usize,
    time: u64,
    decided: oneshot::Sender<Result<Decided, Undecided>>,
}

impl Order {
    /// Starts the sequencer, which also keeps `setbacks` up to date.
    pub fn new(index: Arc<Index>, journal: &Arc<Journal>, setbacks: Arc<Setbacks>) -> Self {
        setbacks.load(&index);
        // The clock may have been set back while the node was down.
        setbacks.record(index.next());
        let (sender, queue) = mpsc::unbounded_channel();
        let journal = Arc::downgrade(journal);
        let stored_at = Instant::now();
        let sequencer = Sequencer { queue, index, journal, setbacks, latest: 0, stored_at };
        let idle = Arc::new(Mutex::new(Some(sequencer)));
        let clock = tokio::spawn(watch_clock(Arc::clone(&idle)));
        Self { queue: sender, idle, _clock: AbortOnDropHandle::new(clock) }
    }

    /// Queues a write with a body of `size` bytes, whose last layer is dated `time`.
    ///
    /// The sequencer calls `recheck` just before deciding, to confirm that the request is still
    /// authorized.
    pub fn decide(
        &self,
        command: Box<dyn Command>,
        recheck: Box<AdmissionCheck>,
        size: usize,
        time: u64,
    ) -> impl Future<Output = Result<Decided, Undecided>> + use<> {
        let (decided, deciding) = oneshot::channel();
        // If the sequencer has stopped, this drops `decided` and the future returns an error.
        drop(self.queue.send(QueuedWrite { command, recheck, size, time, decided }));
        if let Some(sequencer) = self.idle.lock().take() {
            tokio::spawn(sequencer.run(Arc::clone(&self.idle)));
        }
        async { deciding.await.unwrap_or(Err(Undecided::JournalClosed)) }
    }
}

impl BatchSlot {
    /// Journals the response together with the rest of the batch.
    ///
    /// After [`JournalError::OtherKey`], the caller must seal the response again and resubmit it.
    pub(crate) async fn record(&self, draft: Draft) -> Result<Recorded, JournalError> {
        let (reply, recorded) = oneshot::channel();
        let sent = self.batch.send((self.number, SlotMessage::Response(Box::new(draft), reply)));
        sent.map_err(|_ended| JournalError::Failed)?;
        recorded.await.unwrap_or(Err(JournalError::Failed))
    }
}

impl Drop for BatchSlot {
    fn drop(&mut self) {
        // The receiver is gone if the batch was already journaled.
        let _ended = self.batch.send((self.number, SlotMessage::GivenUp));
    }
}

/// Runs an idle sequencer now and then, so that it checks the clock.
async fn watch_clock(idle: Arc<Mutex<Option<Sequencer>>>) {
    loop {
        let sequencer = idle.lock().take();
        if let Some(sequencer) = sequencer {
            sequencer.run(Arc::clone(&idle)).await;
        }
        tokio::time::sleep(CLOCK_CHECK_INTERVAL).await;
    }
}

impl Sequencer {
    /// Decides queued writes batch by batch, and then returns to `idle`.
    async fn run(mut self, idle: Arc<Mutex<Option<Self>>>) {
        loop {
            self.check_clock();
            let first = {
                // Under the lock, so that a later write finds the sequencer idle.
                let mut idle = idle.lock();
                let Ok(first) = self.queue.try_recv() else {
                    *idle = Some(self);
                    return;
                };
                first
            };
            // Let all tasks that are ready queue their writes first, so that they join this batch.
            tokio::task::yield_now().await;
            let Some(journal) = self.journal.upgrade() else { return };
            self.decide_batch(first, &journal).await;
        }
    }

    fn check_clock(&mut self) {
        // No batch is in flight, so the index has every write that was dated by the earlier time.
        let now = clock::now();
        if now < std::mem::replace(&mut self.latest, now) {
            self.setbacks.record(self.index.next());
        }
        if self.stored_at.elapsed() >= CLOCK_CHECK_INTERVAL {
            let last = self.journal.upgrade().map_or(0, |journal| journal.last_time());
            self.setbacks.store(&self.index, clock::is_in_future(last));
            self.stored_at = Instant::now();
        }
    }

    /// Decides `first` and the writes queued after it, and journals them together.
    async fn decide_batch(&mut self, first: QueuedWrite, journal: &Journal) {
        let _hold = journal.hold_segments();
        let mut batch = CommitBatch::default();
        let (mut next, mut bytes, mut stale) = (Some(first), 0, Vec::new());
        while let Some(QueuedWrite { command, recheck, size, time: requested, decided }) = next {
            bytes += size;
            // [STT-4] Reads use the same clock. [PRC-7] Within one message, time does not go back.
            let now = clock::now();
            let time = now.max(requested);
            self.latest = self.latest.max(time);
            let view = View::new(&self.index, batch.changes());
            // [STT-3] Authorization may have lapsed while the write was queued.
            let decision = recheck(now).and_then(|()| command.decide(&view, time));
            let (reply, rows) = match decision {
                Ok(Decision { reply, rows }) => (Ok(reply), rows),
                Err(refusal) => (Err(refusal), Vec::new()),
            };
            if command.is_stale(&view) {
                stale.push(decided);
            } else if !decided.is_closed() {
                let was_set_back = view.was_set_back();
                if reply.is_ok() {
                    command.accepted();
                }
                let place = batch.add(command, rows);
                // If the caller has just gone, this drops the slot and abandons the batch.
                let _gone = decided.send(Ok(Decided { reply, time, was_set_back, place }));
            }
            let has_capacity = batch.len() < MAX_BATCH_WRITES
                && bytes < MAX_BATCH_BYTES
                && batch.changes().len() < MAX_BATCH_ROWS;
            next = if has_capacity { self.queue.try_recv().ok() } else { None };
        }
        // [STT-1] The next batch is decided on durable state.
        batch.journal(journal).await;
        stale.into_iter().for_each(|it| drop(it.send(Err(Undecided::Stale))));
    }
}

/// Interval at which an idle sequencer checks whether the clock was set back.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of writes in a batch, equal to the number of entries in a commit.
const MAX_BATCH_WRITES: usize = 1024;
/// Number of changed rows at which a batch closes: about 10 ms of decisions.
const MAX_BATCH_ROWS: usize = 4 * MAX_BATCH_WRITES;
/// Total body size at which a batch closes, so that a commit stays bounded.
const MAX_BATCH_BYTES: usize = 32 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_server_store::journal::{JournalConfig, JournalMetrics, RecoveredJournal};
    use cmtp_server_store::node_keys::NodeKeys;
    use cmtp_spec::{EntryType, Status};

    use super::*;

    /// Increments a row.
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
            derive_rows: |_, _, _| Ok(Vec::new()),
        };
        let keys = Arc::new(NodeKeys::from_seed(&[7; 32]).unwrap());
        let found = RecoveredJournal::recover(folder, config.segment_bytes, &keys).unwrap();
        (index, Arc::new(Journal::start(&config, keys, found).unwrap()))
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
        // Two writes share a batch. One is dropped, so the other has no effect either.
        let (second, third) = tokio::join!(submit(0), submit(0));
        let (second, third) = (second.unwrap(), third.unwrap());
        assert!(second.time < late, "an earlier write's time does not carry over");
        drop(second);
        let given_up = third.place.record(note()).await.unwrap_err();
        assert_eq!((given_up, count()), (JournalError::GivenUp, Some(1)));
        // This write is admitted, then revoked while it is queued.
        let revoked = || Refusal::new(Status::TOKEN_INVALID, "revoked");
        let rejected = order.decide(Box::new(Count), Box::new(move |_| Err(revoked())), 0, 0);
        let rejected = rejected.await.unwrap();
        assert_eq!(rejected.reply.err(), Some(revoked()));
        rejected.place.record(note()).await.unwrap();
        assert_eq!(count(), Some(1));
    }

    #[test]
    fn a_write_needs_no_runtime_but_its_own() {
        let runtime =
            || tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        // This runtime never runs its tasks.
        let main = runtime();
        let entered = main.enter();
        let (index, journal) = open(folder.path());
        let order = Order::new(index, &journal, Arc::default());
        drop(entered);
        for entry in 0..3 {
            let write = async {
                let decided = order.decide(Box::new(Count), Box::new(|_| Ok(())), 0, 0).await;
                let note = Draft::note(EntryType::OUTCOME, b"done").unwrap();
                decided.unwrap().place.record(note).await.unwrap().index
            };
            let timed = async { tokio::time::timeout(Duration::from_secs(60), write).await };
            assert_eq!(runtime().block_on(timed), Ok(entry));
        }
    }
}

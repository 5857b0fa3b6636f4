//! The journal: what was promised is here, and is here before the promise. `cmtp-spec/spec/17-journal.md`.
//!
//! Exchanges hand in pieces of messages and wait; a clerk gathers them, one thread takes all that came, signs it once (R0),
//! writes it once, makes it durable once, and lets them go. Behind it the log is moved to segments, where entries, records
//! and keys have a file of their own each. It never acknowledges what is not durable, and never drops what it acknowledged.

mod body;
mod clerk;
mod condition;
mod erase;
mod expire;
mod find;
mod inspect;
mod metrics;
mod mover;
mod open;
mod places;
mod readers;
mod reserve;
mod segment;
mod signer;
mod store;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
pub(crate) mod unfinished;
mod wal;
mod writer;

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::thread::JoinHandle;

use cmtp_client::entropy::{self, NoEntropy};
use cmtp_codec::journal::{Degree, EncryptionKeys, Hidden, MessageReader, Record, RecordError};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Digest, Entry, PublicKey, Receipt};
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status};
use tokio::sync::{oneshot, watch};

use crate::node_keys::NodeKeys;
use crate::share::pot::Account;
use crate::storage::index::{Damage, Index, Row};
use crate::storage::journal::clerk::{Begin, Clerk};
use crate::storage::journal::condition::Condition;
pub(crate) use crate::storage::journal::erase::{DestroyError, Pending, caller_and_origin};
pub(crate) use crate::storage::journal::find::{FindError, Found, Named};
pub use crate::storage::journal::inspect::{
    JournalCheck, JournalEntry, JournalFault, JournalFaultKind, check_journal,
};
pub(crate) use crate::storage::journal::metrics::JournalMetrics;
pub(crate) use crate::storage::journal::open::Found as FoundJournal;
pub use crate::storage::journal::open::{JournalOpenError, JournalReport, is_in_use};
pub(crate) use crate::storage::journal::reserve::Disk;
use crate::storage::journal::reserve::Reserve;
use crate::storage::journal::store::Store;
pub(crate) use crate::storage::journal::store::{EntryBytes, last_time};
use crate::storage::journal::writer::Submission;

/// The journal of a node. Closing it makes all of it durable.
pub(crate) struct Journal {
    clerk: Arc<Clerk>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    store: Arc<Store>,
    failed: watch::Receiver<Option<String>>,
    /// A damaged index fails the journal too: only a restart rebuilds it.
    index_damage: Damage,
    durable: watch::Receiver<u64>,
    condition: Arc<Condition>,
    reserve: Reserve,
    node: PublicKey,
    folder: PathBuf,
    /// The keys that sign now.
    signing: Arc<RwLock<Arc<NodeKeys>>>,
    /// Held until the journal is closed, so that no other node writes to it.
    lock: Mutex<Option<File>>,
}

/// An entry's index, and its time in microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dated {
    pub(crate) index: u64,
    pub(crate) time: u64,
}

/// Sees the entries that are durable, in their order.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    store: Arc<Store>,
    durable: watch::Receiver<u64>,
}

impl Follower {
    /// The number of entries that are durable now.
    pub(crate) fn durable(&self) -> u64 {
        *self.durable.borrow()
    }

    /// The number of entries that were written, durable or not.
    pub(crate) fn written(&self) -> u64 {
        self.store.written().max(self.durable())
    }

    /// Number of the log that is being written.
    pub(crate) fn log(&self) -> u32 {
        self.store.log_of(u64::MAX)
    }

    /// Waits until more than `seen` entries are durable, and says how many; `None` once the journal is closed.
    pub(crate) async fn beyond(&mut self, seen: u64) -> Option<u64> {
        self.durable.wait_for(|&durable| durable > seen).await.ok().map(|durable| *durable)
    }

    /// The piece of the entry `index`.
    pub(crate) fn piece(&self, index: u64) -> io::Result<Record> {
        self.store.piece(index)
    }

    /// Reads the piece of the entry `index` and decodes it on a reader thread.
    pub(crate) async fn decode<T: Send + 'static>(
        &self,
        index: u64,
        reader: Option<&Arc<Account>>,
        decode: impl FnOnce(&Record) -> T + Send + 'static,
    ) -> io::Result<T> {
        let store = Arc::clone(&self.store);
        readers::run(reader, move || store.piece(index).map(|piece| decode(&piece))).await
    }

    /// Decodes the first of these ascending entries, and further ones until about `bytes` were read.
    pub(crate) async fn decode_many<T: Send + 'static>(
        &self,
        entries: Vec<u64>,
        bytes: usize,
        decode: impl Fn(&Record) -> T + Send + 'static,
    ) -> io::Result<Vec<T>> {
        let store = Arc::clone(&self.store);
        let read = move || Ok(store.pieces(&entries, bytes)?.iter().map(decode).collect());
        readers::run(None, read).await
    }

    /// A number that changes whenever keys were destroyed. Content that was decoded under another number may be erased.
    pub(crate) fn erasures(&self) -> u64 {
        self.store.erasures()
    }

    /// The newest durable entry that is not later than `time`. Blocks on the disk.
    pub(crate) fn last_until(&self, time: u64) -> io::Result<Option<Dated>> {
        let (mut first, mut end, mut found) = (0, self.durable(), None);
        while first < end {
            let middle = first + (end - first) / 2;
            let entry = self.entries(middle, 1)?.first().and_then(Entry::from_bytes);
            // [JRN-8] Entry times do not decrease.
            match entry.filter(|entry| entry.time <= time) {
                Some(entry) => {
                    (first, found) = (middle + 1, Some(Dated { index: middle, time: entry.time }))
                }
                None => end = middle,
            }
        }
        Ok(found)
    }

    /// Durable entries from `from` on, `max` at most; none where there is none yet. Reads files where they are old.
    pub(crate) fn entries(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        let left = usize::try_from(self.durable().saturating_sub(from)).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok(Vec::new());
        }
        let mut entries = self.store.entries(from, left.min(max))?;
        entries.truncate(left.min(max));
        Ok(entries)
    }

    /// The same without keeping the thread waiting for the disk.
    pub(crate) async fn read(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        let follower = self.clone();
        let read = tokio::task::spawn_blocking(move || follower.entries(from, max));
        read.await.map_err(io::Error::other)?
    }
}

/// A piece to be journalled: what its entry says, and what it hides.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub(crate) mode: JournalMode,
    /// Whether it may take the room that is kept on the disk for what must not wait.
    pub(crate) is_urgent: bool,
    pub(crate) entry_type: EntryType,
    pub(crate) opcode: Opcode,
    pub(crate) flags: EntryFlags,
    pub(crate) status: Status,
    pub(crate) layers: u32,
    pub(crate) message_id: [u8; 16],
    pub(crate) seal: Digest,
    /// The key in F; `None` where there is none in it.
    pub(crate) sealed_by: Option<PublicKey>,
    pub(crate) begin: Option<u64>,
    pub(crate) hidden: Hidden,
    /// What it changes in the index; only in mode `wal`.
    pub(crate) rows: Vec<Row>,
}

impl Draft {
    /// That the log with this number was opened.
    pub(crate) fn opened(
        number: u32,
        content: &[u8],
    ) -> Result<Self, aws_lc_rs::error::Unspecified> {
        Ok(Self { layers: number, ..Self::note(EntryType::OPENED, content)? })
    }

    /// A note of the node's own: an entry that stands for no message. F is the digest of what it says.
    pub(crate) fn note(
        entry_type: EntryType,
        content: &[u8],
    ) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let seal = Digest::of(content);
        Ok(Self {
            mode: JournalMode::WAL,
            is_urgent: true,
            entry_type,
            opcode: Opcode(0),
            flags: EntryFlags(0),
            status: Status::NONE,
            layers: 0,
            message_id: [0; 16],
            seal,
            sealed_by: None,
            begin: None,
            hidden: hide(&[], content, &seal)?,
            rows: Vec::new(),
        })
    }
}

impl Draft {
    /// Bytes that it takes in the journal, about.
    pub(crate) fn size(&self) -> usize {
        Entry::LENGTH + self.hidden.size()
    }

    /// Without its time, which is the commit's.
    const fn entry(&self) -> Entry {
        let Self { entry_type, opcode, flags, status, layers, message_id, seal, .. } = *self;
        Entry { entry_type, opcode, flags, status, layers, time: 0, message_id, seal }
    }

    /// A note that the message whose last entry is `erased` was erased: the entry names the message, as its own did.
    pub(crate) fn erasure(
        degree: Degree,
        erased: &Entry,
        content: &[u8],
    ) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let Entry { opcode, message_id, seal, .. } = *erased;
        let hidden = hide(&[], content, &seal)?;
        Ok(Self { opcode, message_id, seal, hidden, ..Self::note(degree.entry_type(), &[])? })
    }
}

/// What was journalled.
#[derive(Debug)]
pub(crate) struct Recorded {
    pub(crate) receipt: Receipt,
    pub(crate) index: u64,
}

/// What who handed in is told: R0, and the index where the entry has one by then.
type Acknowledged = Result<(Receipt, Option<u64>), JournalError>;

/// Why something was not journalled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JournalError {
    #[error("the journal's disk is full")]
    Full,
    #[error("the node has too many files open for its journal to go on; raise their limit")]
    NoDescriptor,
    #[error("the journal failed")]
    Failed,
    #[error("it is sealed by a key that was replaced")]
    OtherKey,
    #[error("a write that it was to be journalled with was given up")]
    GivenUp,
}

impl Journal {
    /// Journals a piece; in mode `wal` it is durable when what is given back is ready.
    pub(crate) fn record(
        &self,
        draft: Draft,
    ) -> impl Future<Output = Result<Recorded, JournalError>> + Send + use<> {
        let recorded = self.hand_in(draft, true);
        async move {
            let (receipt, index) = recorded.await?;
            Ok(Recorded { receipt, index: index.ok_or(JournalError::Failed)? })
        }
    }

    /// Journals a message of one piece that nobody looks up by its place: in mode `async` its receipt comes before it is written.
    pub(crate) fn receipt(
        &self,
        draft: Draft,
    ) -> impl Future<Output = Result<Receipt, JournalError>> + Send + use<> {
        let recorded = self.hand_in(draft, false);
        async move { Ok(recorded.await?.0) }
    }

    /// Journals pieces in this order, in one commit of mode `wal`: all of them or none.
    pub(crate) fn record_whole(
        &self,
        drafts: Vec<Draft>,
    ) -> impl Future<Output = Result<Vec<Recorded>, JournalError>> + Send + use<> {
        let (submissions, recorded): (Vec<_>, Vec<_>) = drafts
            .into_iter()
            .map(|draft| {
                let (submission, recorded) = submission(draft, true);
                (Submission { mode: JournalMode::WAL, is_whole: true, ..submission }, recorded)
            })
            .unzip();
        let handed_in = self.clerk.hand_in_whole(submissions);
        async move {
            handed_in?;
            let mut all = Vec::with_capacity(recorded.len());
            for recorded in recorded {
                let (receipt, index) = recorded.await.unwrap_or(Err(JournalError::Failed))?;
                all.push(Recorded { receipt, index: index.ok_or(JournalError::Failed)? });
            }
            Ok(all)
        }
    }

    fn hand_in(
        &self,
        draft: Draft,
        needs_index: bool,
    ) -> impl Future<Output = Acknowledged> + Send + use<> {
        let (submission, recorded) = submission(draft, needs_index);
        let handed_in = self.clerk.hand_in(submission);
        async move {
            handed_in?;
            // Where the writer ended there is nobody to acknowledge.
            recorded.await.unwrap_or(Err(JournalError::Failed))
        }
    }

    /// The keys that sign now: who seals has to use them.
    pub(crate) fn signing(&self) -> Arc<NodeKeys> {
        Arc::clone(&self.signing.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// [NKY-5] Has these keys sign from here on. The notes, which are of the node's own, come before all else that they sign;
    /// where the disk has no room for them, nothing is signed before it has.
    pub(crate) fn begin(&self, keys: Arc<NodeKeys>, notes: Vec<Draft>) {
        let notes = notes.into_iter().map(|note| (note.entry(), None, note.hidden)).collect();
        self.clerk.begin(Begin { keys: Some(keys), notes, noted: None });
    }

    /// Waits until the notes of [`Journal::begin`] are durable.
    pub(crate) async fn noted(&self) -> Result<(), JournalError> {
        let (noted, done) = oneshot::channel();
        self.clerk.begin(Begin { keys: None, notes: Vec::new(), noted: Some(noted) });
        done.await.unwrap_or(Err(JournalError::Failed))
    }

    /// Reads the message whose pieces these entries are, in ascending order.
    pub(crate) fn read(&self, pieces: &[u64]) -> Result<MessageReader, ReadError> {
        let mut message = MessageReader::new(self.signing().sealers());
        for &index in pieces {
            let commit = self.store.read(index)?;
            let offset = index.checked_sub(commit.first).and_then(|it| usize::try_from(it).ok());
            let missing = || io::Error::new(io::ErrorKind::NotFound, format!("entry {index}"));
            let offset = offset.ok_or_else(missing)?;
            let origin = log_origin(&self.node, self.store.log_of(commit.first));
            let receipt = commit.receipt(&origin, offset).ok_or_else(missing)?;
            let piece = commit.pieces.get(offset).ok_or_else(missing)?;
            message.push(piece, receipt)?;
        }
        Ok(message)
    }

    /// The time of the newest entry, microseconds since 1970. A clock that is behind it was set back, or ran ahead before.
    pub(crate) fn last_time(&self) -> u64 {
        self.store.last_time()
    }

    /// Number of the log that is being written.
    pub(crate) fn log_number(&self) -> u32 {
        self.store.log_of(u64::MAX)
    }

    /// What follows the journal entry by entry, in threads and tasks of its own.
    pub(crate) fn follow(&self) -> Follower {
        Follower { store: Arc::clone(&self.store), durable: self.durable.clone() }
    }

    /// Waits for the first failure, and says what failed.
    pub(crate) async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        let writer = async {
            match failed.wait_for(Option::is_some).await.map(|reason| reason.clone()) {
                Ok(reason) => reason.unwrap_or_default(),
                // A writer that ends before it was told to has panicked.
                Err(_ended) if self.clerk.is_open() => "its writer ended".to_owned(),
                Err(_ended) => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = writer => reason,
            reason = self.index_damage.found() => reason,
        }
    }

    /// What failed, if something did.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failed.borrow().clone().or_else(|| self.index_damage.reason())
    }

    /// Whether its disk takes what is written.
    pub(crate) fn condition(&self) -> &Condition {
        &self.condition
    }

    /// The room on its disk.
    pub(crate) const fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Makes durable what was handed in, and ends.
    pub(crate) fn close(&self) {
        self.clerk.close();
        let threads =
            std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        for thread in threads {
            // A thread that panicked said so.
            let _panicked = thread.join();
        }
        drop(self.lock.lock().unwrap_or_else(PoisonError::into_inner).take());
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.close();
    }
}

/// What the writer gets of a draft, and where it says what came of it.
fn submission(draft: Draft, needs_index: bool) -> (Submission, oneshot::Receiver<Acknowledged>) {
    let (reply, recorded) = oneshot::channel();
    let entry = draft.entry();
    let Draft { mode, is_urgent, sealed_by, begin, hidden, rows, .. } = draft;
    let submission = Submission {
        mode,
        is_urgent,
        entry,
        sealed_by,
        begin,
        hidden,
        needs_index,
        is_whole: false,
        rows,
        reply,
    };
    (submission, recorded)
}

/// Why a message can't be read back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Record(#[from] RecordError),
}

/// Hides cores and content of a piece under fresh keys.
pub(crate) fn hide(
    cores: &[u8],
    content: &[u8],
    seal: &Digest,
) -> Result<Hidden, aws_lc_rs::error::Unspecified> {
    let mut keys = [0; EncryptionKeys::LENGTH];
    entropy::fill(&mut keys).map_err(|NoEntropy| aws_lc_rs::error::Unspecified)?;
    Hidden::hide(EncryptionKeys(keys), cores, content, seal)
}

/// How a journal is kept.
#[derive(Clone, Debug)]
pub(crate) struct JournalConfig {
    pub(crate) folder: PathBuf,
    /// Bytes of a log file, which is how much is moved at a time.
    pub(crate) segment_bytes: u64,
    /// Seconds within which an entry will be under a checkpoint.
    pub(crate) merge_delay: u16,
    pub(crate) metrics: JournalMetrics,
    /// Where the rows go that its entries bring.
    pub(crate) index: Arc<Index>,
    pub(crate) learn: Learn,
}

/// Says what an entry that was journalled changes in the index, beside what was handed in with it.
pub(crate) type Learn = fn(&Index, u64, &Record) -> io::Result<Vec<Row>>;

//! The journal: a durable record of the messages that the node signs receipts for. See
//! `cmtp-spec/spec/17-journal.md`.
//!
//! An exchange submits a piece of a message and waits. The batcher groups the submissions. The
//! writer thread turns each group into one commit, with one signature (R0), one write to the
//! write-ahead log (WAL) and one sync, and then acknowledges them. In the background, the mover
//! moves finished WAL files to segments, which have one file each for entries, records and keys.
//!
//! In mode `wal`, the journal never acknowledges an entry before it is durable, and never drops an
//! entry that it acknowledged. Mode `async` acknowledges first and syncs afterwards.
//!
//! In a cluster, the proposer takes the groups instead, and each member's [`ReplicaJournal`] writes
//! the commits that Raft has agreed on.

pub mod base;
mod batcher;
mod body;
mod catalog;
mod committer;
mod condition;
mod direct;
mod erase;
mod expire;
pub mod extend;
mod filter_keys;
mod find;
mod group;
mod history;
pub mod inspect;
pub mod lock;
mod log_file;
mod messages;
mod metrics;
mod mover;
mod offsets;
mod open;
mod proposer;
mod prune;
mod readers;
mod recovery;
mod replica;
mod reserve;
mod scan;
mod segment;
mod signer;
mod signers;
mod store;
mod survey;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;
pub mod unfinished;
mod wal;
mod writer;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::thread::JoinHandle;

use bytes::BytesMut;
use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::journal::{
    Base, Commit, Degree, EncryptionKeys, Hidden, MessageReader, Record, RecordError,
};
use cmtp_codec::log::log_origin;
use cmtp_codec::{Digest, Entry, PublicKey, Receipt};
use cmtp_journal::Item;
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{oneshot, watch};

use crate::cluster::Epoch;
use crate::index::{Damage, Index, Row};
use crate::journal::batcher::Batcher;
use crate::journal::condition::Condition;
pub use crate::journal::erase::DestroyError;
pub use crate::journal::erase::Pending;
pub use crate::journal::erase::caller_and_origin;
use crate::journal::filter_keys::FilterKeys;
pub use crate::journal::find::FindError;
pub use crate::journal::find::FoundMessage;
pub use crate::journal::find::Named;
pub use crate::journal::history::History;
pub use crate::journal::inspect::Layers;
pub use crate::journal::inspect::Scope;
pub use crate::journal::inspect::inspect;
pub use crate::journal::inspect::{
    JournalCheck, JournalEntry, JournalFault, JournalFaultKind, check_journal,
};
pub use crate::journal::lock::is_in_use;
pub use crate::journal::lock::lock;
use crate::journal::messages::{KeyChange, PendingRecord, Submission};
pub use crate::journal::metrics::JournalMetrics;
pub use crate::journal::open::{JournalOpenError, REPAIR_ADVICE, damage_error, read_error};
pub use crate::journal::proposer::Proposed;
pub use crate::journal::proposer::take_commit;
pub use crate::journal::recovery::RecoveredJournal;
pub use crate::journal::recovery::remove_working_files;
pub use crate::journal::replica::Appender;
pub use crate::journal::replica::ReplicaJournal;
pub use crate::journal::reserve::Disk;
use crate::journal::reserve::Reserve;
pub use crate::journal::scan::JournalReport;
pub use crate::journal::scan::last_time;
pub use crate::journal::signers::SignatureCheck;
pub use crate::journal::store::Check;
pub use crate::journal::store::EntryBytes;
use crate::journal::store::JournalStore;
pub use crate::journal::store::UnreadableEntry;
pub use crate::journal::store::is_pruned;
pub use crate::journal::store::unless_pruned;
pub use crate::journal::survey::Survey;
use crate::node_keys::NodeKeys;
use crate::share::pool::Account;

/// A node's journal. Closing it makes every entry durable.
pub struct Journal {
    batcher: Arc<Batcher>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    store: Arc<JournalStore>,
    failed: watch::Receiver<Option<String>>,
    /// A damaged index fails the journal too: only a restart rebuilds it.
    index_damage: Damage,
    durable: watch::Receiver<u64>,
    condition: Arc<Condition>,
    reserve: Reserve,
    node: PublicKey,
    dir: PathBuf,
    /// The current signing keys.
    signing: Arc<RwLock<Arc<NodeKeys>>>,
    /// Held until the journal is closed, so that no other node writes to it.
    lock: Mutex<Option<File>>,
    /// A number that changes after each erasure and each start. Expiry does not change it.
    pub erasure_mark: AtomicU64,
    /// Set for the leader of a cluster.
    epoch: Option<Epoch>,
}

/// An entry's index and its time, in microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct DatedEntry {
    pub index: u64,
    pub time: u64,
}

/// A read handle that follows the durable entries in order.
#[derive(Clone, Debug)]
pub struct Follower {
    dir: Arc<Path>,
    store: Arc<JournalStore>,
    durable: watch::Receiver<u64>,
}

impl Follower {
    /// Returns the number of durable entries.
    pub fn durable(&self) -> u64 {
        *self.durable.borrow()
    }

    /// Returns a reader of the durable entries.
    pub fn history(&self) -> History {
        History::new(self.dir.to_path_buf(), Arc::clone(&self.store), self.durable())
    }

    /// Makes the durable entries durable in this journal's own files. On a cluster member they may
    /// otherwise be so only in the Raft log.
    pub fn sync(&self) -> io::Result<()> {
        match self.durable().checked_sub(1) {
            Some(last) => self.store.sync(&self.dir, last),
            None => Ok(()),
        }
    }

    /// Returns the number of entries written, durable or not.
    pub fn written(&self) -> u64 {
        self.store.written().max(self.durable())
    }

    /// Returns the base. A read of an earlier entry may fail, which [`is_pruned`] tells from other errors.
    pub fn base(&self) -> Arc<Base> {
        self.store.base()
    }

    /// Returns the number of the current transparency log.
    pub fn log(&self) -> u32 {
        self.log_of(u64::MAX)
    }

    /// Returns the number of the log that the receipt of entry `index` names.
    pub fn log_of(&self, index: u64) -> u32 {
        self.store.log_of(index)
    }

    /// Returns the index at which the log of entry `index` ends, unless it is the current log.
    pub fn log_end(&self, index: u64) -> Option<u64> {
        self.store.log_end(index)
    }

    /// Waits until more than `seen` entries are durable, and returns their number. Returns `None`
    /// once the journal is closed.
    pub async fn beyond(&mut self, seen: u64) -> Option<u64> {
        self.durable.wait_for(|&durable| durable > seen).await.ok().map(|durable| *durable)
    }

    /// Reads the commit that has entry `index`, to pass it on.
    pub fn commit(&self, index: u64) -> io::Result<Commit> {
        self.store.read_signed(index)
    }

    /// Reads the commit or the gap that has entry `index`.
    pub fn item(&self, index: u64, check: Check) -> io::Result<Item> {
        self.store.item(index, check)
    }

    /// Fails if the piece of entry `index` has a damaged key.
    pub fn check_key(&self, index: u64, piece: &Record) -> io::Result<()> {
        self.store.check_key(index, piece)
    }

    /// Fails if `commit` has a damaged key.
    pub fn check_keys(&self, commit: &Commit) -> io::Result<()> {
        // In a WAL file, the commit's checksum covers them.
        if self.store.segment(commit.first).is_none() {
            return Ok(());
        }
        (commit.first..).zip(&commit.pieces).try_for_each(|(at, it)| self.store.check_key(at, it))
    }

    /// Reads the piece of entry `index`.
    pub fn piece(&self, index: u64) -> io::Result<Record> {
        let piece = self.store.piece(index)?;
        self.store.check_key(index, &piece).map(|()| piece)
    }

    /// Reads the piece of the entry `index` and decodes it on a reader thread.
    pub async fn decode<T: Send + 'static>(
        &self,
        index: u64,
        reader: Option<&Arc<Account>>,
        decode: impl FnOnce(&Record) -> T + Send + 'static,
    ) -> io::Result<T> {
        let follower = self.clone();
        readers::run(reader, move || follower.piece(index).map(|piece| decode(&piece))).await
    }

    /// Decodes the first of these ascending entries, and further ones until about `bytes` were
    /// read.
    pub async fn decode_many<T: Send + 'static>(
        &self,
        entries: Vec<u64>,
        bytes: usize,
        decode: impl Fn(&Record) -> T + Send + 'static,
    ) -> io::Result<Vec<T>> {
        let store = Arc::clone(&self.store);
        let read = move || {
            let pieces = store.pieces(&entries, bytes)?;
            let checked = |(index, piece)| store.check_key(index, piece).map(|()| decode(piece));
            entries.into_iter().zip(&pieces).map(checked).collect()
        };
        readers::run(None, read).await
    }

    /// Returns the entries of the file that holds entry `index`. Those of the newest have no end.
    pub fn file_range(&self, index: u64) -> Range<u64> {
        self.store.file_range(index)
    }

    /// Reads intact commits from the one that holds entry `index`, up to about `bytes` or the end of their segment.
    /// The result is empty for a damaged commit, and for one in the WAL.
    pub fn commits_from(&self, index: u64, bytes: usize) -> Vec<Commit> {
        self.store.commits_from(index, bytes)
    }

    /// Reads the keys of these entries, which must be in one file.
    pub fn record_keys(&self, entries: Range<u64>) -> io::Result<Vec<u8>> {
        if let Some((segment, _)) = self.store.segment(entries.start) {
            return segment.keys(entries);
        }
        let mut keys = Vec::new();
        let entries = Vec::from_iter(entries);
        self.store.each_remaining_piece(&entries, |_, piece| keys.extend(piece.hidden.keys.0))?;
        Ok(keys)
    }

    /// Returns a counter that changes whenever keys are destroyed. Content that was decoded under a
    /// different value may have been erased since.
    pub fn erasures(&self) -> u64 {
        self.store.erasures()
    }

    pub fn filter_keys(&self) -> &FilterKeys {
        &self.store.filter_keys
    }

    /// Returns the time of the first intact commit that ends after entry `index`. Blocks on the disk.
    pub fn time_from(&self, index: u64) -> io::Result<Option<u64>> {
        self.store.time_from(index)
    }

    /// Returns the time of the first durable entry from `index` on that is not pruned. Blocks on the disk.
    pub fn stated_time(&self, index: u64) -> io::Result<Option<u64>> {
        let (_, entries) = self.stored_entries(index, 1)?;
        Ok(entries.first().and_then(Entry::from_bytes).map(|it| it.time))
    }

    /// Returns the newest durable entry that is not later than `time`. Blocks on the disk.
    pub fn last_until(&self, time: u64) -> io::Result<Option<DatedEntry>> {
        let end = self.durable();
        let stated = |index| self.stated_time(index);
        let around = self.store.catalog.entries_around(time);
        let found =
            last_until(time, around.start.min(end).saturating_sub(1)..around.end.min(end), stated)?;
        // No checksum covers an entry's time, so the commits on both sides must confirm the result.
        let next = found.map_or(0, |it| it.index + 1);
        let is_last = next == end || self.store.time_from(next)?.is_none_or(|it| it > time);
        match found {
            Some(it) if self.store.time_from(it.index)? != Some(it.time) => {}
            _ if is_last => return Ok(found),
            _ => {}
        }
        last_until(time, 0..end, |index| self.store.time_from(index))
    }

    /// Returns up to `max` durable entries, starting at `from`. The result is empty if there are
    /// none yet. Blocks on the disk for old entries.
    pub fn entries(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        let left = usize::try_from(self.durable().saturating_sub(from)).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok(Vec::new());
        }
        let mut entries = self.store.entries(from, left.min(max))?;
        entries.truncate(left.min(max));
        Ok(entries)
    }

    /// Like [`Self::entries`], but starts with the first entry from `from` on that is not pruned. Also returns its index.
    pub fn stored_entries(&self, from: u64, max: usize) -> io::Result<(u64, Vec<EntryBytes>)> {
        loop {
            let first = self.base().stored_from(from).start;
            // The base may have moved again.
            if let Some(entries) = unless_pruned(self.entries(first, max))? {
                return Ok((first, entries));
            }
        }
    }

    /// Like [`Self::entries`], but does not block the calling thread.
    pub async fn read(&self, from: u64, max: usize) -> io::Result<Vec<EntryBytes>> {
        let left = usize::try_from(self.durable().saturating_sub(from)).unwrap_or(usize::MAX);
        // A follower that keeps up wakes no other thread.
        if let Some(entries) = self.store.recent_entries(from, left.min(max)) {
            return Ok(entries);
        }
        let follower = self.clone();
        let read = tokio::task::spawn_blocking(move || follower.entries(from, max));
        read.await.map_err(io::Error::other)?
    }
}

/// Returns the last of `entries` that is not later than `time`.
fn last_until(
    time: u64,
    entries: Range<u64>,
    time_of: impl Fn(u64) -> io::Result<Option<u64>>,
) -> io::Result<Option<DatedEntry>> {
    let Range { start: mut first, mut end } = entries;
    let mut found = None;
    while first < end {
        let middle = first + (end - first) / 2;
        // [JRN-8] Entry times do not decrease.
        match time_of(middle)?.filter(|it| *it <= time) {
            Some(time) => {
                first = middle + 1;
                found = Some(DatedEntry { index: middle, time });
            }
            None => end = middle,
        }
    }
    Ok(found)
}

/// A piece to journal: the fields of its entry and its encrypted content.
#[derive(Clone, Debug)]
pub struct Draft {
    pub mode: JournalMode,
    /// Whether it may use the reserved disk space.
    pub is_urgent: bool,
    pub entry_type: EntryType,
    pub opcode: Opcode,
    pub flags: EntryFlags,
    pub status: Status,
    pub layers: u32,
    pub message_id: [u8; 16],
    pub seal: Digest,
    /// The key in the seal hash F, if F includes one.
    pub sealed_by: Option<PublicKey>,
    pub begin: Option<u64>,
    pub hidden: Hidden,
    /// The earliest time that the entry may get.
    pub not_before: u64,
    /// Index changes to apply with the entry. Only in mode `wal`.
    pub rows: Vec<Row>,
}

impl Draft {
    /// Creates the note that opens transparency log `number`.
    pub fn opened(number: u32, content: &[u8]) -> Result<Self, aws_lc_rs::error::Unspecified> {
        Ok(Self { layers: number, ..Self::note(EntryType::OPENED, content)? })
    }

    /// Creates a note: an entry that the node writes for itself, not for a message. Its F is the
    /// digest of `content`.
    pub fn note(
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
            not_before: 0,
            rows: Vec::new(),
        })
    }
}

impl Draft {
    /// Returns its approximate size in the journal, in bytes.
    pub fn size(&self) -> usize {
        Entry::LENGTH + self.hidden.size()
    }

    /// Returns the entry without its time, which the commit sets.
    const fn entry(&self) -> Entry {
        let Self { entry_type, opcode, flags, status, layers, message_id, seal, .. } = *self;
        Entry { entry_type, opcode, flags, status, layers, time: 0, message_id, seal }
    }

    fn into_note(self) -> PendingRecord {
        PendingRecord { entry: self.entry(), begin: None, hidden: self.hidden }
    }

    /// Creates an erasure note for the message whose last entry is `erased`. The note has the same
    /// opcode, message id and seal as that entry.
    pub fn erasure(
        degree: Degree,
        erased: &Entry,
        content: &[u8],
    ) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let Entry { opcode, message_id, seal, .. } = *erased;
        let hidden = hide(&[], content, &seal)?;
        Ok(Self { opcode, message_id, seal, hidden, ..Self::note(degree.entry_type(), &[])? })
    }
}

/// The receipt and index of a journalled entry.
#[derive(Debug)]
pub struct Recorded {
    pub receipt: Receipt,
    pub index: u64,
}

/// The result of a submission: the receipt R0, and the entry's index if it has one yet.
type SubmitResult = Result<(Receipt, Option<u64>), JournalError>;

/// An error journalling an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JournalError {
    #[error("the journal's disk is full")]
    Full,
    #[error(
        "the journal cannot open a file because the node has too many open; raise the open file \
         limit"
    )]
    NoDescriptor,
    #[error("the journal failed")]
    Failed,
    #[error("the entry is sealed with a key that was replaced")]
    OtherKey,
    #[error("a write in the same commit was abandoned")]
    GivenUp,
    /// The entry was not proposed.
    #[error("this member no longer leads the cluster")]
    NotLeader,
    /// Another leader may still commit the entry, so no response may say that nothing was done.
    #[error(
        "this member stopped leading the cluster; the change may still be committed, so check before you repeat it"
    )]
    Unknown,
}

impl Journal {
    /// [WHD-13] Returns whether its records may have MASKED frames.
    pub fn takes_masked(&self) -> bool {
        self.epoch.as_ref().is_none_or(Epoch::reads_masked)
    }

    /// Journals a piece. In mode `wal`, it is durable when the future resolves.
    pub fn record(
        &self,
        draft: Draft,
    ) -> impl Future<Output = Result<Recorded, JournalError>> + Send + use<> {
        let recorded = self.submit(draft, true);
        async move {
            let (receipt, index) = recorded.await?;
            Ok(Recorded { receipt, index: index.ok_or(JournalError::Failed)? })
        }
    }

    /// Journals a single-piece message whose index is not needed. In mode `async`, the receipt may
    /// be returned before the entry is written.
    pub(crate) fn receipt(
        &self,
        draft: Draft,
    ) -> impl Future<Output = Result<Receipt, JournalError>> + Send + use<> {
        let recorded = self.submit(draft, false);
        async move { Ok(recorded.await?.0) }
    }

    /// Makes the segments of streams wait for the next [`Self::record_atomic`], and share its sync. Dropping the
    /// result ends the wait. Other entries do not wait, and take those segments with them.
    pub fn hold_segments(&self) -> impl Send + Sync + use<'_> {
        self.batcher.hold_segments()
    }

    /// Journals pieces atomically and in order, in one commit of mode `wal`.
    pub fn record_atomic(
        &self,
        mut drafts: Vec<Draft>,
    ) -> impl Future<Output = Result<Vec<Recorded>, JournalError>> + Send + use<> {
        drafts.iter_mut().for_each(|draft| draft.mode = JournalMode::WAL);
        self.record_together(drafts)
    }

    /// Like [`Self::record_atomic`], in the mode that all of the pieces have.
    pub fn record_together(
        &self,
        drafts: Vec<Draft>,
    ) -> impl Future<Output = Result<Vec<Recorded>, JournalError>> + Send + use<> {
        let (submissions, recorded): (Vec<_>, Vec<_>) = drafts
            .into_iter()
            .map(|draft| {
                let (submission, recorded) = submission(draft, true);
                (Submission { is_atomic: true, ..submission }, recorded)
            })
            .unzip();
        let submitted = self.batcher.submit_atomic(submissions);
        async move {
            submitted?;
            let mut all = Vec::with_capacity(recorded.len());
            for recorded in recorded {
                let (receipt, index) = recorded.await.unwrap_or(Err(JournalError::Failed))?;
                all.push(Recorded { receipt, index: index.ok_or(JournalError::Failed)? });
            }
            Ok(all)
        }
    }

    fn submit(
        &self,
        draft: Draft,
        needs_index: bool,
    ) -> impl Future<Output = SubmitResult> + Send + use<> {
        let (submission, recorded) = submission(draft, needs_index);
        let submitted = self.batcher.submit(submission);
        async move {
            submitted?;
            // The sender is dropped if the writer has exited.
            recorded.await.unwrap_or(Err(JournalError::Failed))
        }
    }

    /// Returns the current signing keys. Every seal must use them.
    pub fn signing(&self) -> Arc<NodeKeys> {
        Arc::clone(&self.signing.read())
    }

    /// [NKY-5] Switches to these signing keys.
    ///
    /// The notes are journalled before anything else that the keys sign. If the disk has no space
    /// for the notes, nothing is signed until it has.
    pub fn begin(&self, keys: Arc<NodeKeys>, notes: Vec<Draft>) {
        let notes = notes.into_iter().map(Draft::into_note).collect();
        self.batcher.change_keys(KeyChange { keys: Some(keys), notes, noted: None });
    }

    /// Like [`Journal::begin`], but journals the notes now and waits for that.
    pub async fn rotate(&self, keys: Arc<NodeKeys>, notes: Vec<Draft>) -> Result<(), JournalError> {
        let (noted, done) = oneshot::channel();
        let notes = notes.into_iter().map(Draft::into_note).collect();
        self.batcher.change_keys(KeyChange { keys: Some(keys), notes, noted: Some(noted) });
        done.await.unwrap_or(Err(JournalError::Failed))
    }

    /// Waits until the notes of [`Journal::begin`] are durable.
    pub async fn noted(&self) -> Result<(), JournalError> {
        let (noted, done) = oneshot::channel();
        self.batcher.change_keys(KeyChange { keys: None, notes: Vec::new(), noted: Some(noted) });
        done.await.unwrap_or(Err(JournalError::Failed))
    }

    /// Reads the message made of these entries, which are in ascending order.
    pub fn read(&self, pieces: &[u64]) -> Result<MessageReader, ReadError> {
        let mut message = MessageReader::new(self.signing().sealers());
        let mut left = pieces;
        while !left.is_empty() {
            let read = self.pieces_with_receipts(left)?;
            left = &left[read.len()..];
            read.into_iter().try_for_each(|(piece, receipt)| message.push(&piece, receipt))?;
        }
        Ok(message)
    }

    /// Like [`Self::read`], for a complete message, on another thread and in the turn of `reader`.
    pub async fn read_for(
        self: &Arc<Self>,
        pieces: Vec<u64>,
        reader: &Arc<Account>,
    ) -> io::Result<cmtp_codec::Message> {
        let journal = Arc::clone(self);
        let read = move || {
            let message = journal.read(&pieces).map_err(io::Error::other)?.into_message();
            message.ok_or_else(|| io::Error::other("the message has no final seal"))
        };
        readers::run(Some(reader), read).await
    }

    /// Reads the first of these ascending entries, and those after it that share its commit. Returns
    /// their pieces, and the receipts that their callers got.
    pub fn pieces_with_receipts(&self, entries: &[u64]) -> io::Result<Vec<(Record, Receipt)>> {
        let Some(&first) = entries.first() else { return Ok(Vec::new()) };
        let commit = self.store.read_signed(first)?;
        let origin = log_origin(&self.node, self.store.log_of(commit.first));
        let read = |index: &u64| {
            let offset = usize::try_from(index.checked_sub(commit.first)?).ok()?;
            Some((commit.pieces.get(offset)?.clone(), commit.receipt(&origin, offset)?))
        };
        let pieces: Vec<_> = entries.iter().map_while(read).collect();
        match pieces.is_empty() {
            true => Err(io::Error::new(io::ErrorKind::NotFound, format!("entry {first}"))),
            false => Ok(pieces),
        }
    }

    /// Returns the time of the newest entry, in microseconds since 1970. If the clock shows an
    /// earlier time, it was set back or had run ahead.
    pub fn last_time(&self) -> u64 {
        self.store.last_time()
    }

    /// Returns the number of durable entries.
    pub fn entries(&self) -> u64 {
        *self.durable.borrow()
    }

    /// Returns the number of the current transparency log.
    pub fn log_number(&self) -> u32 {
        self.store.log_of(u64::MAX)
    }

    /// Returns a reader of the entries so far.
    pub fn history(&self) -> History {
        History::new(self.dir.clone(), Arc::clone(&self.store), self.entries())
    }

    /// Returns a handle for following the journal from another thread or task.
    pub fn follow(&self) -> Follower {
        let dir = self.dir.as_path().into();
        let store = Arc::clone(&self.store);
        Follower { dir, store, durable: self.durable.clone() }
    }

    /// Waits for the first failure, and returns its reason.
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        let writer = async {
            match failed.wait_for(Option::is_some).await.map(|reason| reason.clone()) {
                Ok(reason) => reason.unwrap_or_default(),
                // A writer that exits before the journal is closed has panicked.
                Err(_closed) if self.batcher.is_open() => "the writer thread exited".to_owned(),
                Err(_closed) => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = writer => reason,
            reason = self.index_damage.found() => reason,
        }
    }

    /// Returns the reason for the journal's failure, if it has failed.
    pub fn failure(&self) -> Option<String> {
        self.failed.borrow().clone().or_else(|| self.index_damage.reason())
    }

    /// Returns the last entry that could not be read, if that is still so. Blocks on the disk.
    pub fn unreadable(&self) -> Option<UnreadableEntry> {
        self.store.retry_unreadable();
        self.store.unreadable()
    }

    /// Has [`Self::unreadable`] try an entry that an earlier run could not read.
    pub fn recall_unreadable(&self, index: u64, cause: &str) {
        if index < self.entries() {
            self.store.set_unreadable(index, &io::Error::other(cause));
        }
    }

    /// Returns the health of the journal's disk.
    pub fn condition(&self) -> &Condition {
        &self.condition
    }

    /// Returns the reserved disk space.
    pub const fn reserve(&self) -> &Reserve {
        &self.reserve
    }

    /// Makes all submitted entries durable, and stops the journal's threads.
    pub fn close(&self) {
        self.batcher.close();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            // The panic hook has already reported a panic.
            let _panicked = thread.join();
        }
        drop(self.lock.lock().take());
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.close();
    }
}

/// Converts a draft to a submission and the receiver for its result.
fn submission(draft: Draft, needs_index: bool) -> (Submission, oneshot::Receiver<SubmitResult>) {
    let (reply, recorded) = oneshot::channel();
    let entry = draft.entry();
    let Draft { mode, is_urgent, sealed_by, begin, hidden, not_before, rows, .. } = draft;
    let submission = Submission {
        mode,
        is_urgent,
        entry,
        sealed_by,
        begin,
        hidden,
        not_before,
        needs_index,
        is_atomic: false,
        rows,
        reply,
    };
    (submission, recorded)
}

/// An error reading a message from the journal.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Record(#[from] RecordError),
}

/// Encrypts the cores and content of a piece with new random keys.
pub fn hide(
    cores: &[u8],
    content: &[u8],
    seal: &Digest,
) -> Result<Hidden, aws_lc_rs::error::Unspecified> {
    Hidden::hide(new_keys()?, cores, content, seal)
}

/// Like [`hide`], but overwrites `content`.
pub fn hide_in_place(
    cores: &[u8],
    content: BytesMut,
    seal: &Digest,
) -> Result<Hidden, aws_lc_rs::error::Unspecified> {
    Hidden::hide_in_place(new_keys()?, cores, content, seal)
}

fn new_keys() -> Result<EncryptionKeys, aws_lc_rs::error::Unspecified> {
    let mut keys = [0; EncryptionKeys::LENGTH];
    entropy::fill(&mut keys).map_err(|NoEntropy| aws_lc_rs::error::Unspecified)?;
    Ok(EncryptionKeys(keys))
}

/// Journal settings.
#[derive(Clone, Debug)]
pub struct JournalConfig {
    pub folder: PathBuf,
    /// Size of a WAL file in bytes. Each WAL file becomes one segment.
    pub segment_bytes: u64,
    /// Maximum delay before a checkpoint covers an entry, in seconds.
    pub merge_delay: u16,
    pub metrics: JournalMetrics,
    /// The index to update with the rows of each entry.
    pub index: Arc<Index>,
    pub derive_rows: DeriveRows,
}

/// Derives index changes from a journalled entry, in addition to those submitted with it.
pub(crate) type DeriveRows = fn(&Index, u64, &Record) -> io::Result<Vec<Row>>;

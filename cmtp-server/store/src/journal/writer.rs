//! The writer thread: commits the queued batches with one signature and one sync per commit, then
//! acknowledges them.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, mem};

use cmtp_codec::Receipt;
use cmtp_codec::journal::{ALIGN, Commit, HEADER, PREFIX};
use cmtp_codec::log::log_origin;
use cmtp_journal::files;
use cmtp_spec::JournalMode;
use parking_lot::{Mutex, RwLock};
use rustix::io::Errno;
use tokio::sync::watch;

use crate::files::is_full;
use crate::index::{Index, Row};
use crate::journal::batcher::{Batcher, SigningLease};
use crate::journal::committer::{CommitError, Committer};
use crate::journal::condition::Condition;
use crate::journal::group::{Group, Records, Submissions};
use crate::journal::messages::{
    JournalBatch, KeyChange, MoveRequest, PendingRecord, Watermark, WriterCommand,
};
use crate::journal::mover::MoverTask;
use crate::journal::reserve::Reserve;
use crate::journal::store::JournalStore;
use crate::journal::wal::{self, Spare, Wal};
use crate::journal::{DeriveRows, JournalError, JournalMetrics};
use crate::node_keys::NodeKeys;
use crate::{descriptors, test_hooks};

/// State of the writer thread.
pub(crate) struct Writer {
    pub(crate) committer: Committer<File>,
    pub(crate) dir: PathBuf,
    pub(crate) segment_bytes: u64,
    pub(crate) wal_first: u64,
    /// The current signing keys, shared with the tasks that seal messages.
    pub(crate) signing: Arc<RwLock<Arc<NodeKeys>>>,
    /// Notes that must be journalled before anything else.
    pub(crate) notes: Vec<PendingRecord>,
    pub(crate) store: Arc<JournalStore>,
    pub(crate) index: Arc<Index>,
    pub(crate) derive_rows: DeriveRows,
    pub(crate) mover: Sender<MoverTask>,
    pub(crate) spare: Arc<Mutex<Option<Spare>>>,
    pub(crate) reserve: Reserve,
    pub(crate) failed: watch::Sender<Option<String>>,
    /// The number of entries that are durable.
    pub(crate) durable: watch::Sender<u64>,
    /// Size of the last commit that did not fit, in bytes.
    pub(crate) rejected_bytes: usize,
    pub(crate) condition: Arc<Condition>,
    pub(crate) metrics: JournalMetrics,
    pub(crate) batcher: Arc<Batcher>,
    /// Time of the last batch received.
    pub(crate) time: u64,
}

impl Writer {
    /// Runs until all senders are dropped. Everything sent before is then journalled and durable.
    pub(crate) fn run(mut self, incoming: &Receiver<JournalBatch>) {
        let mut written = Instant::now();
        loop {
            self.condition.set_idle();
            let first = if self.committer.wal.is_dirty() {
                incoming.recv_timeout(ASYNC_SYNC.saturating_sub(written.elapsed()))
            } else if self.condition.shortage().is_some() {
                incoming.recv_timeout(RETRY_INTERVAL)
            } else {
                incoming.recv().map_err(|_disconnected| RecvTimeoutError::Disconnected)
            };
            self.condition.set_busy();
            match first {
                Ok(first) => {
                    if !self.committer.wal.is_dirty() {
                        written = Instant::now();
                    }
                    self.commit_group(Group::gather(first, incoming));
                    if written.elapsed() >= ASYNC_SYNC {
                        self.sync();
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.sync();
                    self.retry_allocation();
                }
                Err(RecvTimeoutError::Disconnected) => {
                    self.sync();
                    return;
                }
            }
        }
    }

    /// Commits the entries that need no sync first, and then the others.
    fn commit_group(&mut self, group: Group) {
        let Group { signed, unsynced, durable, urgent, commands, time, watermark } = group;
        self.time = time;
        if !signed.is_empty() {
            test_hooks::delay_thread();
        }
        signed.into_iter().for_each(|commit| self.write_signed(commit));
        let has_async = !unsynced.is_empty();
        self.commit(JournalMode::ASYNC, unsynced, false);
        self.commit(JournalMode::WAL, durable, false);
        self.commit(JournalMode::WAL, urgent, true);
        for command in commands {
            match command {
                WriterCommand::Move(request) => self.request_move(request),
                WriterCommand::ChangeKeys(change) => self.change_keys(change),
            }
        }
        if has_async {
            self.grant_lease(watermark);
        }
    }

    /// Writes a commit that was signed ahead. Its receipts were already issued, so it may use the
    /// reserved disk space.
    fn write_signed(&mut self, mut commit: Commit) {
        self.committer.assign_indexes(&mut commit);
        if let Err(error) = self.write(&mut commit, Vec::new(), true) {
            let lost = commit.pieces.len();
            tracing::error!(%error, lost, "responses were sent in mode async but could not be journalled");
        }
        test_hooks::COMMITS_WRITTEN.increment();
    }

    /// Lets the batcher sign entries of mode `async`, up to the free space in the current WAL file.
    /// `watermark` is that of the last batch committed.
    fn grant_lease(&self, watermark: Watermark) {
        let Committer { wal, signer, .. } = &self.committer;
        // [JRN-20] The reserved WAL file is for urgent entries only.
        let has_space = self.condition.shortage().is_none() && wal.size() >= self.segment_bytes;
        let is_allowed = has_space && self.notes.is_empty() && self.failed.borrow().is_none();
        let until = watermark.bytes + wal.remaining().saturating_sub(NOTES_BYTES);
        self.batcher.set_lease(is_allowed.then(|| SigningLease {
            signer: signer.clone(),
            until,
            epoch: watermark.epoch,
        }));
    }

    /// [NKY-5] Switches the signing keys. The change is journalled before the new keys sign
    /// anything else.
    fn change_keys(&mut self, KeyChange { keys, notes, noted }: KeyChange) {
        if let Some(keys) = keys {
            self.use_keys(keys);
        }
        self.notes.extend(notes);
        if let Some(noted) = noted {
            // The receiver is gone if the runtime has shut down.
            let _gone = noted.send(self.commit_notes());
        }
    }

    pub(super) fn use_keys(&mut self, keys: Arc<NodeKeys>) {
        self.committer.signer.keys = Arc::clone(&keys);
        *self.signing.write() = keys;
    }

    /// Commits the pending notes, if any.
    fn commit_notes(&mut self) -> Result<(), JournalError> {
        if self.notes.is_empty() {
            return Ok(());
        }
        self.try_commit(JournalMode::WAL, self.notes.clone(), Vec::new(), true)?;
        self.notes.clear();
        Ok(())
    }

    /// Rotates the WAL if its current file holds `entry`, and asks the mover to report when the
    /// file has been moved.
    pub(super) fn request_move(&mut self, MoveRequest { entry, moved }: MoveRequest) {
        if self.failed.borrow().is_some() {
            return;
        }
        if entry >= self.wal_first
            && entry < self.committer.next
            && let Err(error) = self.rotate(0, true)
        {
            self.handle_error(error);
            return;
        }
        // The mover outlives the writer.
        let _running = self.mover.send(MoverTask::Notify(moved));
    }

    /// Commits the submissions of one mode, and sends their results.
    fn commit(&mut self, mode: JournalMode, submissions: Submissions, is_urgent: bool) {
        let key = self.committer.signer.keys.layer_key().public();
        let results = submissions.commit(key, |Records { records, rows }| {
            self.commit_notes()?;
            self.try_commit(mode, records, rows, is_urgent)
        });
        self.batcher.complete(results);
    }

    /// Signs and writes one commit. Each row in `changes` is paired with its record's position in
    /// `records`.
    fn try_commit(
        &mut self,
        mode: JournalMode,
        records: Vec<PendingRecord>,
        changes: Vec<(u64, Row)>,
        is_urgent: bool,
    ) -> Result<(u64, Vec<Receipt>), JournalError> {
        let (mut commit, receipts) = self.committer.prepare(mode, records, self.time);
        self.write(&mut commit, changes, is_urgent)?;
        Ok((commit.first, receipts))
    }

    /// Writes a commit, and publishes it to the store, the index and followers.
    fn write(
        &mut self,
        commit: &mut Commit,
        changes: Vec<(u64, Row)>,
        is_urgent: bool,
    ) -> Result<(), JournalError> {
        self.store_with(commit, is_urgent, Committer::commit)?;
        // Update the index first, so that the tasks notified next find the rows.
        self.update_index(commit, changes);
        if !self.committer.wal.is_dirty() {
            self.synced();
        }
        self.prepare_next_wal(commit.mode);
        Ok(())
    }

    /// Writes a commit that a cluster has agreed on, without a sync. It cannot be rejected, so it
    /// may use the reserved disk space.
    pub(super) fn append_replicated(&mut self, commit: &mut Commit) -> Result<(), JournalError> {
        self.retry_allocation();
        self.store_with(commit, true, Committer::append)?;
        // No request waits for this file's syncs.
        self.committer.wal.set_zeroed();
        self.prepare_next_wal(JournalMode::ASYNC);
        Ok(())
    }

    /// Writes a commit with `write`, and adds it to the store.
    fn store_with(
        &mut self,
        commit: &mut Commit,
        is_urgent: bool,
        write: fn(&mut Committer<File>, &mut Commit) -> Result<u64, CommitError>,
    ) -> Result<(), JournalError> {
        if self.failed.borrow().is_some() {
            return Err(JournalError::Failed);
        }
        let started = Instant::now();
        let size = commit.size();
        if let Err(error) = self.ensure_space(size, is_urgent) {
            self.rejected_bytes = size;
            return Err(self.handle_error(error));
        }
        match write(&mut self.committer, commit) {
            Ok(at) => {
                self.clear_shortages(is_urgent);
                self.metrics.committed(commit.pieces.len(), size, started.elapsed());
                self.store.committed(commit, at);
                Ok(())
            }
            Err(CommitError::Write(error)) => Err(self.handle_error(error)),
            Err(CommitError::Sync(error)) => Err(self.fail(&error)),
        }
    }

    /// Requests a spare file ahead of time. Closes a WAL file with slow syncs early once a zeroed
    /// spare is ready.
    fn prepare_next_wal(&mut self, mode: JournalMode) {
        let wal = &mut self.committer.wal;
        if let Some(fill) = wal.request_spare(mode) {
            // The mover outlives the writer.
            let _running = self.mover.send(MoverTask::MakeSpare(fill));
        }
        if wal.is_slow() && self.spare.lock().as_ref().is_some_and(|spare| spare.is_zeroed) {
            wal.close_early();
        }
    }

    /// Applies a commit's index changes: the submitted rows, and those derived from its entries.
    fn update_index(&self, commit: &Commit, changes: Vec<(u64, Row)>) {
        let mut rows: Vec<_> =
            changes.into_iter().map(|(offset, row)| (commit.first + offset, row)).collect();
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            match (self.derive_rows)(&self.index, index, piece) {
                Ok(derived) => rows.extend(derived.into_iter().map(|row| (index, row))),
                Err(error) => self.index.distrust(&error),
            }
        }
        self.index.merge(rows, self.committer.next);
    }

    /// Publishes that all written entries are durable.
    fn synced(&self) {
        self.store.synced(self.committer.next);
        self.durable.send_replace(self.committer.next);
    }

    /// Ensures that the current WAL file has space for a commit of `size` bytes.
    fn ensure_space(&mut self, size: usize, is_urgent: bool) -> io::Result<()> {
        // [JRN-20] The reserved WAL file accepts only urgent entries until it can grow to the
        // normal size. Other entries must not take the space that the reserve has lent either.
        let is_small = self.committer.wal.size() < self.segment_bytes;
        let needs_space = is_small || self.committer.wal.is_full_for(size);
        if !is_urgent && needs_space && self.reserve.is_lent() {
            return Err(Errno::NOSPC.into());
        }
        if !is_urgent && is_small {
            self.committer.wal.grow(self.segment_bytes)?;
        }
        if self.committer.wal.is_full_for(size) {
            self.rotate(size, is_urgent)?;
        }
        Ok(())
    }

    /// Retries the allocation that last failed. A node that reports a shortage may get no requests,
    /// and would then never notice that the shortage is over.
    fn retry_allocation(&mut self) {
        if self.condition.shortage().is_none() || self.failed.borrow().is_some() {
            return;
        }
        match self.ensure_space(self.rejected_bytes, false) {
            Ok(()) => self.clear_shortages(false),
            Err(error) => drop(self.handle_error(error)),
        }
    }

    fn clear_shortages(&self, is_urgent: bool) {
        if !is_urgent && self.condition.clear_shortage(JournalError::Full) {
            tracing::info!("the journal's disk has free space again");
        }
        if self.condition.clear_shortage(JournalError::NoDescriptor) {
            tracing::info!("the journal can open files again");
        }
    }

    /// Starts a new WAL file. The mover moves the old one in the background.
    fn rotate(&mut self, size: usize, is_urgent: bool) -> Result<(), io::Error> {
        let needed = (HEADER + PREFIX + ALIGN + size) as u64;
        let first = self.committer.next;
        let capacity = self.segment_bytes.max(needed);
        // The size of the next file is not known yet.
        self.batcher.set_lease(None);
        let path = files::path(&self.dir, first, files::WAL);
        // The old file must be fully durable before anything is written to the new one.
        if let Err(error) = self.committer.wal.sync() {
            self.fail(&error);
            return Err(error);
        }
        self.synced();
        let node = self.committer.signer.keys.public();
        let spare = self.spare.lock().take().filter(|spare| spare.size >= capacity);
        let is_zeroed = spare.as_ref().is_some_and(|spare| spare.is_zeroed);
        let (file, capacity) =
            match spare.map(|spare| (spare.size, spare.begin(&path, &node, first))) {
                Some((size, Ok(file))) => (file, size),
                // No usable spare. Create a file now, or report why that fails.
                _ => match wal::create(&path, &node, first, capacity) {
                    Err(error) if is_urgent && is_full(&error) => {
                        let reserved = self.reserve.open_wal().map_err(|_none_left| error)?;
                        let capacity = reserved.size;
                        (reserved.begin(&path, &node, first)?, capacity)
                    }
                    created => (created?, capacity),
                },
            };
        self.store.add_wal(first, file.try_clone()?, Vec::new());
        let old = mem::replace(&mut self.committer.wal, Wal::new(file, HEADER as u64, capacity));
        if is_zeroed {
            self.committer.wal.set_zeroed();
        }
        // The mover outlives the writer.
        let _running = self.mover.send(MoverTask::Move(old.into_full(self.wal_first)));
        self.wal_first = first;
        Ok(())
    }

    /// Continues at the store's base, which is beyond all entries so far.
    pub(super) fn restart(&mut self) -> io::Result<()> {
        let first = self.store.base().index;
        let node = self.committer.signer.keys.public();
        let path = files::path(&self.dir, first, files::WAL);
        let file = wal::create(&path, &node, first, self.segment_bytes)?;
        self.store.add_wal(first, file.try_clone()?, Vec::new());
        self.committer.wal = Wal::new(file, HEADER as u64, self.segment_bytes);
        self.committer.next = first;
        self.committer.last_time = self.store.last_time();
        self.committer.signer.log_origin = log_origin(&node, self.store.log_of(first));
        self.wal_first = first;
        self.synced();
        Ok(())
    }

    pub(super) fn sync(&mut self) {
        match self.committer.wal.sync() {
            Ok(()) => self.synced(),
            Err(error) => drop(self.fail(&error)),
        }
    }

    /// Classifies a write error. A full disk or a lack of file descriptors is temporary. Any other
    /// error fails the journal.
    fn handle_error(&self, error: io::Error) -> JournalError {
        let shortage = match Errno::from_io_error(&error) {
            Some(Errno::NOSPC | Errno::DQUOT) => JournalError::Full,
            _ if descriptors::ran_out(&error) => JournalError::NoDescriptor,
            _ => return self.fail(&error),
        };
        if self.condition.set_shortage(shortage) {
            let dir = self.dir.display();
            tracing::warn!(%error, folder = %dir, "temporarily rejecting requests: {shortage}");
        }
        shortage
    }

    /// [JRN-5] Fails the journal, so that it acknowledges nothing more. After a failed sync, the
    /// disk's contents are unknown.
    pub(super) fn fail(&self, error: &io::Error) -> JournalError {
        let dir = self.dir.display();
        self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            if first {
                self.batcher.set_lease(None);
                tracing::error!(%error, folder = %dir, "the journal failed and acknowledges no more entries");
                *failed = Some(format!("{dir}: {error}"));
            }
            first
        });
        JournalError::Failed
    }
}

/// Bytes of a WAL file held back for the writer's own notes.
const NOTES_BYTES: u64 = 64 * 1024;
/// Maximum time until an entry of mode `async` is synced.
const ASYNC_SYNC: Duration = Duration::from_secs(1);
/// Interval between checks for the end of a shortage, while no batches arrive.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

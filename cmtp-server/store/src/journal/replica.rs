//! The journal of a cluster member. See `cmtp-spec/spec/31-cluster.md`.
//!
//! It has no writer thread. Commits arrive from Raft, whose log has already made them durable, so
//! they are visible at once and synced only now and then.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use cmtp_codec::journal::{Base, Commit};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::clock;
use crate::cluster::Epoch;
use crate::journal::base;
use crate::journal::batcher::Batcher;
use crate::journal::history::History;
use crate::journal::messages::MoveRequest;
use crate::journal::proposer::Proposer;
use crate::journal::recovery::RecoveredJournal;
use crate::journal::signer::CommitSigner;
use crate::journal::writer::Writer;
use crate::journal::{Journal, JournalConfig, JournalError, JournalOpenError, UnreadableEntry};
use crate::node_keys::NodeKeys;

/// A journal that is appended to only with commits that the cluster has agreed on.
pub struct ReplicaJournal {
    /// A handle for reading and for destroying keys. It accepts no submissions.
    journal: Arc<Journal>,
    /// `None` once the journal is closed.
    writer: Mutex<Option<Writer>>,
    is_closing: AtomicBool,
}

/// Exclusive access for appending. All methods block on the disk.
pub struct Appender<'a> {
    replica: &'a ReplicaJournal,
    writer: &'a mut Writer,
}

impl ReplicaJournal {
    /// Starts the mover thread.
    pub fn start(
        config: &JournalConfig,
        keys: Arc<NodeKeys>,
        found: RecoveredJournal,
    ) -> Result<Self, JournalOpenError> {
        let (journal, writer, _no_batches) = Journal::connect(config, keys, found)?;
        journal.batcher.close();
        let (writer, is_closing) = (Mutex::new(Some(writer)), AtomicBool::new(false));
        Ok(Self { journal: Arc::new(journal), writer, is_closing })
    }

    pub const fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Returns a reader of the entries so far.
    pub fn history(&self) -> History {
        self.journal.history()
    }

    /// Returns a handle whose submissions are proposed to the cluster in `epoch`.
    ///
    /// The handle rejects submissions once the epoch has ended, so that a late task of one epoch
    /// cannot write into the next.
    pub fn lead(self: &Arc<Self>, epoch: Epoch, merge_delay: u16, room: u64) -> Journal {
        let (sender, batches) = mpsc::channel();
        let own = &*self.journal;
        let batcher = Batcher::start(sender, own.last_time());
        let proposer =
            Proposer::new(Arc::clone(self), Arc::clone(&batcher), epoch.clone(), merge_delay, room);
        let condition = proposer.condition();
        Journal {
            batcher,
            threads: Mutex::new(vec![thread::spawn(move || proposer.run(&batches))]),
            store: Arc::clone(&own.store),
            failed: own.failed.clone(),
            index_damage: own.index_damage.clone(),
            durable: own.durable.clone(),
            condition,
            reserve: own.reserve.clone(),
            node: own.node,
            dir: own.dir.clone(),
            signing: Arc::clone(&own.signing),
            lock: Mutex::default(),
            epoch: Some(epoch),
            erasure_mark: clock::now().into(),
        }
    }

    /// Runs `work` while nothing else is appended.
    pub fn appending<T>(
        &self,
        work: impl FnOnce(&mut Appender<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut writer = self.writer.lock();
        let writer = writer.as_mut().ok_or_else(|| io::Error::other("the journal is closed"))?;
        work(&mut Appender { replica: self, writer })
    }

    /// Reads the commit that holds entry `index`, for another member.
    pub fn commit(&self, index: u64) -> io::Result<Commit> {
        self.journal.store.read_signed(index)
    }

    /// Returns the last entry that could not be read. Does not block.
    pub fn unreadable(&self) -> Option<UnreadableEntry> {
        self.journal.store.unreadable()
    }

    /// Reads that entry again, and forgets it if the error has passed.
    pub fn retry_unreadable(&self) {
        self.journal.store.retry_unreadable();
    }

    /// Makes all entries durable, without holding up appends.
    pub fn sync(&self) -> io::Result<()> {
        self.journal.follow().sync()?;
        // Later commits then record that these are durable, which tells damage from a torn write.
        if let Some(mut writer) = self.writer.try_lock() {
            writer.iter_mut().for_each(Writer::sync);
        }
        match self.journal.failure() {
            Some(reason) => Err(io::Error::other(reason)),
            None => Ok(()),
        }
    }

    /// Passes a request for a move to the writer.
    pub(super) fn request_move(&self, request: MoveRequest) {
        if let Some(writer) = self.writer.lock().as_mut() {
            writer.request_move(request);
        }
    }

    /// Finishes the WAL file that holds `entry`, and blocks until it has been moved to a segment.
    pub fn move_to_segment(&self, entry: u64) -> io::Result<()> {
        let ((moved, mut is_moved), started) = (oneshot::channel(), Instant::now());
        self.request_move(MoveRequest { entry, moved });
        // The mover never reports while the disk is full.
        while is_moved.try_recv().is_err() {
            if started.elapsed() > MOVE_TIMEOUT || self.is_closing.load(Ordering::Relaxed) {
                return Err(io::Error::other("cannot move a WAL file; is the disk full?"));
            }
            thread::sleep(MOVE_POLL);
        }
        Ok(())
    }

    /// Makes all entries durable, and stops the mover.
    pub fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        if let Some(mut writer) = self.writer.lock().take() {
            writer.sync();
        }
        self.journal.close();
    }
}

impl Drop for ReplicaJournal {
    fn drop(&mut self) {
        self.close();
    }
}

impl Appender<'_> {
    /// Returns the index of the next entry.
    pub const fn next(&self) -> u64 {
        self.writer.committer.next
    }

    /// Signs the next commit with `keys`.
    pub fn sign(&self, commit: &mut Commit, keys: &Arc<NodeKeys>) {
        let signer = &self.writer.committer.signer;
        CommitSigner { keys: Arc::clone(keys), ..signer.clone() }.sign_in_place(commit);
    }

    /// [CLU-2] Appends a signed commit, calls `index` with it, and shows it to readers. Waits for as
    /// long as the disk is full.
    pub fn append(
        &mut self,
        mut commit: Commit,
        index: impl FnOnce(&History, &Commit) -> io::Result<()>,
    ) -> io::Result<()> {
        let Journal { dir, store, .. } = &*self.replica.journal;
        if commit.first != self.next() {
            return Err(io::Error::other(format!("entry {} is out of sequence", commit.first)));
        }
        while let Err(error) = self.writer.append_replicated(&mut commit) {
            if error == JournalError::Failed || self.replica.is_closing.load(Ordering::Relaxed) {
                let reason = self.replica.journal.failure();
                return Err(io::Error::other(reason.unwrap_or_else(|| error.to_string())));
            }
            thread::sleep(SPACE_POLL);
        }
        index(&History::new(dir.clone(), Arc::clone(store), self.next()), &commit)?;
        self.writer.durable.send_replace(self.next());
        Ok(())
    }

    /// [PRU-10] Makes `base` the whole journal. Its segments are written, and the write-ahead log is empty.
    pub fn replace_all(&mut self, base: &Base) -> io::Result<()> {
        let Journal { dir, store, .. } = &*self.replica.journal;
        let mut has_strays = store.has_strays.lock();
        let replaced = base::replace(dir, base, &self.writer.committer.signer.keys);
        let restarted = replaced.and_then(|base| {
            store.set_base(dir, base);
            base::finish(dir, &store.base())?;
            self.writer.restart()
        });
        *has_strays = restarted.is_err();
        // The next start finds one journal or the other.
        restarted.inspect_err(|error| _ = self.writer.fail(error))
    }

    /// Switches to other signing keys.
    pub fn use_keys(&mut self, keys: Arc<NodeKeys>) {
        self.writer.use_keys(keys);
    }
}

/// A 64 MiB WAL file is moved in a second or two.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
const MOVE_POLL: Duration = Duration::from_millis(10);
const SPACE_POLL: Duration = Duration::from_millis(200);

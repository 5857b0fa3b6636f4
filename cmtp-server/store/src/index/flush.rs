//! The background thread that writes recent changes to the index file.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::RwLock;

use crate::index::file::{IndexPosition, RowsFile, WriteError};
use crate::index::scrub::{REQUEST_KEY, Scrub};
use crate::index::{Changes, IndexView, Seals};

/// Thresholds for writing rows to the file.
#[derive(Clone, Copy, Debug)]
pub(super) struct FlushThresholds {
    /// Number of rows in memory that triggers a write. During a write, up to twice as many may
    /// accumulate before updates block.
    pub(super) rows: usize,
    /// Maximum time between writes. Bounds how much of the journal a start has to replay.
    pub(super) every: Duration,
}

impl Default for FlushThresholds {
    /// Startup replays what the file lacks: at most 20,000 writes of two rows each, which takes
    /// less than a second. Smaller batches would spend more time on syncs than on rows.
    fn default() -> Self {
        Self { rows: 10_000, every: Duration::from_secs(2) }
    }
}

/// A caller that waits until all rows are written.
#[derive(Debug)]
struct FlushWaiter {
    /// Whether to unlink the file if the write fails.
    or_unlink: bool,
    done: mpsc::Sender<io::Result<()>>,
}

/// A handle to the flush thread. Dropping it writes all pending rows and stops the thread.
#[derive(Debug)]
pub(super) struct Flusher {
    /// A rendezvous channel: a send blocks until the previous batch is written.
    sender: Option<SyncSender<Option<FlushWaiter>>>,
    thread: Option<JoinHandle<()>>,
    rows: AtomicUsize,
    thresholds: FlushThresholds,
}

impl Flusher {
    pub(super) fn start(
        view: Arc<RwLock<IndexView>>,
        file: RowsFile,
        seals: Box<Seals>,
        thresholds: FlushThresholds,
    ) -> Self {
        let (sender, requests) = mpsc::sync_channel(0);
        let written = view.read().next;
        Scrub::remove_leftover(file.path());
        let (scrub, replaced, next_check) = (None, None, Instant::now());
        let worker =
            FlushWorker { view, file, seals, written, failed: None, scrub, replaced, next_check };
        let thread = thread::spawn(move || worker.run(&requests, thresholds));
        Self {
            sender: Some(sender),
            thread: Some(thread),
            rows: thresholds.rows.into(),
            thresholds,
        }
    }

    /// Enables or disables large batches. Every batch rewrites most pages of a large file, however
    /// few rows it has.
    pub(super) fn set_bulk(&self, is_bulk: bool) {
        self.rows.store(self.thresholds.rows * if is_bulk { BULK } else { 1 }, Ordering::Relaxed);
    }

    /// Starts a write if enough `rows` are in memory.
    pub(super) fn merged(&self, rows: usize) {
        let batch = self.rows.load(Ordering::Relaxed);
        if rows >= 2 * batch {
            self.flush();
        } else if rows >= batch {
            // If a batch is being written, the next update tries again.
            let _busy = self.sender.as_ref().map(|sender| sender.try_send(None));
        }
    }

    /// Requests a write of all pending rows. Returns once it has started and all earlier writes are
    /// done.
    pub(super) fn flush(&self) {
        // If the thread has panicked, that was already reported, and the rows stay in memory.
        let _ended = self.sender.as_ref().map(|sender| sender.send(None));
    }

    /// Writes all pending rows, and waits until that succeeds or fails.
    pub(super) fn sync(&self) {
        // The thread logs a failed write and retries it.
        let _retried = self.wait(false);
    }

    /// Writes all rows and waits. If that fails, unlinks the file.
    pub(super) fn sync_or_unlink(&self) -> io::Result<()> {
        self.wait(true)
    }

    fn wait(&self, or_unlink: bool) -> io::Result<()> {
        let (done, result) = mpsc::channel();
        // If the thread has panicked, the waiter is dropped and `recv` fails.
        drop(self.sender.as_ref().map(|sender| sender.send(Some(FlushWaiter { or_unlink, done }))));
        result.recv().map_err(io::Error::other)?
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        drop(self.sender.take());
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

struct FlushWorker {
    view: Arc<RwLock<IndexView>>,
    file: RowsFile,
    seals: Box<Seals>,
    /// The number of entries that the file covers.
    written: u64,
    /// Time of the last write, if it failed.
    failed: Option<Instant>,
    scrub: Option<Scrub>,
    /// The file that the last rewrite replaced. It stays open until the next check.
    replaced: Option<RowsFile>,
    /// Time of the next check for a requested rewrite. Erasures that are close together share one
    /// rewrite.
    next_check: Instant,
}

impl FlushWorker {
    fn run(mut self, requests: &Receiver<Option<FlushWaiter>>, thresholds: FlushThresholds) {
        loop {
            let received = requests.recv_timeout(if self.scrub.is_some() {
                Duration::ZERO
            } else {
                thresholds.every
            });
            let is_closed = matches!(received, Err(RecvTimeoutError::Disconnected));
            let waiter = received.ok().flatten();
            let is_due = self.failed.is_none_or(|failed| failed.elapsed() >= WRITE_RETRY);
            if is_closed || is_due || waiter.is_some() {
                self.write();
            }
            if is_closed {
                return;
            }
            if let Some(FlushWaiter { or_unlink, done }) = waiter {
                let must_unlink = or_unlink && self.failed.is_some();
                let _gone = done.send(if must_unlink { self.file.unlink() } else { Ok(()) });
            }
            if let Err(error) = self.scrub(thresholds) {
                tracing::warn!(%error, "cannot rewrite the index; will retry");
                if let Err(error) = self.file.unlink() {
                    tracing::warn!(%error, "the index may have erased names in free pages");
                }
                self.next_check = Instant::now() + SCRUB_RETRY;
            }
        }
    }

    /// Starts or continues a rewrite of the file, if one was requested.
    fn scrub(&mut self, thresholds: FlushThresholds) -> io::Result<()> {
        let Some(rows) = self.view.read().file.clone() else { return Ok(()) };
        let mut scrub = match self.scrub.take() {
            Some(scrub) => scrub,
            None if Instant::now() < self.next_check => return Ok(()),
            None => {
                (self.replaced, self.next_check) = (None, Instant::now() + thresholds.every);
                if !self.file.is_unlinked() && rows.get(REQUEST_KEY)?.is_none() {
                    return Ok(());
                }
                // A copy of a file that lags would bring removed rows back.
                if self.failed.is_some() {
                    return self.file.unlink();
                }
                Scrub::begin(&self.file)?
            }
        };
        if !scrub.copy(&rows, thresholds.rows, self.position(self.written)?)? {
            self.scrub = Some(scrub);
            return Ok(());
        }
        // A copy that may lack rows must not survive a restart.
        self.file.damage.check()?;
        let snapshot = Arc::new(scrub.file.snapshot()?);
        self.replaced = Some(self.file.replace(scrub.file)?);
        self.next_check = Instant::now() + thresholds.every;
        self.view.write().file = Some(snapshot);
        tracing::info!("rewrote the index; no erased data remains in it");
        Ok(())
    }

    /// Returns the journal position after `next` entries. `next` must be at least 1.
    fn position(&self, next: u64) -> io::Result<IndexPosition> {
        let last = next.saturating_sub(1);
        let missing = || io::Error::new(ErrorKind::NotFound, format!("no entry {last}"));
        Ok(IndexPosition { next, seal: (self.seals)(last)?.ok_or_else(missing)? })
    }

    /// Writes the changes in memory. If that fails, they stay in memory and are written with the
    /// next batch.
    fn write(&mut self) {
        let Err(error) = self.try_write() else {
            self.failed = None;
            return;
        };
        self.scrub = None;
        if self.failed.replace(Instant::now()).is_none() {
            tracing::warn!(%error, "cannot write the index; holding its changes in memory and retrying");
        }
        // A database that is still usable is not reopened, because reads would fail meanwhile.
        if matches!(error, WriteError::Postponed(_)) {
            return;
        }
        let reopened = self.file.reopen(self.written).and_then(|()| self.file.snapshot());
        match reopened {
            Ok(snapshot) => self.view.write().file = Some(Arc::new(snapshot)),
            Err(error) => tracing::debug!(%error, "cannot reopen the index"),
        }
    }

    fn try_write(&mut self) -> Result<(), WriteError> {
        let (changes, next) = self.freeze();
        let is_behind = next != self.written || !changes.is_empty();
        if next == 0 || !is_behind {
            return Ok(());
        }
        let position = self.position(next).map_err(WriteError::Postponed)?;
        let scrub = self.scrub.take();
        self.file.write(&changes, position)?;
        // A rewrite that misses a batch is restarted.
        self.scrub = scrub.filter(|scrub| scrub.file.write(&changes, position).is_ok());
        let snapshot = Arc::new(self.file.snapshot()?);
        self.written = next;
        let written = {
            let mut view = self.view.write();
            view.file = Some(snapshot);
            std::mem::take(&mut view.frozen)
        };
        // Free the rows outside the lock, so that readers don't wait for it.
        drop((written, changes));
        Ok(())
    }

    fn freeze(&self) -> (Arc<Changes>, u64) {
        let mut view = self.view.write();
        let fresh = std::mem::take(&mut view.fresh);
        if view.frozen.is_empty() {
            view.frozen = Arc::new(fresh);
        } else {
            // The previous write failed.
            Arc::make_mut(&mut view.frozen).extend(fresh);
        }
        (Arc::clone(&view.frozen), view.next)
    }
}

/// Delay before a failed write is retried.
const WRITE_RETRY: Duration = Duration::from_secs(1);
const SCRUB_RETRY: Duration = Duration::from_secs(60);
/// Batch size multiplier for bulk loading. Including the batch being written, it uses at most about
/// 100 MB.
const BULK: usize = 15;

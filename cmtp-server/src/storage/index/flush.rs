//! The thread that writes to the index's file what came last.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, RwLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::storage::index::file::{Position, RowsFile};
use crate::storage::index::scrub::{Scrub, WANTED};
use crate::storage::index::{Changes, Seals, View, read, write};

/// When rows are written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// Rows in memory of which a part is made. While one is written twice as many may come, and then who brings more waits.
    pub(super) rows: usize,
    /// Whatever there is, so that a start never has to read more than this much of the journal.
    pub(super) every: Duration,
}

impl Default for Pace {
    /// A start has to read what no part has: 20,000 writes of two rows each at most, which takes it less than a second. Of smaller
    /// parts each would cost more in syncs than in rows.
    fn default() -> Self {
        Self { rows: 10_000, every: Duration::from_secs(2) }
    }
}

/// A caller that waits until all rows are written.
#[derive(Debug)]
struct Waiter {
    /// Whether to unlink the file if the write fails.
    or_unlink: bool,
    done: mpsc::Sender<io::Result<()>>,
}

/// The thread; dropped, it writes all that there is and ends.
#[derive(Debug)]
pub(super) struct Flusher {
    /// Has no room: who sends waits until the part before is written.
    full: Option<SyncSender<Option<Waiter>>>,
    thread: Option<JoinHandle<()>>,
    rows: AtomicUsize,
    pace: Pace,
}

impl Flusher {
    pub(super) fn start(
        view: Arc<RwLock<View>>,
        file: RowsFile,
        seals: Box<Seals>,
        pace: Pace,
    ) -> Self {
        let (full, is_full) = mpsc::sync_channel(0);
        let written = read(&view).next;
        Scrub::remove_leftover(file.path());
        let (scrub, replaced, look) = (None, None, Instant::now());
        let writing = Writing { view, file, seals, written, failed: None, scrub, replaced, look };
        let thread = thread::spawn(move || writing.run(&is_full, pace));
        Self { full: Some(full), thread: Some(thread), rows: pace.rows.into(), pace }
    }

    /// Whether parts may be large: each writes most pages of a large file anew, however few rows it has.
    pub(super) fn in_bulk(&self, is_bulk: bool) {
        self.rows.store(self.pace.rows * if is_bulk { BULK } else { 1 }, Ordering::Relaxed);
    }

    /// So many rows are in memory.
    pub(super) fn merged(&self, rows: usize) {
        let part = self.rows.load(Ordering::Relaxed);
        if rows >= 2 * part {
            self.flush();
        } else if rows >= part {
            // While a part is written this one waits for the next rows.
            let _busy = self.full.as_ref().map(|full| full.try_send(None));
        }
    }

    /// Has all that there is written; comes back once that has begun, and all before it is done.
    pub(super) fn flush(&self) {
        // A thread that panicked said so; the rows are in memory then.
        let _ended = self.full.as_ref().map(|full| full.send(None));
    }

    /// Has all that there is written, and waits until it is, or can't be.
    pub(super) fn keep(&self) {
        // The thread logs a failed write and retries it.
        let _retried = self.wait(false);
    }

    /// Writes all rows and waits. If that fails, unlinks the file.
    pub(super) fn keep_or_unlink(&self) -> io::Result<()> {
        self.wait(true)
    }

    fn wait(&self, or_unlink: bool) -> io::Result<()> {
        let (done, result) = mpsc::channel();
        // If the thread has panicked, the waiter is dropped and `recv` fails.
        drop(self.full.as_ref().map(|full| full.send(Some(Waiter { or_unlink, done }))));
        result.recv().map_err(io::Error::other)?
    }
}

impl Drop for Flusher {
    fn drop(&mut self) {
        drop(self.full.take());
        let _panicked = self.thread.take().map(JoinHandle::join);
    }
}

struct Writing {
    view: Arc<RwLock<View>>,
    file: RowsFile,
    seals: Box<Seals>,
    /// The number of entries that the file holds.
    written: u64,
    /// When it could not be written.
    failed: Option<Instant>,
    scrub: Option<Scrub>,
    /// The file of before the last one, until the next look.
    replaced: Option<RowsFile>,
    /// When to look next whether a new file is wanted: erasures that come together share one.
    look: Instant,
}

impl Writing {
    fn run(mut self, is_full: &Receiver<Option<Waiter>>, pace: Pace) {
        loop {
            let asked = is_full.recv_timeout(if self.scrub.is_some() {
                Duration::ZERO
            } else {
                pace.every
            });
            let ends = matches!(asked, Err(RecvTimeoutError::Disconnected));
            let waiter = asked.ok().flatten();
            let is_due = self.failed.is_none_or(|failed| failed.elapsed() >= AGAIN);
            if ends || is_due || waiter.is_some() {
                self.write();
            }
            if ends {
                return;
            }
            if let Some(Waiter { or_unlink, done }) = waiter {
                let must_unlink = or_unlink && self.failed.is_some();
                let _gone = done.send(if must_unlink { self.file.unlink() } else { Ok(()) });
            }
            if let Err(error) = self.scrub(pace) {
                tracing::warn!(%error, "the index can't be rewritten; will retry");
                if let Err(error) = self.file.unlink() {
                    tracing::warn!(%error, "the index may have erased names in free pages");
                }
                self.look = Instant::now() + SCRUB_AGAIN;
            }
        }
    }

    /// Goes on with a new file, where one is wanted.
    fn scrub(&mut self, pace: Pace) -> io::Result<()> {
        let Some(rows) = read(&self.view).file.clone() else { return Ok(()) };
        let mut scrub = match self.scrub.take() {
            Some(scrub) => scrub,
            None if Instant::now() < self.look => return Ok(()),
            None => {
                (self.replaced, self.look) = (None, Instant::now() + pace.every);
                if !self.file.is_unlinked() && rows.get(WANTED)?.is_none() {
                    return Ok(());
                }
                // A copy of a file that lags would bring removed rows back.
                if self.failed.is_some() {
                    return self.file.unlink();
                }
                Scrub::begin(&self.file)?
            }
        };
        if !scrub.copy(&rows, pace.rows, self.position(self.written)?)? {
            self.scrub = Some(scrub);
            return Ok(());
        }
        if read(&self.view).is_distrusted {
            return Err(io::Error::other("it may lack rows"));
        }
        let snapshot = Arc::new(scrub.file.snapshot()?);
        self.replaced = Some(self.file.replace(scrub.file)?);
        self.look = Instant::now() + pace.every;
        write(&self.view).file = Some(snapshot);
        tracing::info!("the index was written anew: nothing that was erased before is left in it");
        Ok(())
    }

    /// Behind so many entries, 1 at least.
    fn position(&self, next: u64) -> io::Result<Position> {
        let last = next.saturating_sub(1);
        let missing = || io::Error::new(ErrorKind::NotFound, format!("no entry {last}"));
        Ok(Position { next, seal: (self.seals)(last)?.ok_or_else(missing)? })
    }

    /// Writes what is in memory; where that fails it stays there, and is written with what comes next.
    fn write(&mut self) {
        let Err(error) = self.try_write() else {
            self.failed = None;
            return;
        };
        self.scrub = None;
        if self.failed.replace(Instant::now()).is_none() {
            tracing::warn!(%error, "the index can't be written yet, what it lacks stays in memory; tried again");
        }
        // The file was not touched, and on a full disk it could not be opened again.
        if error.kind() == ErrorKind::StorageFull && error.raw_os_error().is_none() {
            return;
        }
        let reopened = self.file.reopen(self.written).and_then(|()| self.file.snapshot());
        match reopened {
            Ok(snapshot) => write(&self.view).file = Some(Arc::new(snapshot)),
            Err(error) => tracing::debug!(%error, "the index can't be opened again"),
        }
    }

    fn try_write(&mut self) -> io::Result<()> {
        let (changes, next) = self.freeze();
        let is_behind = next != self.written || !changes.is_empty();
        if next == 0 || !is_behind {
            return Ok(());
        }
        let (position, scrub) = (self.position(next)?, self.scrub.take());
        self.file.write(&changes, position)?;
        // One that misses a part is begun again.
        self.scrub = scrub.filter(|scrub| scrub.file.write(&changes, position).is_ok());
        let snapshot = Arc::new(self.file.snapshot()?);
        self.written = next;
        let written = {
            let mut view = write(&self.view);
            view.file = Some(snapshot);
            std::mem::take(&mut view.frozen)
        };
        // Nobody has to wait until so many rows are given back.
        drop((written, changes));
        Ok(())
    }

    fn freeze(&self) -> (Arc<Changes>, u64) {
        let mut view = write(&self.view);
        let fresh = std::mem::take(&mut view.fresh);
        if view.frozen.is_empty() {
            view.frozen = Arc::new(fresh);
        } else {
            // It could not be written the last time.
            Arc::make_mut(&mut view.frozen).extend(fresh);
        }
        (Arc::clone(&view.frozen), view.next)
    }
}

/// After it could not be written.
const AGAIN: Duration = Duration::from_secs(1);
const SCRUB_AGAIN: Duration = Duration::from_secs(60);
/// Times the usual part: with the one that is being written, some 100 MB at most.
const BULK: usize = 15;

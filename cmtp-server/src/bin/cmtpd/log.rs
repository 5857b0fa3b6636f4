//! Non-blocking log output. A background thread writes it, so a slow reader never stalls a server.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use cmtp_server_store::test_hooks;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};

use crate::terminal::Stream;

/// A queue of lines that never blocks the caller. Lines that don't fit or can't be written are
/// dropped and counted.
pub(crate) struct LogWriter {
    queue: NonBlocking,
    backlog: Arc<Backlog>,
    to: Stream,
    /// Never dropped: with a full queue it prints to standard output, which may be stalled too.
    _worker: WorkerGuard,
}

/// The queue limits the number of lines. This adds a limit in bytes, because a line has any length.
#[derive(Default)]
struct Backlog {
    /// The [`charge`] of the lines that are queued or being written.
    bytes: AtomicUsize,
    /// Number of lines dropped since the last warning.
    lost: AtomicUsize,
}

impl LogWriter {
    /// Starts the thread that writes to `to`.
    pub(crate) fn start(to: Stream) -> Self {
        let backlog = Arc::<Backlog>::default();
        let sink = Sink { to, backlog: backlog.clone(), is_torn: false, was_idle: true };
        let (queue, worker) = NonBlockingBuilder::default()
            .buffered_lines_limit(BACKLOG_MAX / CHARGE_MIN)
            .thread_name("cmtpd-log")
            .finish(sink);
        Self { queue, backlog, to, _worker: worker }
    }

    /// Queues a line, or drops it if the backlog is full.
    pub(crate) fn push(&self, line: &[u8]) {
        let add = |bytes| Some(bytes + charge(line)).filter(|sum| *sum <= BACKLOG_MAX);
        if self.backlog.bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).is_err() {
            self.backlog.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        if self.to == Stream::Error {
            test_hooks::LINES_QUEUED.increment();
        }
        let _never_fails = self.queue.clone().write(line);
    }

    /// Waits up to [`FLUSH_TIMEOUT`] for all queued lines to be written.
    pub(crate) fn flush(&self) {
        let start = Instant::now();
        while self.backlog.bytes.load(Ordering::Acquire) > 0 && start.elapsed() < FLUSH_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Queues each `write` call as one line.
impl Write for &LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The end of the queue. It gets one line in each `write` call.
struct Sink {
    to: Stream,
    backlog: Arc<Backlog>,
    /// Whether the last line was written only in part, as on a full disk.
    is_torn: bool,
    /// Whether the queue was empty after the last line.
    was_idle: bool,
}

impl Sink {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.to.write_all(b"\n")?;
            self.is_torn = false;
        }
        let written = self.to.write(line)?;
        self.to.write_all(&line[written..]).inspect_err(|_| self.is_torn = true)
    }
}

impl Write for Sink {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let is_log = self.to == Stream::Error;
        if is_log && self.was_idle {
            test_hooks::delay_thread();
        }
        if self.write_line(line).is_err() {
            self.backlog.lost.fetch_add(1, Ordering::Relaxed);
        // In a full queue, the warning would be lost too.
        } else if self.backlog.bytes.load(Ordering::Acquire) < BACKLOG_MAX / 2
            && let lost @ 1.. = self.backlog.lost.swap(0, Ordering::Relaxed)
        {
            tracing::warn!(
                lost,
                "log lines were lost because their reader stalled or the disk was full"
            );
        }
        if is_log {
            test_hooks::LINES_WRITTEN.increment();
        }
        self.was_idle =
            self.backlog.bytes.fetch_sub(charge(line), Ordering::AcqRel) == charge(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the bytes that a line counts as.
fn charge(line: &[u8]) -> usize {
    line.len().max(CHARGE_MIN)
}

/// Maximum size of the backlog in bytes.
const BACKLOG_MAX: usize = 16 << 20;
/// This allows 32,768 lines, for which the queue allocates 1 MiB at the start.
const CHARGE_MIN: usize = 512;
/// Maximum time to wait for a slow reader, as when the process exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

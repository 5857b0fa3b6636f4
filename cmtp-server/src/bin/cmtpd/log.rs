//! Non-blocking log output. A background thread writes it, so a slow reader never stalls a server.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cmtp_server::test_hooks;
use parking_lot::{Condvar, Mutex};
use tracing_subscriber::fmt::MakeWriter;

use crate::terminal::Stream;

/// A queue of lines that never blocks the caller. Lines that don't fit or can't be written are
/// dropped and counted.
#[derive(Clone, Debug)]
pub(crate) struct LogWriter(Arc<LogQueue>);

#[derive(Debug)]
struct LogQueue {
    to: Stream,
    backlog: Mutex<Backlog>,
    /// Notified on every change of the backlog.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Backlog {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Whether a line has left the queue and is still being written.
    is_writing: bool,
    /// Number of lines dropped since the last warning.
    lost: u64,
}

impl LogWriter {
    /// Starts the thread that writes to `to`.
    pub(crate) fn start(to: Stream) -> Self {
        let log =
            Self(Arc::new(LogQueue { to, backlog: Mutex::default(), changed: Condvar::new() }));
        let writer = log.clone();
        let thread = thread::Builder::new().name("cmtpd-log".to_owned());
        // Without the thread there is no log. The shortage of threads surfaces elsewhere.
        let _no_thread = thread.spawn(move || writer.write());
        log
    }

    /// Queues a line, or drops it if the backlog is full.
    pub(crate) fn push(&self, line: Vec<u8>) {
        let mut backlog = self.0.backlog.lock();
        if backlog.bytes + line.len() > BACKLOG_MAX {
            backlog.lost += 1;
            return;
        }
        backlog.bytes += line.len();
        backlog.lines.push_back(line);
        if self.0.to == Stream::Error {
            test_hooks::LINES_QUEUED.increment();
        }
        drop(backlog);
        self.0.changed.notify_all();
    }

    /// Waits up to [`FLUSH_TIMEOUT`] for all queued lines to be written.
    pub(crate) fn flush(&self) {
        let is_busy = |backlog: &mut Backlog| backlog.is_writing || !backlog.lines.is_empty();
        self.0.changed.wait_while_for(&mut self.0.backlog.lock(), is_busy, FLUSH_TIMEOUT);
    }

    fn write(&self) {
        let mut to = self.0.to;
        // Whether the last line was written only in part, as on a full disk.
        let mut is_torn = false;
        loop {
            let mut backlog = self.0.backlog.lock();
            backlog.is_writing = false;
            self.0.changed.notify_all();
            let idle = |backlog: &mut Backlog| backlog.lines.is_empty();
            let was_idle = idle(&mut backlog);
            self.0.changed.wait_while(&mut backlog, idle);
            let Some(line) = backlog.lines.pop_front() else { continue };
            backlog.bytes -= line.len();
            backlog.is_writing = true;
            drop(backlog);
            if was_idle && to == Stream::Error {
                test_hooks::delay_thread();
            }
            let terminated = if is_torn { to.write_all(b"\n") } else { Ok(()) };
            let written = terminated.and_then(|()| write_line(to, &line, &mut is_torn));
            if to == Stream::Error {
                test_hooks::LINES_WRITTEN.increment();
            }
            let mut backlog = self.0.backlog.lock();
            if written.is_err() {
                backlog.lost += 1;
                continue;
            }
            let lost = std::mem::take(&mut backlog.lost);
            drop(backlog);
            if lost > 0 {
                tracing::warn!(
                    lost,
                    "log lines were lost because their reader stalled or the disk was full"
                );
            }
        }
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LineSink<'a>;

    fn make_writer(&'a self) -> LineSink<'a> {
        LineSink(self)
    }
}

/// A writer that queues each `write` call as one line.
pub(crate) struct LineSink<'a>(&'a LogWriter);

impl Write for LineSink<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.push(line.to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a line. Sets `is_torn` if only part of it was written.
fn write_line(mut to: Stream, line: &[u8], is_torn: &mut bool) -> io::Result<()> {
    let mut rest = line;
    *is_torn = false;
    while !rest.is_empty() {
        match to.write(rest) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => rest = rest.get(written..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                *is_torn = rest.len() < line.len();
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Maximum size of the backlog in bytes, about 100,000 lines.
const BACKLOG_MAX: usize = 16 << 20;
/// Maximum time to wait for a slow reader, as when the process exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

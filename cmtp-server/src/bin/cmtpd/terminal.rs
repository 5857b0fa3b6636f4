//! Standard output and standard error, whose readers may be slow or may close the pipe early.

use std::env;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use cmtp_server_store::test_hooks;
use jiff::Timestamp;
use rustix::io::Errno;
use serde_json::json;
use tracing::Level;
use tracing_subscriber::EnvFilter;

use crate::log::LogWriter;

/// The format of a server's log.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}

/// Makes every later line a JSON object, on both streams, because containers and `2>&1` merge them.
pub(crate) fn use_json() {
    IS_JSON.store(true, Ordering::Relaxed);
    std::panic::set_hook(Box::new(|panic| note_at(Level::ERROR, panic)));
}

/// Prints a line on standard output. A closed pipe is ignored and does not change the exit code.
pub(crate) fn print_line(text: impl Display) -> anyhow::Result<()> {
    let line = format_line("", Level::INFO, text);
    match OUTPUT.get() {
        // A server keeps running even if its output fails.
        Some(output) => output.push(&line),
        None => write_out(&line)?,
    }
    Ok(())
}

/// Writes bytes to standard output. A closed pipe is ignored.
pub(crate) fn write_out(bytes: &[u8]) -> anyhow::Result<()> {
    ignore_broken_pipe(Stream::Out.write_all(bytes)).context("standard output")
}

/// Treats a closed pipe as success.
pub(crate) fn ignore_broken_pipe(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Prints a diagnostic on standard error. Write errors are ignored.
pub(crate) fn note(text: impl Display) {
    note_at(Level::INFO, text);
}

/// Like [`note`], with the level that the line has in JSON. `RUST_LOG` does not apply to it.
pub(crate) fn note_at(level: Level, text: impl Display) {
    let line = format_line("cmtpd: ", level, text);
    match LOG.get() {
        Some(log) => {
            log.push(&line);
            log.flush();
        }
        None => drop(Stream::Error.write_all(&line)),
    }
}

/// Returns `text` after `prefix`, or as an object like those of the JSON log.
fn format_line(prefix: &str, level: Level, text: impl Display) -> Vec<u8> {
    if !is_json() {
        return format!("{prefix}{text}\n").into_bytes();
    }
    let line = json!({
        "timestamp": format!("{:.6}", Timestamp::now()),
        "level": level.as_str(),
        "fields": { "message": text.to_string().trim() },
        "target": "cmtpd",
    });
    format!("{line}\n").into_bytes()
}

/// Returns whether [`use_json`] was called.
pub(crate) fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Asks at the terminal whether to do `action`.
pub(crate) fn confirm(action: &str) -> anyhow::Result<bool> {
    ensure!(
        io::stdin().is_terminal() && io::stderr().is_terminal(),
        "can't prompt without a terminal; pass --yes to {action}"
    );
    Stream::Error.write_all(format!("cmtpd: {action}? [y/N] ").as_bytes())?;
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

/// Moves the log, [`print_line`] and [`note`] to background threads, and returns the log writer.
pub(crate) fn start_log() -> &'static LogWriter {
    test_hooks::open_counters();
    let log = LOG.get_or_init(|| LogWriter::start(Stream::Error));
    // Each stream has its own thread, so a stalled reader of one does not block the other.
    OUTPUT.get_or_init(|| LogWriter::start(Stream::Out));
    if !is_json() {
        std::panic::set_hook(Box::new(|panic| {
            tracing::error!("{panic}");
            log.flush();
        }));
    }
    log
}

/// Like [`start_log`], and sends the events that pass `filter` there.
pub(crate) fn start_filtered_log(filter: EnvFilter) -> &'static LogWriter {
    let log = start_log();
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(move || log);
    if is_json() {
        subscriber.json().init();
    } else {
        subscriber.with_ansi(has_colours()).init();
    }
    log
}

/// Returns whether to colour the log: standard error is a terminal that supports it, and `NO_COLOR`
/// (<https://no-color.org>) is not set.
pub(crate) fn has_colours() -> bool {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = env::var_os("TERM").is_some_and(|term| term == "dumb");
    io::stderr().is_terminal() && !is_set("NO_COLOR") && !is_dumb
}

/// Unbuffered standard output or standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stream {
    Out,
    Error,
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            let written = match self {
                Self::Out => rustix::io::write(io::stdout(), bytes),
                Self::Error => rustix::io::write(io::stderr(), bytes),
            };
            match written {
                // Another process may have made the shared terminal or pipe non-blocking.
                Err(Errno::AGAIN) => sleep(RETRY_DELAY),
                Err(Errno::INTR) => {}
                written => return Ok(written?),
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The writers of standard error and standard output, set by [`start_log`].
static LOG: OnceLock<LogWriter> = OnceLock::new();
static OUTPUT: OnceLock<LogWriter> = OnceLock::new();
static IS_JSON: AtomicBool = AtomicBool::new(false);
const RETRY_DELAY: Duration = Duration::from_millis(5);

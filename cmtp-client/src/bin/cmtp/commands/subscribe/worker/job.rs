//! One run of the `--run` command, in a process group of its own.

use std::process::Stdio;

use anyhow::Context;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process_group, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, Command};

use crate::child;
use crate::terminal::{printable, say};

/// Runs `command` with `input`. If it fails, returns the reason: its last line on standard error,
/// or else its exit status.
///
/// All of its processes are killed if it fails, if the future is dropped, or if this process dies.
pub(super) async fn run(
    command: &str,
    event: u64,
    input: Vec<u8>,
) -> anyhow::Result<Option<String>> {
    let group = ProcessGroup::new().context("can't start sh")?;
    let mut shell = Command::from(child::command("sh"));
    shell.args(["-c", command]).env("CMTP_EVENT", event.to_string());
    shell.stdin(Stdio::piped()).stderr(Stdio::piped()).process_group(group.id.as_raw_pid());
    let mut shell = shell.spawn().context("can't start sh")?;
    let (mut stdin, pipe) =
        shell.stdin.take().zip(shell.stderr.take()).context("sh has no pipes")?;
    // The command need not read all of its input.
    tokio::spawn(async move { stdin.write_all(&input).await });
    let mut stderr = Stderr { pipe, line: Vec::new(), last: None };
    let status = tokio::select! {
        status = shell.wait() => status,
        () = stderr.forward() => shell.wait().await,
    };
    let status = status.context("can't wait for sh")?;
    stderr.drain();
    if !status.success() {
        return Ok(Some(stderr.last.unwrap_or_else(|| status.to_string())));
    }
    // The event is done, so a process that the command left in the background competes with no
    // other job.
    group.release();
    tokio::spawn(async move { stderr.forward().await });
    Ok(None)
}

/// Raises the limit on open files, if needed and allowed, so that this many jobs can run at once.
pub(super) fn reserve_files(jobs: u16) {
    let (limit, needed) = (getrlimit(Resource::Nofile), 64 + FILES_PER_JOB * u64::from(jobs));
    if limit.current.is_some_and(|current| current < needed) {
        let current = Some(limit.maximum.map_or(needed, |maximum| maximum.min(needed)));
        // If the limit stays too low, starting a job fails and says so.
        let _unchanged = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    }
}

/// A process group that is killed on drop.
///
/// Its leader is a watchdog that reads a pipe from this process, and kills the group when the pipe
/// closes. That covers `kill -9`. The leader also keeps the group's id from being reused.
struct ProcessGroup {
    id: Pid,
    watchdog: Child,
    is_released: bool,
}

impl ProcessGroup {
    fn new() -> anyhow::Result<Self> {
        let mut watchdog = Command::from(child::command("sh"));
        watchdog.args(["-c", WATCHDOG, "cmtp-watchdog"]).process_group(0);
        let watchdog =
            watchdog.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let id = watchdog.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        Ok(Self { id: id.context("it has no process id")?, watchdog, is_released: false })
    }

    /// Kills only the watchdog.
    fn release(mut self) {
        self.is_released = self.watchdog.start_kill().is_ok();
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if !self.is_released {
            // There is no grace period, because another member may already have the event.
            let _gone = kill_process_group(self.id, Signal::KILL);
        }
    }
}

/// Copies a job's standard error to ours, line by line.
struct Stderr {
    pipe: ChildStderr,
    /// The incomplete line.
    line: Vec<u8>,
    /// The last line that was not empty.
    last: Option<String>,
}

impl Stderr {
    /// Runs until every process has closed the pipe. Cancel safe.
    async fn forward(&mut self) {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = self.pipe.read(&mut buffer).await {
            self.push(&buffer[..length]);
        }
        self.flush();
    }

    /// Forwards what is in the pipe now. A background process may hold it open, or keep writing.
    fn drain(&mut self) {
        let mut left = rustix::io::ioctl_fionread(&self.pipe).unwrap_or_default();
        let mut buffer = vec![0; CHUNK];
        while left > 0
            && let Ok(length @ 1..) = rustix::io::read(&self.pipe, &mut buffer[..])
        {
            self.push(&buffer[..length]);
            left = left.saturating_sub(length as u64);
        }
        self.flush();
    }

    fn push(&mut self, bytes: &[u8]) {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(part);
            if part.ends_with(b"\n") || self.line.len() >= LINE_MAX {
                self.flush();
            }
        }
    }

    fn flush(&mut self) {
        if self.line.is_empty() {
            return;
        }
        let line = self.line.strip_suffix(b"\n").unwrap_or(&self.line);
        let line = printable(&String::from_utf8_lossy(line));
        say!("{line}");
        if !line.is_empty() {
            self.last = Some(line.chars().take(REASON).collect());
        }
        self.line.clear();
    }
}

/// It ignores the signals that a job or a terminal may send to the whole group.
const WATCHDOG: &str = "trap '' HUP INT QUIT TERM TSTP TTIN TTOU; read -r line; kill -s KILL 0";
/// Three pipes and two process handles.
const FILES_PER_JOB: u64 = 5;
const CHUNK: usize = 8 << 10;
/// Bytes after which a line is split.
const LINE_MAX: usize = 1 << 20;
/// Maximum length of a failure reason, in characters.
const REASON: usize = 500;

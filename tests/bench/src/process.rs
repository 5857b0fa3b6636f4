//! Child processes that are killed on drop.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};

/// A process that listens.
pub(crate) struct Server {
    pub(crate) process: Process,
    /// Address or URL, as the server's clients take it.
    pub(crate) address: String,
}

/// A process, in a process group with its workers.
pub(crate) struct Process {
    child: Child,
    /// The readiness line.
    pub(crate) ready: String,
}

impl Process {
    /// Starts `command`, and waits for its first line on standard output.
    pub(crate) fn start(command: &mut Command) -> anyhow::Result<Self> {
        let mut process = Self::spawn(command.stdout(Stdio::piped()))?;
        let output = process.child.stdout.take().context("stdout is piped")?;
        process.ready = await_line(output, "").with_context(|| name(command))?;
        Ok(process)
    }

    /// Starts `command`, and waits for a line on standard error that contains `ready`.
    pub(crate) fn start_logging(command: &mut Command, ready: &str) -> anyhow::Result<Self> {
        let mut process = Self::spawn(command.stderr(Stdio::piped()))?;
        let output = process.child.stderr.take().context("stderr is piped")?;
        process.ready = await_line(output, ready).with_context(|| name(command))?;
        Ok(process)
    }

    fn spawn(command: &mut Command) -> anyhow::Result<Self> {
        let child = command.stdin(Stdio::null()).process_group(0).spawn();
        Ok(Self { child: child.with_context(|| name(command))?, ready: String::new() })
    }

    /// Returns a word of the readiness line.
    pub(crate) fn word(&self, number: usize) -> anyhow::Result<&str> {
        let word = self.ready.split_whitespace().nth(number);
        word.with_context(|| format!("word {number} of {:?}", self.ready))
    }

    /// Returns the CPU time that the process and its workers have used, in microseconds.
    pub(crate) fn cpu(&self) -> anyhow::Result<u64> {
        let id = self.child.id().to_string();
        let workers = fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
        workers.split_whitespace().chain([id.as_str()]).map(cpu).sum()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ended = self.child.wait();
    }
}

/// Runs `command` to completion and returns its output.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output().with_context(|| name(command))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Returns an unused loopback address, for a server that does not report its port.
pub(crate) fn free_address() -> anyhow::Result<String> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.to_string())
}

fn await_line(output: impl Read + Send + 'static, ready: &str) -> anyhow::Result<String> {
    let (mut lines, mut last) = (BufReader::new(output).lines(), String::new());
    for line in lines.by_ref() {
        last = line?;
        if last.contains(ready) {
            // Keep draining the pipe, or the process blocks once it is full.
            std::thread::spawn(move || lines.for_each(drop));
            return Ok(last);
        }
    }
    bail!("exited before it was ready\n{last}")
}

/// Returns the user and system CPU time of a process, in microseconds.
fn cpu(id: &str) -> anyhow::Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The second field is a name in parentheses, which may contain anything.
    let (_, fields) = stat.rsplit_once(')').context("/proc/PID/stat has a name")?;
    let mut fields = fields.split_whitespace().skip(UTIME - 3);
    let mut ticks = || anyhow::Ok(fields.next().context("a field")?.parse::<u64>()?);
    Ok((ticks()? + ticks()?) * MICROS_A_TICK)
}

fn name(command: &Command) -> String {
    command.get_program().display().to_string()
}

/// The number of the field in proc(5); the next one is stime.
const UTIME: usize = 14;
/// Linux counts in hundredths of a second, whatever the kernel's own ticks are.
const MICROS_A_TICK: u64 = 10_000;

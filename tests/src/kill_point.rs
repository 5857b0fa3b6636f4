//! Kills a process at a chosen system call, so that a test does not have to guess the moment.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::Running;

/// An strace that sends SIGKILL to a process when it enters a system call. Dropping it disarms it.
#[derive(Debug)]
pub struct KillPoint(Running);

impl KillPoint {
    /// Arms the kill for a thread's `nth` use of `call`, counted from 1. With `files`, only calls on those files count.
    ///
    /// # Panics
    /// Without strace, or without permission to trace the process.
    pub fn arm(process: u32, call: &str, nth: u32, files: &[PathBuf]) -> Self {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-p", &process.to_string()]);
        strace.arg(format!("--trace={call}"));
        strace.arg(format!("--inject={call}:signal=KILL:when={nth}"));
        for file in files {
            strace.arg("-P").arg(file);
        }
        let mut strace = Running::start(strace.stderr(Stdio::piped()));
        let mut lines = BufReader::new(strace.0.stderr.as_mut().expect("stderr is piped")).lines();
        let line = lines.next().and_then(Result::ok).unwrap_or_default();
        assert!(line.contains("attached"), "strace can't trace {process}; run as root: {line}");
        Self(strace)
    }

    /// Waits until the process was killed.
    ///
    /// # Panics
    /// If strace fails.
    pub fn wait(mut self) {
        assert!(self.0.0.wait().expect("strace was started").success());
    }
}

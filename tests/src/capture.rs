//! The only way to a server's log. Each reader first waits for the server's background threads.
//!
//! A debug build of `cmtpd` counts the lines and commits that it has queued and written: see
//! `cmtp-server/store/src/test_hooks.rs`. A reader takes the number queued as its marker, and waits until
//! as many are written. `cmtp` has no such queue. A release build has no counters, and is not waited for.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::witness::until;
use crate::{PACE, PATIENCE, signal};

/// The standard error of a process and of its restarts. Dropping it prints the last lines.
///
/// All methods panic on failure.
#[derive(Debug)]
pub struct Capture {
    directory: TempDir,
    /// What the log must still lack when the test ends.
    secrets: Mutex<Vec<String>>,
}

impl Capture {
    /// Creates an empty log.
    pub fn new() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let capture = Self { directory, secrets: Mutex::default() };
        File::create(capture.file(LOG)).expect("the log is created");
        // Some tests run the server as another user.
        fs::set_permissions(capture.directory.path(), Permissions::from_mode(0o777))
            .expect("its owner");
        capture
    }

    /// Makes `command` append to this log. An earlier process must have exited.
    pub fn attach<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        let log = File::options().append(true).open(self.file(LOG)).expect("the log exists");
        command.stderr(log).env("CMTP_TEST_COUNTERS", self.directory.path())
    }

    /// Returns the log, with every line that was queued before this call. A kill loses queued lines.
    pub fn log(&self) -> String {
        self.await_lines();
        String::from_utf8_lossy(&fs::read(self.file(LOG)).expect("the log exists")).into_owned()
    }

    /// Waits until the log contains `text`, and returns the log.
    pub fn await_log(&self, text: &str) -> String {
        until(text, || Some(self.log()).filter(|log| log.contains(text)))
    }

    /// Asserts that the log lacks `secret`, now and when the process has stopped.
    #[track_caller]
    pub fn assert_log_lacks(&self, secret: &str) {
        assert_lacks(&self.log(), secret);
        self.secrets.lock().expect("no holder panics").push(secret.to_owned());
    }

    /// If the log must lack a secret, lets the process end its calls and write their lines. Call this before a kill.
    pub(crate) fn drain(&self, child: &mut Child) {
        let is_running = |child: &mut Child| child.try_wait().is_ok_and(|it| it.is_none());
        if self.secrets.lock().expect("no holder panics").is_empty() || !is_running(child) {
            return;
        }
        signal(child.id(), "TERM");
        let begun = Instant::now();
        while is_running(child) && begun.elapsed() < DRAIN_MAX {
            thread::sleep(PACE);
        }
        self.await_lines();
    }

    /// Waits until the lines that are queued now are in the log.
    pub(crate) fn await_lines(&self) {
        self.await_marker("lines");
    }

    /// Waits until the journal's files have the entry of each response so far.
    pub(crate) fn await_entries(&self) {
        self.await_marker("commits");
    }

    /// Waits until the process has written all that is in `queue` now, or has exited.
    fn await_marker(&self, queue: &str) {
        let Ok(written) = File::open(self.file(&format!("{queue}-written"))) else { return };
        let marker = fs::metadata(self.file(&format!("{queue}-queued"))).expect("a counter").len();
        let begun = Instant::now();
        while written.metadata().expect("a counter").len() < marker && written.try_lock().is_err() {
            if begun.elapsed() > PATIENCE {
                // A second panic would abort the test without its output.
                return assert!(thread::panicking(), "the server does not write its {queue}");
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }
}

impl Default for Capture {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let log = fs::read(self.file(LOG)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let skipped = log.lines().count().saturating_sub(PRINTED_LINES);
        log.lines().skip(skipped).for_each(|line| eprintln!("{line}"));
        if !thread::panicking() {
            let secrets = self.secrets.get_mut().expect("no holder panics");
            secrets.iter().for_each(|secret| assert_lacks(&log, secret));
        }
    }
}

#[track_caller]
fn assert_lacks(log: &str, secret: &str) {
    let leaks = Vec::from_iter(log.lines().filter(|line| line.contains(secret)));
    assert!(!log.contains(secret), "the log contains {secret:?}:\n{}", leaks.join("\n"));
}

/// A call that the test has left open would delay a stop for longer.
const DRAIN_MAX: Duration = Duration::from_secs(5);
const LOG: &str = "stderr";
const PRINTED_LINES: usize = 500;

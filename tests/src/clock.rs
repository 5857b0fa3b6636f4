//! A fake clock for whole processes, based on libfaketime.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

use crate::{Home, Node, OutputExt, python};

/// A clock that a test sets, for whole processes.
#[derive(Debug)]
pub struct Clock {
    folder: tempfile::TempDir,
    library: PathBuf,
}

impl Clock {
    /// Creates a clock at the real time.
    ///
    /// # Panics
    /// Without libfaketime, which `tests/run` installs.
    pub fn new() -> Self {
        let code = "import libfaketime; print(libfaketime.__path__[0])";
        let found = python().args(["-c", code]).output().expect("Python starts");
        let library = Path::new(found.out().trim()).join(LIBRARY);
        assert!(library.exists(), "run tests/run, which installs libfaketime: {found:?}");
        let folder = tempfile::tempdir().expect("a temporary directory");
        let clock = Self { folder, library };
        clock.set("+0");
        clock
    }

    /// Sets an offset from the real time, such as `-1h`, or an absolute time:
    /// `@1970-01-01 00:01:00`.
    ///
    /// # Panics
    /// If it can't be written.
    pub fn set(&self, time: &str) {
        // Replace the file atomically, so that no reader sees a partial write.
        let (new, file) = (self.folder.path().join("new"), self.folder.path().join("time"));
        fs::write(&new, format!("{time}\n")).expect("the time is written");
        fs::rename(new, file).expect("the time is set");
    }

    /// Returns the environment variables that make a process use this clock.
    pub fn variables(&self) -> [String; 5] {
        [
            format!("LD_PRELOAD={}", self.library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.folder.path().join("time").display()),
            "FAKETIME_NO_CACHE=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            // A real change of the clock leaves the times of existing files alone.
            "NO_FAKE_STAT=1".to_owned(),
        ]
    }

    /// Starts a node that uses this clock.
    ///
    /// # Panics
    /// If its configuration can't be written.
    pub fn start(&self, data: &Path, config: &str) -> Option<Node> {
        self.start_wrapped(data, config, &[])
    }

    /// Like [`Clock::start`], with `wrapper` as a command prefix.
    ///
    /// # Panics
    /// If its configuration can't be written.
    pub fn start_wrapped(&self, data: &Path, config: &str, wrapper: &[&str]) -> Option<Node> {
        let variables = self.variables();
        let variables: Vec<&str> = variables.iter().map(String::as_str).collect();
        Node::try_start_in(data, config, &[wrapper, &["env"], &variables[..]].concat())
    }

    /// Runs `cmtp` with this clock.
    ///
    /// # Panics
    /// If it does not start.
    pub fn cmtp(&self, home: &Home, arguments: &[&str]) -> Output {
        let mut command = home.command();
        for variable in self.variables() {
            let (name, value) = variable.split_once('=').expect("a name and a value");
            command.env(name, value);
        }
        command.args(arguments).output().expect("cmtp starts")
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

/// Path inside the libfaketime Python package, of the thread-safe variant that `tests/install` builds.
const LIBRARY: &str = "vendor/libfaketime/src/libfaketimeMT.so.1";

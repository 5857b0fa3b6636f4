//! Hooks that let tests delay the work of background threads, and wait for it.
//!
//! They do nothing in a build without debug assertions, or without their environment variables.
//! `tests/src/capture.rs` is their counterpart.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;
use std::{env, thread};

/// A number that a test can read. It is the length of a file in the directory `CMTP_TEST_COUNTERS`.
pub struct Counter {
    name: &'static str,
    file: OnceLock<File>,
}

impl Counter {
    const fn new(name: &'static str) -> Self {
        Self { name, file: OnceLock::new() }
    }

    /// Adds one.
    pub fn increment(&self) {
        if IS_ENABLED && let Some(mut file) = self.file.get() {
            let _test_times_out = file.write_all(b".");
        }
    }
}

/// Creates the files of the counters. Their locks tell a test that this process still runs.
pub fn open_counters() {
    if IS_ENABLED && let Some(directory) = env::var_os("CMTP_TEST_COUNTERS").map(PathBuf::from) {
        for counter in [&LINES_QUEUED, &LINES_WRITTEN, &COMMITS_QUEUED, &COMMITS_WRITTEN] {
            if let Ok(file) = File::create(directory.join(counter.name))
                && file.lock_shared().is_ok()
            {
                counter.file.get_or_init(|| file);
            }
        }
    }
}

/// Blocks the thread for `CMTP_TEST_DELAY_MS`.
pub fn delay_thread() {
    if IS_ENABLED && let Some(delay) = *DELAY {
        thread::sleep(delay);
    }
}

/// Suspends the task for `CMTP_TEST_DELAY_MS`.
pub async fn delay_task() {
    if IS_ENABLED && let Some(delay) = *DELAY {
        tokio::time::sleep(delay).await;
    }
}

/// The lines that were queued for standard error.
pub static LINES_QUEUED: Counter = Counter::new("lines-queued");
/// The lines that have left that queue.
pub static LINES_WRITTEN: Counter = Counter::new("lines-written");
/// The commits whose responses do not wait for the journal's writer.
pub(crate) static COMMITS_QUEUED: Counter = Counter::new("commits-queued");
/// The commits of that kind that the writer has processed.
pub(crate) static COMMITS_WRITTEN: Counter = Counter::new("commits-written");

static DELAY: LazyLock<Option<Duration>> =
    LazyLock::new(|| env::var("CMTP_TEST_DELAY_MS").ok()?.parse().ok().map(Duration::from_millis));
const IS_ENABLED: bool = cfg!(debug_assertions);

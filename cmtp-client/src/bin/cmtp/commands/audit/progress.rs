//! Progress display for commands that read a whole journal.

use std::fs::{self, DirEntry};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use cmtp_client::program::Progress;
use cmtp_codec::Entry;

/// Starts a bar that counts the entries of a data directory or an archive.
pub(super) fn bar(source: &Path) -> Progress {
    Progress::new(Some(moved_entries(source)).filter(|total| *total > 0))
}

/// Returns the number of entries, from the sizes of the files. It omits the write-ahead log, and is
/// 0 if the journal can't be listed.
pub(super) fn moved_entries(source: &Path) -> u64 {
    let end = |file: DirEntry| {
        let first: u64 = file.file_name().to_str()?.strip_suffix(".entries")?.parse().ok()?;
        first.checked_add(file.metadata().ok()?.len() / Entry::LENGTH as u64)
    };
    let files = fs::read_dir(source.join("journal")).into_iter().flatten().flatten();
    files.filter_map(end).max().unwrap_or(0)
}

/// Runs `work`, and meanwhile calls `tick` several times a second from another thread.
pub(super) fn ticking<T>(tick: impl Fn() + Send, work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                tick();
            }
        });
        work()
    })
}

const TICK: Duration = Duration::from_millis(200);

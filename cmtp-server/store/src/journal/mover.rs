//! The mover thread: moves finished WAL files to segments in the background, and prepares spare WAL
//! files. When it has nothing else to do, it completes the catalog and the reserve.

use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cmtp_base::files::sync_parent;
use cmtp_codec::PublicKey;
use cmtp_journal::files;
use cmtp_spec::JournalMode;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::journal::reserve::Reserve;
use crate::journal::segment::{self, Segment};
use crate::journal::store::JournalStore;
use crate::journal::wal::{OldFile, Spare};

/// A background task for the mover.
pub(crate) enum MoverTask {
    /// Moves a finished WAL file, identified by its first entry index.
    Move(u64),
    /// Prepares the next WAL file, for commits of this mode.
    MakeSpare(JournalMode),
    /// Signals once all queued moves are complete.
    Notify(oneshot::Sender<()>),
}

/// State of the mover thread.
pub(crate) struct Mover {
    pub(crate) dir: PathBuf,
    pub(crate) node: PublicKey,
    pub(crate) store: Arc<JournalStore>,
    pub(crate) segment_bytes: u64,
    pub(crate) spare: Arc<Mutex<Option<Spare>>>,
    pub(crate) reserve: Reserve,
}

impl Mover {
    /// Starts the thread. After the sender is dropped, it exits once all files are moved or the
    /// disk is full.
    pub(crate) fn start(self) -> (Sender<MoverTask>, JoinHandle<()>) {
        let (sender, tasks) = mpsc::channel();
        let thread = thread::spawn(move || {
            let (mut queued, mut waiters) = (Vec::<u64>::new(), Vec::new());
            loop {
                let task = if queued.is_empty()
                    && let Some(first) = self.store.catalog.take_missing()
                {
                    self.store.update_catalog(first);
                    match tasks.recv_timeout(Duration::ZERO) {
                        Err(RecvTimeoutError::Timeout) => continue,
                        task => task,
                    }
                } else {
                    tasks.recv_timeout(RETRY_INTERVAL)
                };
                let is_closed = matches!(task, Err(RecvTimeoutError::Disconnected));
                match task {
                    Ok(MoverTask::Move(first)) => queued.push(first),
                    Ok(MoverTask::MakeSpare(mode)) => self.make_spare(None, mode),
                    Ok(MoverTask::Notify(moved)) => waiters.push(moved),
                    Err(_) => {}
                }
                let is_awaited = !waiters.is_empty();
                queued.retain(|&first| self.try_move(first, is_awaited).is_err());
                if queued.is_empty() {
                    self.reserve.replenish();
                    // A waiter that has given up will check again itself.
                    for moved in waiters.drain(..) {
                        let _gone: Result<(), ()> = oneshot::Sender::send(moved, ());
                    }
                }
                self.reserve.measure();
                // Any remaining files are moved at the next start.
                if is_closed {
                    return;
                }
            }
        });
        (sender, thread)
    }

    /// Ensures that a spare WAL file is ready, reusing `old` if given.
    fn make_spare(&self, old: Option<OldFile<'_>>, mode: JournalMode) {
        if self.spare.lock().is_some() {
            return;
        }
        match Spare::create(&self.dir, self.segment_bytes, old, mode) {
            Ok(spare) => *self.spare.lock() = spare,
            // The writer then creates the file on demand, and reports the disk's error if that
            // fails.
            Err(error) => tracing::debug!(%error, "cannot create a spare WAL file"),
        }
    }

    fn try_move(&self, first: u64, is_awaited: bool) -> Result<(), ()> {
        let attempt = || self.move_wal(first, is_awaited);
        // [JRN-20] A caller may be waiting to destroy keys in this file.
        let moved = if is_awaited { self.reserve.lend(attempt) } else { attempt() };
        moved.map_err(|error| {
            tracing::warn!(%error, first, "cannot move a WAL file to a segment; will retry");
        })
    }

    fn move_wal(&self, first: u64, is_awaited: bool) -> io::Result<()> {
        let path = files::path(&self.dir, first, files::WAL);
        // [ERA-3] Overwrite the old file if keys in it are waiting to be destroyed, as for any file
        // with commits of mode `wal`.
        let mut mode = if is_awaited { JournalMode::WAL } else { JournalMode::ASYNC };
        let commits = self.store.items_of(first, first)?.map(|item| {
            let commit = item?.into_commit()?;
            mode = mode.max(commit.mode);
            Ok(commit)
        });
        let offsets = segment::write(&self.dir, &self.node, first, commits)?;
        let segment = Segment::new(&self.dir, first);
        let commit_bytes = segment.size()? / offsets.commits.len().max(1) as u64;
        self.store.add_segment(first, segment, offsets.summary());
        self.make_spare(Some(OldFile { path: &path, commit_bytes }), mode);
        self.store.update_catalog(first);
        match std::fs::remove_file(&path) {
            // The file became the spare.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_parent(&path)),
        }
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use cmtp_codec::journal::HEADER;

    use super::*;
    use crate::node_keys::NodeKeys;

    #[test]
    fn a_reused_spare_is_allocated_and_zeroed() {
        // [ERA-3] [JRN-4]
        let (dir, size) = (tempfile::tempdir().unwrap(), 64 << 10);
        let path = dir.path().join("log");
        let table = [(JournalMode::ASYNC, 0), (JournalMode::WAL, 0), (JournalMode::WAL, 1 << 20)];
        for (mode, commit_bytes) in table {
            for before in [100, size, 2 * size] {
                fs::write(&path, vec![7; before]).unwrap();
                let spare = Spare::create(
                    dir.path(),
                    size as u64,
                    Some(OldFile { path: &path, commit_bytes }),
                    mode,
                );
                let log = spare.unwrap().unwrap().begin(&path, &PublicKey([1; 32]), 7).unwrap();
                assert!(fs::read(&path).unwrap()[HEADER..] == vec![0; size - HEADER]);
                assert!(log.metadata().unwrap().blocks() * 512 >= size as u64);
            }
        }
    }

    #[test]
    fn a_new_spare_does_not_overwrite_the_one_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let size = 64 << 10;
        let mover = Mover {
            dir: dir.path().to_owned(),
            node: PublicKey([1; 32]),
            store: Arc::new(JournalStore::new(dir.path(), &NodeKeys::from_seed(&[1; 32]).unwrap())),
            segment_bytes: size,
            spare: Arc::default(),
            reserve: Reserve::new(dir.path().to_owned(), size),
        };
        let old = dir.path().join("old");
        for reused in [None, Some(OldFile { path: &old, commit_bytes: 0 })] {
            fs::write(&old, "what was moved").unwrap();
            mover.make_spare(None, JournalMode::WAL);
            // The writer has taken the spare and is about to use it, while an earlier task creates
            // the next one.
            let taken = mover.spare.lock().take().unwrap();
            mover.make_spare(reused, JournalMode::WAL);
            let path = files::path(&mover.dir, 7, files::WAL);
            let log = taken.begin(&path, &mover.node, 7).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&log, b"acknowledged", 100).unwrap();
            assert_eq!(&fs::read(&path).unwrap()[100..112], b"acknowledged");
            mover.spare.lock().take().unwrap();
        }
    }
}

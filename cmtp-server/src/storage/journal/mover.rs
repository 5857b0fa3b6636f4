//! The mover thread: moves finished WAL files to segments in the background, and prepares spare WAL
//! files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, HEADER};
use cmtp_spec::JournalMode;
use tokio::sync::oneshot;

use crate::storage::journal::reserve::{Reserve, is_full};
use crate::storage::journal::segment::{self, Segment};
use crate::storage::journal::store::Store;
use crate::storage::journal::wal::{self, Spare};
use crate::storage::lock;

/// A background task for the mover.
pub(crate) enum Chore {
    /// Moves a finished WAL file, identified by its first entry index.
    Move(u64),
    /// Prepares the next WAL file, for commits of this mode.
    MakeSpare(JournalMode),
    /// Signals once all queued moves are complete.
    Tell(oneshot::Sender<()>),
}

/// State of the mover thread.
pub(crate) struct Mover {
    pub(crate) folder: PathBuf,
    pub(crate) node: PublicKey,
    pub(crate) store: Arc<Store>,
    pub(crate) segment_bytes: u64,
    pub(crate) spare: Arc<Mutex<Option<Spare>>>,
    pub(crate) reserve: Reserve,
}

impl Mover {
    /// Starts the thread. After the sender is dropped, it exits once all files are moved or the
    /// disk is full.
    pub(crate) fn start(self) -> (Sender<Chore>, JoinHandle<()>) {
        let (sender, chores) = mpsc::channel();
        let thread = thread::spawn(move || {
            let (mut waiting, mut told) = (Vec::<u64>::new(), Vec::new());
            loop {
                let chore = if waiting.is_empty() {
                    chores.recv().map_err(|_writer_ended| RecvTimeoutError::Disconnected)
                } else {
                    chores.recv_timeout(MOVE_AGAIN)
                };
                let ends = matches!(chore, Err(RecvTimeoutError::Disconnected));
                match chore {
                    Ok(Chore::Move(first)) => waiting.push(first),
                    Ok(Chore::MakeSpare(mode)) => self.make_spare(None, mode),
                    Ok(Chore::Tell(moved)) => told.push(moved),
                    Err(_) => {}
                }
                let is_awaited = !told.is_empty();
                waiting.retain(|&first| self.try_move(first, is_awaited).is_err());
                if waiting.is_empty() {
                    self.reserve.keep();
                    // A waiter that has given up will check again itself.
                    for moved in told.drain(..) {
                        let _gone: Result<(), ()> = oneshot::Sender::send(moved, ());
                    }
                }
                self.reserve.look();
                // Any remaining files are moved at the next start.
                if ends {
                    return;
                }
            }
        });
        (sender, thread)
    }

    /// Ensures that a spare WAL file is ready, reusing `old` if given.
    fn make_spare(&self, old: Option<&Path>, mode: JournalMode) {
        if lock(&self.spare).is_some() {
            return;
        }
        match Spare::create(&self.folder, self.segment_bytes, old, mode) {
            Ok(spare) => *lock(&self.spare) = spare,
            // The writer then creates the file on demand, and reports the disk's error if that
            // fails.
            Err(error) => tracing::debug!(%error, "cannot create a spare WAL file"),
        }
    }

    fn try_move(&self, first: u64, is_awaited: bool) -> Result<(), ()> {
        let moved = self.move_log(first, is_awaited).or_else(|error| {
            // [JRN-20] A caller is waiting to destroy keys in this file, so use the reserve.
            let has_room = is_awaited && is_full(&error) && self.reserve.give_room();
            if has_room { self.move_log(first, is_awaited) } else { Err(error) }
        });
        moved.map_err(|error| {
            tracing::warn!(%error, first, "cannot move a WAL file to a segment; will retry");
        })
    }

    fn move_log(&self, first: u64, is_awaited: bool) -> io::Result<()> {
        let path = wal::path(&self.folder, first, wal::WAL);
        // [ERA-3] Overwrite the old file if keys in it are waiting to be destroyed, as for any file
        // with commits of mode `wal`.
        let mut mode = if is_awaited { JournalMode::WAL } else { JournalMode::ASYNC };
        let commits = self.store.commits_of(first, first)?;
        let commits = commits.map(|commit| commit.inspect(|commit| mode = mode.max(commit.mode)));
        let places = segment::write(&self.folder, &self.node, first, commits)?;
        let segment = Segment::open(&self.folder, &self.node, first)?;
        self.store.add_segment(first, segment, places.outline());
        self.make_spare(Some(&path), mode);
        match std::fs::remove_file(&path) {
            // The file became the spare.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| wal::sync_folder(&path)),
        }
    }
}

/// Opens a segment and calls `visit` for each commit. Also returns each commit's first entry index
/// and byte offset.
pub(crate) fn open_segment(
    folder: &Path,
    node: &PublicKey,
    first: u64,
    mut show: impl FnMut(&Commit),
) -> io::Result<(Segment, Vec<(u64, u64)>)> {
    let segment = Segment::open(folder, node, first)?;
    let (mut commits, mut at, size) = (Vec::new(), HEADER as u64, segment.size()?);
    while at < size {
        let (commit, next) = segment.read(at)?;
        commits.push((commit.first, at));
        show(&commit);
        at = next;
    }
    Ok((segment, commits))
}

const MOVE_AGAIN: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_spare_has_its_room_and_nothing_of_the_log_that_it_was() {
        // [ERA-3] [JRN-4]
        let (folder, size) = (tempfile::tempdir().unwrap(), 64 << 10);
        let path = folder.path().join("log");
        for mode in [JournalMode::ASYNC, JournalMode::WAL] {
            for before in [100, size, 2 * size] {
                fs::write(&path, vec![7; before]).unwrap();
                let spare = Spare::create(folder.path(), size as u64, Some(&path), mode);
                let log = spare.unwrap().unwrap().begin(&path, &PublicKey([1; 32]), 7).unwrap();
                assert!(fs::read(&path).unwrap()[HEADER..] == vec![0; size - HEADER]);
                assert!(log.metadata().unwrap().blocks() * 512 >= size as u64);
            }
        }
    }

    #[test]
    fn a_new_spare_leaves_alone_what_becomes_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let size = 64 << 10;
        let mover = Mover {
            folder: folder.path().to_owned(),
            node: PublicKey([1; 32]),
            store: Arc::default(),
            segment_bytes: size,
            spare: Arc::default(),
            reserve: Reserve::new(folder.path().to_owned(), size),
        };
        let old = folder.path().join("old");
        for made_of in [None, Some(old.as_path())] {
            fs::write(&old, "what was moved").unwrap();
            mover.make_spare(None, JournalMode::WAL);
            // The writer has taken the spare and is about to use it, while an earlier task creates
            // the next one.
            let taken = lock(&mover.spare).take().unwrap();
            mover.make_spare(made_of, JournalMode::WAL);
            let path = wal::path(&mover.folder, 7, wal::WAL);
            let log = taken.begin(&path, &mover.node, 7).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&log, b"acknowledged", 100).unwrap();
            assert_eq!(&fs::read(&path).unwrap()[100..112], b"acknowledged");
            lock(&mover.spare).take().unwrap();
        }
    }
}

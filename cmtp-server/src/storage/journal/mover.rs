//! The thread that moves logs to segments behind the writer's back, and makes new logs ahead.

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

/// What is done behind the writer's back.
pub(crate) enum Chore {
    /// A log that is not written to any more, named by its first index, is moved.
    Move(u64),
    /// The next log's file is made, for commits of this mode.
    MakeSpare(JournalMode),
    /// Somebody waits until all logs that were to be moved are.
    Tell(oneshot::Sender<()>),
}

/// Moves logs that are not written to any more, and makes new ones ahead.
pub(crate) struct Mover {
    pub(crate) folder: PathBuf,
    pub(crate) node: PublicKey,
    pub(crate) store: Arc<Store>,
    pub(crate) segment_bytes: u64,
    pub(crate) spare: Arc<Mutex<Option<Spare>>>,
    pub(crate) reserve: Reserve,
}

impl Mover {
    /// Starts the thread; it ends when the sender is gone, all logs moved or the disk full.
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
                    // Who does not wait any more looks again.
                    for moved in told.drain(..) {
                        let _gone: Result<(), ()> = oneshot::Sender::send(moved, ());
                    }
                }
                self.reserve.look();
                // What is left is moved at the next start.
                if ends {
                    return;
                }
            }
        });
        (sender, thread)
    }

    /// Keeps a file ready for the next log, made of `old` where there is one.
    fn make_spare(&self, old: Option<&Path>, mode: JournalMode) {
        if lock(&self.spare).is_some() {
            return;
        }
        match Spare::create(&self.folder, self.segment_bytes, old, mode) {
            Ok(spare) => *lock(&self.spare) = spare,
            // The next log is then made when it is needed, or refused with the disk's own words.
            Err(error) => tracing::debug!(%error, "no spare log file"),
        }
    }

    fn try_move(&self, first: u64, is_awaited: bool) -> Result<(), ()> {
        let moved = self.move_log(first, is_awaited).or_else(|error| {
            // [JRN-20] Somebody waits to destroy what it holds.
            let has_room = is_awaited && is_full(&error) && self.reserve.give_room();
            if has_room { self.move_log(first, is_awaited) } else { Err(error) }
        });
        moved.map_err(|error| {
            tracing::warn!(%error, first, "a log of the journal can't be moved yet; tried again");
        })
    }

    fn move_log(&self, first: u64, is_awaited: bool) -> io::Result<()> {
        let path = wal::path(&self.folder, first, wal::WAL);
        // [ERA-3] Keys that somebody waits to destroy are written over, as those are of all that was journalled in mode `wal`.
        let mut mode = if is_awaited { JournalMode::WAL } else { JournalMode::ASYNC };
        let commits = self.store.commits_of(first, first)?;
        let commits = commits.map(|commit| commit.inspect(|commit| mode = mode.max(commit.mode)));
        let places = segment::write(&self.folder, &self.node, first, commits)?;
        let segment = Segment::open(&self.folder, &self.node, first)?;
        self.store.add_segment(first, segment, places.outline());
        self.make_spare(Some(&path), mode);
        match std::fs::remove_file(&path) {
            // It is the spare.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| wal::sync_folder(&path)),
        }
    }
}

/// Opens what was moved, shows each of its commits, and says where they are.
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
            // The writer has it, and is about to begin a log; a chore of before makes the next one meanwhile.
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

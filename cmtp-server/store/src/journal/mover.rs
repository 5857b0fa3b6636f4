//! The mover thread: moves finished WAL files to segments in the background, and prepares spare WAL
//! files. When it has nothing else to do, it completes the catalog and the reserve.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cmtp_base::files::sync_parent;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, HEADER};
use cmtp_journal::files;
use cmtp_spec::JournalMode;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::journal::reserve::Reserve;
use crate::journal::segment::{self, Segment};
use crate::journal::store::JournalStore;
use crate::journal::wal::{Fill, FullWal, OldFile, Spare};

/// A background task for the mover.
pub(crate) enum MoverTask {
    /// Moves a finished WAL file.
    Move(FullWal),
    /// Prepares the next WAL file.
    MakeSpare(Fill),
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
            let (mut queued, mut waiters) = (Vec::<FullWal>::new(), Vec::new());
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
                    Ok(MoverTask::Move(wal)) => queued.push(wal),
                    Ok(MoverTask::MakeSpare(fill)) => self.make_spare(None, fill),
                    Ok(MoverTask::Notify(moved)) => waiters.push(moved),
                    Err(_) => {}
                }
                let is_awaited = !waiters.is_empty();
                queued.retain(|wal| self.try_move(wal, is_awaited).is_err());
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
    fn make_spare(&self, old: Option<OldFile<'_>>, fill: Fill) {
        // The commits may have become small since a blank spare was made.
        let needs_zeros = fill == Fill::Zeros && old.is_none();
        let blank = self.spare.lock().take_if(|spare| needs_zeros && !spare.is_zeroed);
        if self.spare.lock().is_some() {
            return;
        }
        let made = match blank {
            Some(blank) => blank.prepare(None, fill).map(Some),
            None => Spare::create(&self.dir, self.segment_bytes, old, fill),
        };
        match made {
            Ok(spare) => *self.spare.lock() = spare,
            // The writer then creates the file on demand, and reports the disk's error if that
            // fails.
            Err(error) => tracing::debug!(%error, "cannot create a spare WAL file"),
        }
    }

    fn try_move(&self, wal: &FullWal, is_awaited: bool) -> Result<(), ()> {
        let attempt = || self.move_wal(wal, is_awaited);
        // [JRN-20] A caller may be waiting to destroy keys in this file.
        let moved = if is_awaited { self.reserve.lend(attempt) } else { attempt() };
        moved.map_err(|error| {
            tracing::warn!(%error, first = wal.first, "cannot move a WAL file to a segment; will retry");
        })
    }

    fn move_wal(&self, wal: &FullWal, is_awaited: bool) -> io::Result<()> {
        let first = wal.first;
        let path = files::path(&self.dir, first, files::WAL);
        let mut mode = JournalMode::ASYNC;
        let mut keys = Vec::new();
        let mut at = HEADER as u64;
        let commits = self.store.items_with(first, first, wal.uncached.clone())?.map(|item| {
            let commit = item?.into_commit()?;
            mode = mode.max(commit.mode);
            keys.push(keys_of(&commit, at));
            at += commit.size() as u64;
            Ok(commit)
        });
        let offsets = segment::write(&self.dir, &self.node, first, commits)?;
        let segment = Segment::new(&self.dir, first);
        let commit_bytes = segment.size()? / offsets.commits.len().max(1) as u64;
        self.store.add_segment(first, segment, offsets.summary());
        // [ERA-3] Overwrite the keys of a file with commits of mode `wal`, and all of a file whose keys are
        // waiting to be destroyed.
        let keys = if mode == JournalMode::ASYNC { &[][..] } else { &keys[..] };
        let fill = if is_awaited { Fill::Zeros } else { Fill::for_commits(mode, commit_bytes) };
        self.make_spare(Some(OldFile { path: &path, commit_bytes, keys }), fill);
        self.store.update_catalog(first);
        match std::fs::remove_file(&path) {
            // The file became the spare.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_parent(&path)),
        }
    }
}

/// Returns a range of a WAL file that covers the keys of its commit at byte `at`. They precede all ciphertexts.
fn keys_of(commit: &Commit, at: u64) -> Range<u64> {
    let texts = commit.pieces.iter().map(|it| it.hidden.cores.len() + it.hidden.content.len());
    at..at + (commit.size() - texts.sum::<usize>()) as u64
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;

    use cmtp_codec::journal::{EncryptionKeys, Hidden, Record};
    use cmtp_codec::{Digest, Entry, Signature};
    use cmtp_spec::{EntryFlags, EntryType, Opcode, Status};

    use super::*;
    use crate::node_keys::NodeKeys;

    #[test]
    fn a_reused_spare_is_allocated_and_zeroed() {
        // [ERA-3] [JRN-4]
        let (dir, size) = (tempfile::tempdir().unwrap(), 64 << 10);
        let path = dir.path().join("log");
        let keys = &[64..100, 5_000..9_000];
        for (fill, commit_bytes) in [(Fill::Blank, 0), (Fill::Zeros, 0), (Fill::Zeros, 1 << 20)] {
            for before in [100, size, 2 * size] {
                fs::write(&path, vec![7; before]).unwrap();
                let spare = Spare::create(
                    dir.path(),
                    size as u64,
                    Some(OldFile { path: &path, commit_bytes, keys }),
                    fill,
                );
                let log = spare.unwrap().unwrap().begin(&path, &PublicKey([1; 32]), 7).unwrap();
                assert!(fs::read(&path).unwrap()[HEADER..] == vec![0; size - HEADER]);
                assert!(log.metadata().unwrap().blocks() * 512 >= size as u64);
            }
        }
    }

    #[test]
    fn the_overwritten_range_of_a_commit_has_all_its_keys() {
        // [ERA-3]
        let entry = Entry {
            entry_type: EntryType::SEGMENT,
            opcode: Opcode::S,
            flags: EntryFlags(0),
            status: Status::NONE,
            layers: 4,
            time: 7,
            message_id: [1; 16],
            seal: Digest::ZERO,
        };
        let key = [0xee; EncryptionKeys::LENGTH];
        let hidden = Hidden::hide(EncryptionKeys(key), b"cores", &[0; 1_001], &entry.seal).unwrap();
        for count in [1, 100] {
            let commit = Commit {
                first: 0,
                durable: 0,
                mode: JournalMode::WAL,
                merge_delay: 0,
                time: 7,
                signature: Signature([9; 64]),
                pieces: vec![Record { entry, begin: 0, hidden: hidden.clone() }; count],
            };
            let mut bytes = Vec::new();
            commit.encode(&mut bytes);
            assert_eq!(bytes.len(), commit.size());
            let head = &bytes[..keys_of(&commit, 0).end as usize];
            assert!(memchr::memmem::find(head, &key.repeat(count)).is_some());
        }
    }

    fn mover(dir: &Path) -> Mover {
        let size = 64 << 10;
        Mover {
            dir: dir.to_owned(),
            node: PublicKey([1; 32]),
            store: Arc::new(JournalStore::new(dir, &NodeKeys::from_seed(&[1; 32]).unwrap())),
            segment_bytes: size,
            spare: Arc::default(),
            reserve: Reserve::new(dir.to_owned(), size),
        }
    }

    #[test]
    fn a_blank_spare_is_zeroed_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let mover = mover(dir.path());
        for fill in [Fill::Blank, Fill::Zeros, Fill::Blank] {
            mover.make_spare(None, fill);
        }
        assert!(mover.spare.lock().take().unwrap().is_zeroed);
    }

    #[test]
    fn a_new_spare_does_not_overwrite_the_one_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let mover = mover(dir.path());
        let old = dir.path().join("old");
        for reused in [None, Some(OldFile { path: &old, commit_bytes: 0, keys: &[] })] {
            fs::write(&old, "what was moved").unwrap();
            mover.make_spare(None, Fill::Zeros);
            // The writer has taken the spare and is about to use it, while an earlier task creates
            // the next one.
            let taken = mover.spare.lock().take().unwrap();
            mover.make_spare(reused, Fill::Zeros);
            let path = files::path(&mover.dir, 7, files::WAL);
            let log = taken.begin(&path, &mover.node, 7).unwrap();
            std::os::unix::fs::FileExt::write_all_at(&log, b"acknowledged", 100).unwrap();
            assert_eq!(&fs::read(&path).unwrap()[100..112], b"acknowledged");
            mover.spare.lock().take().unwrap();
        }
    }
}

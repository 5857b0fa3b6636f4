//! Journal startup: connects the batcher, the writer and the mover.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, Damage, HEADER, Record, Scanned, scan};
use cmtp_codec::log::log_origin;
use rustix::fs::FallocateFlags;
use tokio::sync::watch;

use crate::node_keys::NodeKeys;
use crate::storage::index::Seals;
use crate::storage::journal::batcher::{self, Clerk};
use crate::storage::journal::condition::Condition;
use crate::storage::journal::mover::{Chore, Mover, open_segment};
use crate::storage::journal::reserve::{Reserve, is_full, is_reserve};
use crate::storage::journal::segment::{ENTRIES, Segment};
use crate::storage::journal::signer::Signer;
use crate::storage::journal::store::Store;
use crate::storage::journal::wal::{self, UNFINISHED, WAL, Wal};
use crate::storage::journal::writer::{Committer, Writer};
use crate::storage::journal::{Journal, JournalConfig};

/// A summary of a journal's contents when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalReport {
    /// Total number of entries.
    pub entries: u64,
    /// Total number of commits.
    pub commits: u64,
    /// Whether the WAL ended in a torn commit, which was discarded. Nothing in it had been
    /// acknowledged.
    pub torn: bool,
}

/// A read-only pass over a journal's commits, in order.
pub(crate) struct Walk<'a> {
    folder: &'a Path,
    node: &'a PublicKey,
    next: u64,
    report: JournalReport,
}

impl<'a> Walk<'a> {
    pub(crate) const fn new(folder: &'a Path, node: &'a PublicKey) -> Self {
        let report = JournalReport { entries: 0, commits: 0, torn: false };
        Self { folder, node, next: 0, report }
    }

    /// Calls `visit` for every commit.
    pub(crate) fn all(
        &mut self,
        mut show: impl FnMut(&Commit),
    ) -> Result<JournalReport, JournalOpenError> {
        for (first, place) in files(self.folder)? {
            match place {
                Place::Moved { .. } => self.segment(first, &mut show)?,
                Place::Log => match self.log(first, &mut show) {
                    // A running node has moved the file since it was listed.
                    Err(JournalOpenError::Io { source, .. })
                        if source.kind() == io::ErrorKind::NotFound =>
                    {
                        self.segment(first, &mut show)?;
                    }
                    read => read?,
                },
            }
        }
        Ok(self.report.clone())
    }

    fn segment(
        &mut self,
        first: u64,
        show: &mut impl FnMut(&Commit),
    ) -> Result<(), JournalOpenError> {
        expect(self.folder, (first, ENTRIES), self.next)?;
        let path = wal::path(self.folder, first, ENTRIES);
        open_segment(self.folder, self.node, first, |commit| self.take(commit, show))
            .map(drop)
            .map_err(|source| JournalOpenError::Io { path, source })
    }

    fn log(&mut self, first: u64, show: &mut impl FnMut(&Commit)) -> Result<(), JournalOpenError> {
        expect(self.folder, (first, WAL), self.next)?;
        let scanned = read_log(self.folder, self.node, first)?;
        scanned.commits.iter().for_each(|(commit, _)| self.take(commit, show));
        self.report.torn |= scanned.torn;
        Ok(())
    }

    fn take(&mut self, commit: &Commit, show: &mut impl FnMut(&Commit)) {
        self.next = commit.first + commit.pieces.len() as u64;
        self.report.entries = self.next;
        self.report.commits += 1;
        show(commit);
    }
}

/// Checks that a file starts at entry `next`. Otherwise, entries are missing before it.
fn expect(
    folder: &Path,
    (first, extension): (u64, &str),
    next: u64,
) -> Result<(), JournalOpenError> {
    if first == next {
        return Ok(());
    }
    Err(JournalOpenError::Missing { path: wal::path(folder, first, extension), next })
}

fn read_log(folder: &Path, node: &PublicKey, first: u64) -> Result<Scanned, JournalOpenError> {
    let path = wal::path(folder, first, WAL);
    let io = |source| JournalOpenError::Io { path: path.clone(), source };
    let read = || {
        let bytes = fs::read(&path).map_err(io)?.into();
        // A moved WAL file is renamed before it is overwritten for reuse. If the name still exists,
        // the read was intact.
        fs::metadata(&path).map_err(io)?;
        let damaged = |damage| JournalOpenError::Damaged { path: path.clone(), damage };
        scan(&bytes, node, first).map_err(damaged)
    };
    let mut scanned = read();
    // A read that races with a running node can see a partial commit followed by the next one. That
    // looks like damage, so retry.
    for _ in 1..ATTEMPTS {
        if matches!(scanned, Err(JournalOpenError::Damaged { .. })) {
            scanned = read();
        }
    }
    scanned
}

impl Journal {
    /// Opens or creates the journal in a directory. Calls `visit` for every commit, oldest first.
    ///
    /// # Errors
    /// [`JournalOpenError`] names the file. A torn commit at the end of the WAL is not an error. It
    /// is discarded.
    #[cfg(test)]
    pub(crate) fn open(
        config: &JournalConfig,
        keys: Arc<NodeKeys>,
        show: impl FnMut(&Commit),
    ) -> Result<(Self, JournalReport), JournalOpenError> {
        let found = Found::look(&config.folder, config.segment_bytes, &keys.public())?;
        found.read(0, show)?;
        let report = found.report.clone();
        Ok((Self::start(config, keys, found)?, report))
    }

    /// Starts the writer and mover threads, the batcher, and the task that delivers results.
    ///
    /// # Errors
    /// [`JournalOpenError`] if a file left by a crash cannot be removed.
    pub(crate) fn start(
        config: &JournalConfig,
        keys: Arc<NodeKeys>,
        found: Found,
    ) -> Result<Self, JournalOpenError> {
        let Found { lock, store, moved, full, first, wal, report, .. } = found;
        for path in moved {
            fs::remove_file(&path).map_err(|source| JournalOpenError::Io { path, source })?;
        }
        let (next, last_time) = (report.entries, store.last_time());
        let (folder, node) = (&config.folder, keys.public());
        let reserve = Reserve::new(folder.clone(), config.segment_bytes);
        reserve.keep();
        reserve.look();
        let spare = Arc::new(Mutex::new(None));
        let mover = Mover {
            folder: folder.clone(),
            node,
            store: Arc::clone(&store),
            segment_bytes: config.segment_bytes,
            spare: Arc::clone(&spare),
            reserve: reserve.clone(),
        };
        let kept = reserve.clone();
        let (mover, moving) = mover.start();
        for first in full {
            // The mover runs as long as its sender exists.
            let _running = mover.send(Chore::Move(first));
        }
        let committer = Committer {
            wal,
            next,
            last_time,
            signer: Signer {
                log_origin: log_origin(&node, store.log_of(u64::MAX)),
                merge_delay: config.merge_delay,
                keys: Arc::clone(&keys),
            },
        };
        let signing = Arc::new(RwLock::new(keys));
        let (failed, has_failed) = watch::channel(None);
        let (durable, is_durable) = watch::channel(next);
        let condition = Arc::new(Condition::default());
        let (sender, batches) = mpsc::channel();
        let (settled, results) = tokio::sync::mpsc::unbounded_channel();
        let clerk = Arc::new(Clerk::new(sender, settled, last_time));
        tokio::spawn(batcher::tell(results));
        tokio::spawn({
            let clerk = Arc::clone(&clerk);
            async move { clerk.run().await }
        });
        let writer = Writer {
            committer,
            folder: folder.clone(),
            segment_bytes: config.segment_bytes,
            log_first: first,
            signing: Arc::clone(&signing),
            notes: Vec::new(),
            store: Arc::clone(&store),
            index: Arc::clone(&config.index),
            learn: config.learn,
            mover,
            asked_spare: false,
            spare,
            reserve,
            failed,
            durable,
            refused: 0,
            condition: Arc::clone(&condition),
            metrics: config.metrics.clone(),
            clerk: Arc::clone(&clerk),
            time: last_time,
        };
        let writing = thread::spawn(move || writer.run(&batches));
        Ok(Self {
            clerk,
            threads: Mutex::new(vec![writing, moving]),
            store,
            failed: has_failed,
            index_damage: config.index.damage().clone(),
            durable: is_durable,
            condition,
            reserve: kept,
            node,
            signing,
            folder: config.folder.clone(),
            lock: Mutex::new(Some(lock)),
        })
    }
}

/// A locked journal after crash recovery, before its writer has started.
pub(crate) struct Found {
    folder: PathBuf,
    lock: File,
    report: JournalReport,
    store: Arc<Store>,
    /// WAL files that were moved but not yet removed when the node crashed.
    moved: Vec<PathBuf>,
    /// First entry index of each WAL file that still has to be moved.
    full: Vec<u64>,
    /// First entry index of the current WAL file.
    first: u64,
    wal: Wal<File>,
}

impl Found {
    /// Locks and recovers the journal, and locates its commits. Creates a WAL file if there is
    /// none. Does not read the records of segments.
    pub(crate) fn look(
        folder: &Path,
        segment_bytes: u64,
        node: &PublicKey,
    ) -> Result<Self, JournalOpenError> {
        let lock = lock(folder)?;
        remove_unfinished(folder)?;
        let (store, mut report) = (Arc::new(Store::default()), JournalReport::default());
        let (mut logs, mut moved) = (Vec::new(), Vec::new());
        for (first, place) in files(folder)? {
            let path = wal::path(folder, first, WAL);
            let io = |source| JournalOpenError::Io { path: path.clone(), source };
            if let Place::Moved { log_is_left } = place {
                expect(folder, (first, ENTRIES), report.entries)?;
                let entries = wal::path(folder, first, ENTRIES);
                let io = |source| JournalOpenError::Io { path: entries.clone(), source };
                let segment = Segment::open(folder, node, first).map_err(io)?;
                let outline = segment.outline().map_err(io)?;
                report.entries = report.entries.max(outline.next);
                report.commits += outline.commits;
                store.add_segment(first, segment, outline);
                moved.extend(log_is_left.then_some(path));
                continue;
            }
            expect(folder, (first, WAL), report.entries)?;
            let scanned = read_log(folder, node, first)?;
            let file = OpenOptions::new().read(true).write(true).open(&path).map_err(io)?;
            let size = cut(&file, &scanned).map_err(io)?;
            for (commit, _) in &scanned.commits {
                store.log_opened(commit);
                report.entries += commit.pieces.len() as u64;
            }
            report.commits += scanned.commits.len() as u64;
            report.torn |= scanned.torn;
            let places = scanned.commits.iter().map(|(commit, at)| (commit.first, *at)).collect();
            store.add_log(first, file.try_clone().map_err(io)?, places);
            logs.push((first, Wal::new(file, scanned.end, size)));
        }
        let (first, wal) = match logs.pop() {
            Some(log) => log,
            None => {
                let (first, size) = (report.entries, segment_bytes);
                let path = wal::path(folder, first, WAL);
                let io = |source| JournalOpenError::Io { path: path.clone(), source };
                let file = wal::create(&path, node, first, size).map_err(io)?;
                store.add_log(first, file.try_clone().map_err(io)?, Vec::new());
                (first, Wal::new(file, HEADER as u64, size))
            }
        };
        let full = logs.into_iter().map(|(first, _)| first).collect();
        store.synced(report.entries);
        Ok(Self { folder: folder.to_owned(), lock, report, store, moved, full, first, wal })
    }

    /// Returns a summary of the journal.
    pub(crate) const fn report(&self) -> &JournalReport {
        &self.report
    }

    /// Returns a lookup of each entry's seal hash F, for opening the index before the journal is
    /// replayed.
    pub(crate) fn seals(&self) -> Box<Seals> {
        let (store, folder) = (Arc::clone(&self.store), self.folder.clone());
        Box::new(move |entry| {
            store.sync(&folder, entry)?;
            store.seal(entry)
        })
    }

    /// Reads the piece of entry `index`.
    pub(crate) fn piece(&self, index: u64) -> io::Result<Record> {
        self.store.piece(index)
    }

    /// Calls `visit` for each commit, oldest first, starting with the one that holds entry `from`.
    /// Earlier commits are not read.
    pub(crate) fn read(
        &self,
        from: u64,
        mut show: impl FnMut(&Commit),
    ) -> Result<(), JournalOpenError> {
        if from >= self.report.entries {
            return Ok(());
        }
        let mut said = Instant::now();
        for first in self.store.files_from(from) {
            let extension = if self.store.segment(first).is_some() { ENTRIES } else { WAL };
            let path = wal::path(&self.folder, first, extension);
            let io = |source| JournalOpenError::Io { path: path.clone(), source };
            for commit in self.store.commits_of(first, from).map_err(io)? {
                let commit = commit.map_err(io)?;
                show(&commit);
                if said.elapsed() >= SAY {
                    said = Instant::now();
                    let (read, entries) = (commit.first, self.report.entries);
                    tracing::info!(read, entries, "replaying the journal");
                }
            }
        }
        Ok(())
    }
}

/// Zeroes everything after the last complete commit, so that it is never mistaken for a commit.
/// Returns the file's size.
fn cut(file: &File, scanned: &Scanned) -> io::Result<u64> {
    let size = file.metadata()?.len();
    if !fill_holes(file, scanned.end, size)? {
        // The disk is full. Shrink the file to its contents; the writer grows it later.
        file.set_len(scanned.end)?;
        file.sync_all()?;
        return Ok(scanned.end);
    }
    if scanned.torn {
        file.set_len(scanned.end)?;
        wal::allocate(file, scanned.end..size)?;
        file.sync_all()?;
    }
    // The last commit may exist only in the page cache, and after a failed sync the kernel treats
    // it as written. New commits build on it, so write and sync it again.
    let at = scanned.end - scanned.last.len() as u64;
    file.write_all_at(&scanned.last, at)?;
    file.sync_data()?;
    Ok(size)
}

/// Reallocates the space that a sparse copy lost: a copy has holes where the node never wrote.
/// Returns `false` if the disk is full.
fn fill_holes(file: &File, end: u64, size: u64) -> io::Result<bool> {
    let room = file.metadata()?.blocks().saturating_mul(512);
    if room >= size || end >= size {
        return Ok(true);
    }
    let filled = rustix::fs::fallocate(file, FallocateFlags::empty(), end, size - end);
    // Ignore other errors. If the file system cannot allocate, or under-reports its blocks, the
    // file is no worse than before.
    Ok(!filled.is_err_and(|error| is_full(&error.into())))
}

/// Takes the exclusive lock that lets only one node at a time write to a journal.
fn lock(folder: &Path) -> Result<File, JournalOpenError> {
    let io = |path: &Path, source| JournalOpenError::Io { path: path.to_owned(), source };
    fs::create_dir_all(folder).map_err(|source| io(folder, source))?;
    let path = folder.join(LOCK);
    let options = &mut OpenOptions::new();
    let file = wal::private(options.create(true).truncate(false).write(true)).open(&path);
    let file = file.map_err(|source| io(&path, source))?;
    let mut locked = file.try_lock();
    // Backups and audits hold the lock briefly to check whether a node is running.
    for _ in 0..LOOKS {
        if matches!(locked, Err(TryLockError::WouldBlock)) {
            thread::sleep(LOOK);
            locked = file.try_lock();
        }
    }
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(JournalOpenError::InUse { folder: folder.to_owned() }),
        Err(TryLockError::Error(source)) => Err(io(&path, source)),
    }
}

/// Returns whether a node is running on the journal in `dir`.
///
/// # Errors
/// If the lock file cannot be opened or tested.
pub fn is_in_use(folder: &Path) -> io::Result<bool> {
    let file = match File::open(folder.join(LOCK)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    match file.try_lock_shared() {
        Ok(()) => Ok(false),
        Err(TryLockError::WouldBlock) => Ok(true),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

fn remove_unfinished(folder: &Path) -> Result<(), JournalOpenError> {
    let io = |source| JournalOpenError::Io { path: folder.to_owned(), source };
    for entry in fs::read_dir(folder).map_err(io)? {
        let path = entry.map_err(io)?.path();
        let extension = path.extension().and_then(|extension| extension.to_str());
        let is_reserve = path.file_name().is_some_and(is_reserve);
        if extension.is_some_and(|extension| extension.ends_with(UNFINISHED)) && !is_reserve {
            fs::remove_file(&path).map_err(io)?;
        }
    }
    Ok(())
}

/// The form in which a range of entries is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Log,
    Moved { log_is_left: bool },
}

/// Lists the journal's files by the index of their first entry.
fn files(folder: &Path) -> Result<BTreeMap<u64, Place>, JournalOpenError> {
    let io = |source| JournalOpenError::Io { path: folder.to_owned(), source };
    let (mut logs, mut moved) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(folder).map_err(io)? {
        let path = entry.map_err(io)?.path();
        logs.extend(wal::first_of(&path, WAL));
        moved.extend(wal::first_of(&path, ENTRIES));
    }
    let mut files: BTreeMap<_, _> = logs.into_iter().map(|first| (first, Place::Log)).collect();
    for first in moved {
        let log_is_left = files.contains_key(&first);
        files.insert(first, Place::Moved { log_is_left });
    }
    Ok(files)
}

/// An error opening a journal.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalOpenError {
    /// A file cannot be read or written.
    #[error("journal {}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Another node is running on the journal.
    #[error("journal {}: in use by another cmtpd; stop it first, or choose another --data", folder.display())]
    InUse {
        /// The journal's directory.
        folder: PathBuf,
    },
    /// A file is missing.
    #[error("journal {}: entries are missing before this file, starting at {next}; restore the directory from a backup", path.display())]
    Missing {
        /// The file after the gap.
        path: PathBuf,
        /// Index of the first missing entry.
        next: u64,
    },
    /// Data that was durable is corrupt.
    #[error("journal {}: {damage}; the disk lost acknowledged entries: restore the directory from a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position and kind of the damage.
        damage: Damage,
    },
}

/// Interval between progress messages during replay.
const SAY: Duration = Duration::from_secs(5);
/// Number of retries while another process holds the lock briefly.
const LOOKS: usize = 5;
const LOOK: Duration = Duration::from_millis(10);
/// Name of the file that a running node locks.
const LOCK: &str = "lock";
/// Number of times a WAL file is read before it is reported as damaged.
const ATTEMPTS: usize = 3;

//! Opens the journal: finishes what was begun, cuts off what was torn, shows everything to who keeps an index of it.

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
use crate::storage::journal::clerk::{self, Clerk};
use crate::storage::journal::condition::Condition;
use crate::storage::journal::mover::{Chore, Mover, open_segment};
use crate::storage::journal::reserve::{Reserve, is_full, is_reserve};
use crate::storage::journal::segment::{ENTRIES, Segment};
use crate::storage::journal::signer::Signer;
use crate::storage::journal::store::Store;
use crate::storage::journal::wal::{self, UNFINISHED, WAL, Wal};
use crate::storage::journal::writer::{Committer, Writer};
use crate::storage::journal::{Journal, JournalConfig};

/// What opening a journal found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalReport {
    /// Entries in all.
    pub entries: u64,
    /// Commits in all.
    pub commits: u64,
    /// Whether the end of the log was torn and cut off; nothing in it had been acknowledged.
    pub torn: bool,
}

/// Reads the commits of a journal in order, changing nothing.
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

    /// Shows every commit of the journal to `show`.
    pub(crate) fn all(
        &mut self,
        mut show: impl FnMut(&Commit),
    ) -> Result<JournalReport, JournalOpenError> {
        for (first, place) in files(self.folder)? {
            match place {
                Place::Moved { .. } => self.segment(first, &mut show)?,
                Place::Log => match self.log(first, &mut show) {
                    // A node that runs has moved it meanwhile.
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

/// The entries of a file follow those before, of which `next` is the number; else some are missing.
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
        // A log that was moved loses its name before it is written over for the next: what still has it was read whole.
        fs::metadata(&path).map_err(io)?;
        let damaged = |damage| JournalOpenError::Damaged { path: path.clone(), damage };
        scan(&bytes, node, first).map_err(damaged)
    };
    let mut scanned = read();
    // A node that runs may have written a commit while it was read, and the next one before its end was: that looks alike.
    for _ in 1..ATTEMPTS {
        if matches!(scanned, Err(JournalOpenError::Damaged { .. })) {
            scanned = read();
        }
    }
    scanned
}

impl Journal {
    /// Opens the journal in a folder, or begins one there; `show` sees every commit, the oldest first.
    ///
    /// # Errors
    /// [`JournalOpenError`] names the file. A log that ends in a torn commit is no error: it is cut off there.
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

    /// Starts what writes: the threads for the log and for segments, and who tells callers what became of their entries.
    ///
    /// # Errors
    /// [`JournalOpenError`], where what a crash left behind can't be removed.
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
            // The mover runs as long as its sender is there.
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
        tokio::spawn(clerk::tell(results));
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

/// What stands on the disk, made sound, before anything runs that writes there.
pub(crate) struct Found {
    folder: PathBuf,
    lock: File,
    report: JournalReport,
    store: Arc<Store>,
    /// Logs that were moved, and not removed before a crash came.
    moved: Vec<PathBuf>,
    /// Logs that are to be moved into segments, each by its first entry.
    full: Vec<u64>,
    /// The first entry of the log that is written on.
    first: u64,
    wal: Wal<File>,
}

impl Found {
    /// Finds the place of each commit, and makes a log where there is none to write on. Of what was moved no record is read.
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

    /// What there is.
    pub(crate) const fn report(&self) -> &JournalReport {
        &self.report
    }

    /// F of each entry, for an index that is opened before the journal is read.
    pub(crate) fn seals(&self) -> Box<Seals> {
        let (store, folder) = (Arc::clone(&self.store), self.folder.clone());
        Box::new(move |entry| {
            store.sync(&folder, entry)?;
            store.seal(entry)
        })
    }

    /// The piece of the entry `index`.
    pub(crate) fn piece(&self, index: u64) -> io::Result<Record> {
        self.store.piece(index)
    }

    /// Shows the commits from the one on that holds the entry `from`, the oldest first. What stands before is not read.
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
                    tracing::info!(read, entries, "the journal is read");
                }
            }
        }
        Ok(())
    }
}

/// Zeros what stands behind the last whole commit, so that nothing of it is ever taken for one.
fn cut(file: &File, scanned: &Scanned) -> io::Result<u64> {
    let size = file.metadata()?.len();
    if !fill_holes(file, scanned.end, size)? {
        // It has no more room than it holds, and is widened later.
        file.set_len(scanned.end)?;
        file.sync_all()?;
        return Ok(scanned.end);
    }
    if scanned.torn {
        file.set_len(scanned.end)?;
        wal::allocate(file, scanned.end..size)?;
        file.sync_all()?;
    }
    // What was read may have stood in memory only, and after a failed sync the system takes it for written: it is
    // written again, because it is built upon from here.
    let at = scanned.end - scanned.last.len() as u64;
    file.write_all_at(&scanned.last, at)?;
    file.sync_data()?;
    Ok(size)
}

/// Sets the room aside again that a copy has lost: one has holes where the node never wrote. `false` where the disk is full.
fn fill_holes(file: &File, end: u64, size: u64) -> io::Result<bool> {
    let room = file.metadata()?.blocks().saturating_mul(512);
    if room >= size || end >= size {
        return Ok(true);
    }
    let filled = rustix::fs::fallocate(file, FallocateFlags::empty(), end, size - end);
    // Where the file system can't, or only shows less than there is, nothing is better than before.
    Ok(!filled.is_err_and(|error| is_full(&error.into())))
}

/// One node at a time writes to a journal.
fn lock(folder: &Path) -> Result<File, JournalOpenError> {
    let io = |path: &Path, source| JournalOpenError::Io { path: path.to_owned(), source };
    fs::create_dir_all(folder).map_err(|source| io(folder, source))?;
    let path = folder.join(LOCK);
    let options = &mut OpenOptions::new();
    let file = wal::private(options.create(true).truncate(false).write(true)).open(&path);
    let file = file.map_err(|source| io(&path, source))?;
    let mut locked = file.try_lock();
    // Who only looks whether a node runs, as a backup and an audit do, has it for a moment.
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

/// Whether a node runs on the journal in `folder`.
///
/// # Errors
/// What the system says.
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

/// Where the entries from some index on stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Log,
    Moved { log_is_left: bool },
}

/// All files of the journal, by the index of their first entry.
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

/// Why a journal can't be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JournalOpenError {
    /// A file can't be read or written.
    #[error("journal {}: {source}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// Another node runs on it.
    #[error("journal {}: another cmtpd uses it; stop that one first, or choose another --data", folder.display())]
    InUse {
        /// The folder.
        folder: PathBuf,
    },
    /// A file is missing.
    #[error("journal {}: entries from {next} on are missing before it; restore the folder from a backup", path.display())]
    Missing {
        /// The file before which some are missing.
        path: PathBuf,
        /// The first that is missing.
        next: u64,
    },
    /// What was durable is not whole any more.
    #[error("journal {}: {damage}; the disk lost what was acknowledged: restore the folder from a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where.
        damage: Damage,
    },
}

/// Between two words on how far the journal was read.
const SAY: Duration = Duration::from_secs(5);
/// To wait for who has the lock for a moment.
const LOOKS: usize = 5;
const LOOK: Duration = Duration::from_millis(10);
/// Held by the node that runs.
const LOCK: &str = "lock";
/// Looks at a log before it is said to be damaged.
const ATTEMPTS: usize = 3;

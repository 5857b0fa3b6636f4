//! Journal startup: connects the batcher, the writer and the mover.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::{fs, io, thread};

use cmtp_codec::journal::Damage;
use cmtp_codec::log::log_origin;
use cmtp_journal::{Cause, DamagedFile, ReadError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::clock;
use crate::journal::batcher::Batcher;
use crate::journal::committer::Committer;
use crate::journal::condition::Condition;
use crate::journal::messages::JournalBatch;
use crate::journal::mover::{Mover, MoverTask};
use crate::journal::recovery::RecoveredJournal;
use crate::journal::reserve::Reserve;
use crate::journal::signer::CommitSigner;
use crate::journal::wal::FullWal;
use crate::journal::writer::Writer;
use crate::journal::{Journal, JournalConfig};
use crate::node_keys::NodeKeys;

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
        mut visit: impl FnMut(&cmtp_codec::journal::Commit),
    ) -> Result<(Self, super::JournalReport), JournalOpenError> {
        let found = RecoveredJournal::recover(&config.folder, config.segment_bytes, &keys)?;
        let history = found.history();
        history
            .read(0, |it| it.into_commit().map(|it| visit(&it)).map_err(|it| history.error(it)))?;
        let report = found.report.clone();
        Ok((Self::start(config, keys, found)?, report))
    }

    /// Starts the writer and mover threads, the batcher, and the task that delivers results.
    ///
    /// # Errors
    /// [`JournalOpenError`] if a file left by a crash cannot be removed.
    pub fn start(
        config: &JournalConfig,
        keys: Arc<NodeKeys>,
        found: RecoveredJournal,
    ) -> Result<Self, JournalOpenError> {
        let (journal, writer, batches) = Self::connect(config, keys, found)?;
        // The mover exits after the writer, so the writer is joined first.
        journal.threads.lock().insert(0, thread::spawn(move || writer.run(&batches)));
        Ok(journal)
    }

    /// Like [`Self::start`], but returns the writer and its queue instead of running it.
    pub(super) fn connect(
        config: &JournalConfig,
        keys: Arc<NodeKeys>,
        found: RecoveredJournal,
    ) -> Result<(Self, Writer, mpsc::Receiver<JournalBatch>), JournalOpenError> {
        let RecoveredJournal { lock, store, moved, full, first, wal, report, .. } = found;
        for path in moved {
            fs::remove_file(&path).map_err(|source| JournalOpenError::Io { path, source })?;
        }
        let (next, last_time) = (report.entries, store.last_time());
        let (dir, node) = (&config.folder, keys.public());
        let reserve = Reserve::new(dir.clone(), config.segment_bytes);
        reserve.replenish();
        reserve.measure();
        let spare = Arc::new(Mutex::new(None));
        let mover = Mover {
            dir: dir.clone(),
            node,
            store: Arc::clone(&store),
            segment_bytes: config.segment_bytes,
            spare: Arc::clone(&spare),
            reserve: reserve.clone(),
        };
        let journal_reserve = reserve.clone();
        let (mover, mover_thread) = mover.start();
        for first in full {
            // The mover runs as long as its sender exists.
            let _running = mover.send(MoverTask::Move(FullWal { first, uncached: Vec::new() }));
        }
        let committer = Committer {
            wal,
            next,
            last_time,
            signer: CommitSigner {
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
        let batcher = Batcher::start(sender, last_time);
        let writer = Writer {
            committer,
            dir: dir.clone(),
            segment_bytes: config.segment_bytes,
            wal_first: first,
            signing: Arc::clone(&signing),
            notes: Vec::new(),
            store: Arc::clone(&store),
            index: Arc::clone(&config.index),
            derive_rows: config.derive_rows,
            mover,
            spare,
            reserve,
            failed,
            durable,
            rejected_bytes: 0,
            condition: Arc::clone(&condition),
            metrics: config.metrics.clone(),
            batcher: Arc::clone(&batcher),
            time: last_time,
        };
        let journal = Self {
            batcher,
            threads: Mutex::new(vec![mover_thread]),
            store,
            failed: has_failed,
            index_damage: config.index.damage().clone(),
            durable: is_durable,
            condition,
            reserve: journal_reserve,
            node,
            signing,
            dir: config.folder.clone(),
            lock: Mutex::new(Some(lock)),
            epoch: None,
            erasure_mark: clock::now().into(),
        };
        Ok((journal, writer, batches))
    }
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
    #[error("journal {}: entries are missing before this file, starting at {next}; run `cmtpd journal check --repair` with a copy that has them, or restore the directory from a backup", path.display())]
    Missing {
        /// The file after the gap.
        path: PathBuf,
        /// Index of the first missing entry.
        next: u64,
    },
    /// Data that was durable is corrupt.
    #[error("journal {}: {damage}; the disk lost acknowledged entries: run `cmtpd journal check --repair` with a copy that has them, or restore the directory from a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position and kind of the damage.
        damage: Damage,
    },
}

/// Returns the error for `damage` in the journal in `dir`.
pub fn damage_error(dir: &Path, damage: DamagedFile) -> JournalOpenError {
    let path = dir.join(damage.name());
    match damage.cause {
        Cause::Missing(_) => JournalOpenError::Missing { path, next: damage.entries.start },
        Cause::Wal(damage) => JournalOpenError::Damaged { path, damage },
        _ => {
            let text = format!("{damage}; {REPAIR_ADVICE}");
            let source = io::Error::new(io::ErrorKind::InvalidData, text);
            JournalOpenError::Io { path: dir.to_owned(), source }
        }
    }
}

/// Returns the error for a file of the journal that cannot be read.
pub fn read_error(ReadError { path, source }: ReadError) -> JournalOpenError {
    JournalOpenError::Io { path, source }
}

/// The way to repair a damaged file.
pub const REPAIR_ADVICE: &str =
    "stop the node, and run `cmtpd journal check --repair` with a backup or the archive's URL";

//! The lock file that gives one node exclusive use of a journal.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use crate::storage::journal::{JournalOpenError, wal};

/// Takes the exclusive lock that lets only one node at a time write to a journal.
pub(super) fn lock(folder: &Path) -> Result<File, JournalOpenError> {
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

/// Number of retries while another process holds the lock briefly.
const LOOKS: usize = 5;
const LOOK: Duration = Duration::from_millis(10);

/// Name of the file that a running node locks.
const LOCK: &str = "lock";

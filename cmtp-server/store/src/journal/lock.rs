//! The lock file that gives one node exclusive use of a journal.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

use crate::files::private;
use crate::journal::JournalOpenError;

/// Takes the exclusive lock that lets only one node at a time write to a journal.
pub fn lock(dir: &Path) -> Result<File, JournalOpenError> {
    let io = |path: &Path, source| JournalOpenError::Io { path: path.to_owned(), source };
    fs::create_dir_all(dir).map_err(|source| io(dir, source))?;
    let path = dir.join(LOCK);
    let options = &mut OpenOptions::new();
    let file = private(options.create(true).truncate(false).write(true)).open(&path);
    let file = file.map_err(|source| io(&path, source))?;
    let mut locked = file.try_lock();
    // Backups and audits hold the lock briefly to check whether a node is running.
    for _ in 0..RETRIES {
        if matches!(locked, Err(TryLockError::WouldBlock)) {
            thread::sleep(RETRY_DELAY);
            locked = file.try_lock();
        }
    }
    match locked {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(JournalOpenError::InUse { folder: dir.to_owned() }),
        Err(TryLockError::Error(source)) => Err(io(&path, source)),
    }
}

/// Returns whether a node is running on the journal in `dir`.
///
/// # Errors
/// If the lock file cannot be opened or tested.
pub fn is_in_use(dir: &Path) -> io::Result<bool> {
    let file = match File::open(dir.join(LOCK)) {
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
const RETRIES: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Name of the file that a running node locks.
pub(super) const LOCK: &str = "lock";

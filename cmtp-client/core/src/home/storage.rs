//! The files of a home directory.

use std::env;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cmtp_base::files::{Existing, write_whole};
pub(crate) use cmtp_base::text::read as read_text;
use cmtp_base::text::{self, LineReader};

use crate::home::HomeError;

/// The lock on a home, which is released when this is dropped.
#[derive(Debug)]
pub(crate) struct HomeLock(File);

impl HomeLock {
    /// Waits until no other process has the lock at `path`.
    pub(super) fn acquire(path: &Path) -> io::Result<Self> {
        let lock = File::create(path)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self(lock)),
            Err(TryLockError::WouldBlock) => lock.lock().map(|()| Self(lock)),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

impl Drop for HomeLock {
    fn drop(&mut self) {
        // Closing is not enough: a child that was forked meanwhile would hold the lock for its life.
        let _closing_follows = self.0.unlock();
    }
}

/// Finds the home directory from the environment.
pub(super) fn find_home() -> Result<PathBuf, HomeError> {
    let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if let Some(home) = set("CMTP_HOME") {
        return text::path(&home).map_err(HomeError::Path);
    }
    // The XDG Base Directory Specification says to ignore a relative path.
    let xdg = set("XDG_CONFIG_HOME").filter(|directory| directory.is_absolute());
    let usual = set("HOME").map(|user| user.join(".config"));
    let candidates: Vec<_> = [xdg, usual].into_iter().flatten().map(|it| it.join("cmtp")).collect();
    let path = candidates.iter().find(|path| path.exists()).or(candidates.first());
    path.cloned().ok_or(HomeError::Nowhere)
}

/// Returns whether no file can be created in `directory`, which is created if it is missing.
pub(super) fn is_read_only(directory: &Path) -> bool {
    let probe = create_private_directory(directory).and_then(|()| tempfile::tempfile_in(directory));
    probe.is_err_and(|error| {
        matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
    })
}

/// Creates a directory if it is missing, accessible only to its owner.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.create(path)
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

pub(crate) fn open(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Returns those lines of a file that are text.
pub(crate) fn read_lines(path: &Path) -> io::Result<Vec<String>> {
    let mut reader = LineReader::new(File::open(path)?, usize::MAX);
    let mut lines = Vec::new();
    while let Some(line) = reader.read_line()? {
        lines.extend(line.text().ok().map(str::to_owned));
    }
    Ok(lines)
}

/// Replaces a file atomically and durably.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<()> {
    write_whole(path, text.as_bytes(), Existing::Replace)
}

/// Returns the paths of the files in `directory`.
pub(crate) fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

//! Reads the file `base` of a pruned journal.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use cmtp_codec::journal::Base;

use crate::files::{self, WAL};
use crate::reader::ReadError;

/// The base that a journal's directory has.
#[derive(Debug, Default)]
pub struct StoredBase {
    /// The base, or else its copy, or else the default.
    pub base: Base,
    /// Whether the file is damaged, or is missing although its copy exists.
    pub is_damaged: bool,
}

/// Reads the base of the journal in `dir`.
///
/// # Errors
/// If a file can't be read.
pub fn read(dir: &Path) -> Result<StoredBase, ReadError> {
    let file = unless_missing(&dir.join(NAME))?;
    if let Some(base) = file.as_deref().and_then(Base::read) {
        return Ok(StoredBase { base, is_damaged: false });
    }
    let path = copy_path(dir);
    // A write-ahead log is too large to read for nothing.
    let head = files::read_header(&path).ok();
    let has_copy = head.is_some_and(|it| it.starts_with(Base::FIRST_LINE.as_bytes()));
    let copy = if has_copy { unless_missing(&path)? } else { None };
    let base = copy.as_deref().and_then(Base::read).unwrap_or_default();
    Ok(StoredBase { base, is_damaged: file.is_some() || has_copy })
}

/// Returns the time at which the base was last replaced, if there is one.
pub(crate) fn modified(dir: &Path) -> Option<SystemTime> {
    fs::metadata(dir.join(NAME)).ok()?.modified().ok()
}

/// Returns the path of the base's copy. It has the name of a journal's first file.
pub fn copy_path(dir: &Path) -> PathBuf {
    files::path(dir, 0, WAL)
}

fn unless_missing(path: &Path) -> Result<Option<Vec<u8>>, ReadError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(ReadError::at(path)),
    }
}

/// The name of the file in the journal's directory.
pub const NAME: &str = "base";

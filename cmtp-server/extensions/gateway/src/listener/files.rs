//! The listener's private files: certificates, their keys, and the directories of API keys.

use std::fs::{DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use cmtp_base::files::{Existing, directory_of, write_whole};

use crate::listener::error::HttpsError;

/// Writes a file that only its owner can read, and creates its directory.
pub(super) fn write_private(path: &Path, content: &[u8]) -> Result<(), HttpsError> {
    let write = || {
        create_private(directory_of(path))?;
        write_whole(path, content, Existing::Replace)
    };
    write().map_err(|source| HttpsError::Write { path: path.to_owned(), source })
}

/// Durably creates a directory and its parent.
pub fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let parent = directory_of(directory);
    [parent, directory_of(parent)].into_iter().try_for_each(|it| match File::open(it) {
        // The parent of the data directory may be closed to the node.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        opened => opened?.sync_all(),
    })
}

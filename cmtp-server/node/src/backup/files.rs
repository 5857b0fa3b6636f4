//! Verbatim copies of policies, keys and the operator's own files.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};

use cmtp_server_core::config::JOURNAL;

use crate::backup::{BackupError, PRIVATE, at, is_transient};

/// Copies a directory recursively, following links. Skips top-level names that match `skip`.
pub fn copy_dir(
    from: &Path,
    to: &Path,
    skip: &dyn Fn(&str) -> bool,
    left_out: &mut Vec<PathBuf>,
) -> Result<(), BackupError> {
    let is_new = !to.exists();
    if is_new {
        create_private_dir(to)?;
    }
    for entry in fs::read_dir(from).map_err(at(from))? {
        let entry = entry.map_err(at(from))?;
        let (path, name) = (entry.path(), entry.file_name());
        if name.to_str().is_some_and(skip) {
            continue;
        }
        let target = to.join(&name);
        let copied = match fs::metadata(&path) {
            Ok(found) if found.is_file() => copy_file(&path, &target),
            // A nested data directory is another node's, or a backup, and is left out.
            Ok(found) if found.is_dir() && !path.join(JOURNAL).is_dir() => {
                let is_deep = target.components().count() > DEPTH_MAX;
                match fs::read_dir(&path) {
                    Ok(_) if !is_deep => copy_dir(&path, &target, &is_transient, left_out),
                    Err(source) => Err(at(&path)(source)),
                    Ok(_) => Err(at(&path)(ErrorKind::Unsupported.into())),
                }
            }
            Ok(_) => Err(at(&path)(ErrorKind::Unsupported.into())),
            Err(source) => Err(at(&path)(source)),
        };
        match copied {
            Err(BackupError::Io { source, path: of }) if of == path && !is_disk_error(&source) => {
                // A file that has disappeared was deleted on purpose.
                if path.symlink_metadata().is_ok() {
                    left_out.push(path);
                }
            }
            copied => copied?,
        }
    }
    if is_new {
        // Last, because the mode may deny write access to the owner.
        let mode = fs::metadata(from).map_err(at(from))?.permissions();
        fs::set_permissions(to, mode).map_err(at(to))?;
    }
    Ok(())
}

/// Copies a file with its mode and its time. An error names whichever path caused it.
pub(super) fn copy_file(from: &Path, to: &Path) -> Result<(), BackupError> {
    // Report an unreadable source before anything is written.
    let modified = File::open(from).and_then(|it| it.metadata()?.modified()).map_err(at(from))?;
    // Some file systems can't set a time.
    let set_time = |_bytes| drop(File::open(to).and_then(|it| it.set_modified(modified)));
    fs::copy(from, to).map(set_time).map_err(|source| match from.exists() {
        true => at(to)(source),
        false => at(from)(source),
    })
}

pub(super) fn ignore_missing(error: BackupError) -> Result<(), BackupError> {
    match error {
        // The root key may be stored elsewhere.
        BackupError::Io { source, .. } if source.kind() == ErrorKind::NotFound => Ok(()),
        other => Err(other),
    }
}

/// Applies `chown_like_data` to a directory tree, and returns its disk usage in bytes.
pub fn chown_tree(dir: &Path, data: &Path) -> Result<u64, BackupError> {
    let (mut bytes, mut dirs) = (0, vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        chown_like_data(&dir, data)?;
        for entry in fs::read_dir(&dir).map_err(at(&dir))? {
            let path = entry.map_err(at(&dir))?.path();
            let found = fs::symlink_metadata(&path).map_err(at(&path))?;
            bytes += found.blocks() * 512;
            if found.is_dir() {
                dirs.push(path);
            } else {
                chown_like_data(&path, data)?;
            }
        }
    }
    Ok(bytes)
}

/// When running as root, gives `path` to the owner of `data`, because the node runs as its own
/// user.
pub(super) fn chown_like_data(path: &Path, data: &Path) -> Result<(), BackupError> {
    let owner = fs::metadata(data).map_err(at(data))?;
    if !rustix::process::geteuid().is_root() || owner.uid() == 0 {
        return Ok(());
    }
    chown(path, Some(owner.uid()), Some(owner.gid())).map_err(at(path))
}

pub fn create_private_dir(dir: &Path) -> Result<(), BackupError> {
    DirBuilder::new().mode(PRIVATE).create(dir).map_err(at(dir))
}

/// Whether the destination disk caused `error`, which is no reason to skip a file.
fn is_disk_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::ReadOnlyFilesystem
    )
}

/// Maximum path depth, because a link may point to one of its parent directories.
const DEPTH_MAX: usize = 64;

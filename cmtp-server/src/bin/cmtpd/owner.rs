//! File ownership in a data directory.
//!
//! An operator's commands may run as root, while the node runs as its own user.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, openat, statat};
use rustix::process::geteuid;

use crate::terminal::note;

/// Records the data directory for [`restore_ownership`], and fixes files that root left earlier.
pub(crate) fn track(data: &Path) {
    if DATA.set(data.to_owned()).is_ok() {
        restore_ownership();
    }
}

/// Gives root's files in the data directory to the directory's owner, so the node can read them.
pub(crate) fn restore_ownership() {
    if let Some(data) = DATA.get() {
        give_to_owner(data);
    }
}

/// Gives root's files in `data` to the directory's owner, if this process runs as root.
pub(crate) fn give_to_owner(data: &Path) {
    if !geteuid().is_root() {
        return;
    }
    // A missing directory has nothing to fix.
    let Ok(directory) = File::open(data) else { return };
    let result = directory.metadata().and_then(|owner| match owner.uid() {
        0 => Ok(()),
        _ => chown_tree(&directory, &owner),
    });
    if let Err(error) = result {
        let data = data.display();
        note(format_args!(
            "{data}: can't give root's files to the directory's owner: {error}; run: chown -R --reference={data} {data}"
        ));
    }
}

/// Changes the owner of root's files in `directory`, recursively.
///
/// The owner could plant links, so this follows no symbolic link and skips hard-linked files.
fn chown_tree(directory: &File, owner: &Metadata) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        // `lost+found` belongs to the file system.
        if matches!(name.to_bytes(), b"." | b".." | b"lost+found") {
            continue;
        }
        let file_type = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            // A running node may have removed the file.
            Err(rustix::io::Errno::NOENT) => continue,
            file_type => FileType::from_raw_mode(file_type?.st_mode),
        };
        if !matches!(file_type, FileType::RegularFile | FileType::Directory) {
            continue;
        }
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(directory, name, flags, Mode::empty()) {
            Err(rustix::io::Errno::NOENT) => continue,
            file => File::from(file?),
        };
        let metadata = file.metadata()?;
        if metadata.uid() == 0 && (metadata.is_dir() || metadata.nlink() == 1) {
            fchown(&file, Some(owner.uid()), Some(owner.gid()))?;
        }
        if metadata.is_dir() {
            chown_tree(&file, owner)?;
        }
    }
    Ok(())
}

/// The data directory of this process.
static DATA: OnceLock<PathBuf> = OnceLock::new();

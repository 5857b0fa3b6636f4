//! The fallbacks, which need only POSIX.
//!
//! On macOS, `fsync` only passes a file to the drive, and `sync_all` also empties the drive's cache. That is
//! slow, so many of the first are followed by one of the second.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access, fsync};

use crate::files::sync_directory;
use crate::platform::sync_each;

pub(super) fn sync_tree(directory: &Path) -> io::Result<()> {
    pass_to_drive(directory)?;
    sync_directory(directory)?;
    // The directory and its parents may be new. This process has created nothing where it has no access.
    for parent in fs::canonicalize(directory)?.ancestors().skip(1) {
        if access(parent, Access::READ_OK | Access::WRITE_OK).is_ok() {
            sync_directory(parent)?;
        }
    }
    Ok(())
}

fn pass_to_drive(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && entry.file_name() != "lost+found" {
            pass_to_drive(&entry.path())?;
        } else if kind.is_file() {
            fsync(File::open(entry.path())?)?;
        }
    }
    Ok(fsync(File::open(directory)?)?)
}

pub(super) fn sync_files(directory: &Path, paths: &[PathBuf]) -> io::Result<()> {
    sync_each(paths, |file| Ok(fsync(file)?))?;
    sync_directory(directory)
}

pub(super) fn allocate(_file: &File, _bytes: Range<u64>) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) const fn blank(_file: &File, _size: u64) -> bool {
    false
}

pub(super) fn open_direct(_file: &File) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) const fn read_ahead(_file: &File, _bytes: Range<u64>) {}

pub(super) const fn uncache(_file: &File, _bytes: Range<u64>) {}

pub(super) fn path_of(_file: &File) -> io::Result<PathBuf> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) const fn has_writer(_file: &File) -> bool {
    false
}

/// POSIX changes all threads at once, so one of them could open a user's link as root.
pub(super) fn switch_user(_uid: u32, _gid: u32) -> io::Result<()> {
    Err(io::Error::new(ErrorKind::Unsupported, "only Linux can change the user of a thread"))
}

/// POSIX would slow down the whole process.
pub(super) fn lower_priority(_increment: i32) -> io::Result<i32> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) const fn disable_huge_pages() {}

pub(super) const fn is_hangup_ignored() -> Option<bool> {
    None
}

pub(super) fn watch_renames(_directory: &Path) -> io::Result<File> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) const fn host_name() -> Option<String> {
    None
}

pub(super) fn local_socket(name: &str) -> io::Result<SocketAddr> {
    // `TMPDIR` differs between users.
    SocketAddr::from_pathname(Path::new("/tmp").join(name))
}

//! Atomic, durable file writes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Whether a file that is there is replaced. Closed: a file is there or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// It stays, and writing fails.
    Keep,
    /// It is replaced.
    Replace,
}

/// Writes a file whole or not at all, readable by its owner only, and durable once this returns.
///
/// With [`Existing::Replace`] a link stays, and what it leads to is replaced; a device or a pipe is written to.
///
/// # Errors
/// The file system's; [`io::ErrorKind::AlreadyExists`] with [`Existing::Keep`].
pub fn write_whole(path: &Path, bytes: &[u8], existing: Existing) -> io::Result<()> {
    if existing == Existing::Keep {
        return make(path, bytes, existing);
    }
    let path = match behind(path)? {
        Behind::File(path) => path,
        Behind::Open(mut file) => return file.write_all(bytes),
    };
    match make(&path, bytes, existing) {
        // A file that is mounted by itself, as containers have them, can't be replaced; nor one in a folder of others.
        Err(error) if CAN_NOT_REPLACE.contains(&error.kind()) && path.is_file() => {
            write_over(&path, bytes).map_err(|_nor_this| error)
        }
        made => made,
    }
}

fn make(path: &Path, bytes: &[u8], existing: Existing) -> io::Result<()> {
    let directory = directory_of(path);
    // `tempfile` makes files with mode 0600.
    let mut file = tempfile::Builder::new().prefix(HALF_WRITTEN).tempfile_in(directory)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    match existing {
        Existing::Keep => file.persist_noclobber(path),
        Existing::Replace => file.persist(path),
    }
    .map_err(|failed| failed.error)?;
    sync_directory(directory)
}

fn write_over(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::options().write(true).truncate(true).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// What stands behind a path that is to be written to.
enum Behind {
    /// A file, or nothing yet: it is replaced.
    File(PathBuf),
    /// What is no file, or is open elsewhere: it is written to.
    Open(File),
}

fn behind(path: &Path) -> io::Result<Behind> {
    let kind = fs::symlink_metadata(path).map(|metadata| metadata.file_type());
    let Some(kind) = kind.ok().filter(|kind| !kind.is_file() && !kind.is_dir()) else {
        return Ok(Behind::File(path.to_owned()));
    };
    // The system opens it, which follows no link that a stranger put into a folder for all.
    let file = File::options().append(true).create(kind.is_symlink()).open(path)?;
    let is_open_elsewhere =
        is_descriptor(path) || fs::read_link(path).is_ok_and(|to| is_descriptor(&to));
    if is_open_elsewhere || !file.metadata()?.is_file() {
        return Ok(Behind::Open(file));
    }
    opened(&file).or_else(|_unnamed| fs::canonicalize(path)).map(Behind::File)
}

/// Where a file is that was opened, on systems that say so.
#[cfg(unix)]
fn opened(file: &File) -> io::Result<PathBuf> {
    use std::os::fd::AsRawFd;

    fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

#[cfg(not(unix))]
fn opened(_file: &File) -> io::Result<PathBuf> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Whether a path stands for what a process has open: somebody else writes there, too.
fn is_descriptor(path: &Path) -> bool {
    ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|it| path.starts_with(it))
}

/// The directory that a file stands in.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Makes durable which files a directory has: a new name, or that one is gone.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

/// How the name of a file begins that is not whole yet.
pub const HALF_WRITTEN: &str = ".cmtp-";
const CAN_NOT_REPLACE: [io::ErrorKind; 3] = [
    io::ErrorKind::ResourceBusy,
    io::ErrorKind::PermissionDenied,
    io::ErrorKind::ReadOnlyFilesystem,
];

#[cfg(all(test, unix))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::os::unix::fs::symlink;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_link_stays_and_what_it_leads_to_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        fs::create_dir(at("deep")).unwrap();
        fs::write(at("deep/file"), "a longer text").unwrap();
        symlink("deep/file", at("link")).unwrap();
        symlink("link", at("second")).unwrap();
        symlink("deep/new", at("dangling")).unwrap();
        write_whole(&at("second"), b"two", Existing::Replace).unwrap();
        write_whole(&at("dangling"), b"new", Existing::Replace).unwrap();
        assert_eq!(fs::read(at("deep/file")).unwrap(), b"two");
        assert_eq!(fs::read(at("deep/new")).unwrap(), b"new");
        assert!(["link", "second", "dangling"].iter().all(|name| at(name).is_symlink()));
        let kept = write_whole(&at("link"), b"x", Existing::Keep).unwrap_err();
        assert_eq!(kept.kind(), io::ErrorKind::AlreadyExists);
        assert!(write_whole(&at("deep"), b"x", Existing::Replace).is_err());
    }

    #[test]
    fn what_is_no_file_is_written_to() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        // A reader whom nobody writes to would wait for ever.
        let mut reader = Command::new("timeout");
        let reader = reader.args(["20", "cat"]).arg(&pipe).stdout(Stdio::piped()).spawn().unwrap();
        write_whole(&pipe, b"hello", Existing::Replace).unwrap();
        assert_eq!(reader.wait_with_output().unwrap().stdout, b"hello");
        // A link to a device, so that no device is at stake.
        let null = folder.path().join("null");
        symlink("/dev/null", &null).unwrap();
        write_whole(&null, b"hello", Existing::Replace).unwrap();
        assert!(null.is_symlink() && fs::read(null).unwrap().is_empty());
    }
}

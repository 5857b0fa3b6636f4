//! Atomic, durable file writes, and detection of changed files.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

/// Behaviour of [`write_whole`] if the file already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Leave the file unchanged and fail.
    Keep,
    /// Replace the file.
    Replace,
}

/// The metadata that changes when a file is written, replaced or given other permissions.
#[cfg(unix)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStamp {
    inode: u64,
    length: u64,
    /// mtime and ctime, each as seconds and nanoseconds. A copy can preserve only mtime.
    times: [i64; 4],
}

#[cfg(unix)]
impl FileStamp {
    /// Returns the stamp in a file's metadata.
    pub fn new(file: &impl std::os::unix::fs::MetadataExt) -> Self {
        let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
        Self { inode: file.ino(), length: file.size(), times }
    }

    /// Returns the stamp of the file at `path`, or `None` if its metadata cannot be read.
    pub fn of(path: &Path) -> Option<Self> {
        Some(Self::new(&fs::metadata(path).ok()?))
    }
}

/// Writes a file atomically and durably. Only its owner can read it.
///
/// With [`Existing::Replace`], a symbolic link is preserved and its target is replaced. A device or
/// a pipe is written to directly.
///
/// # Errors
/// Any I/O error. With [`Existing::Keep`], [`io::ErrorKind::AlreadyExists`] if the file exists.
pub fn write_whole(path: &Path, bytes: &[u8], existing: Existing) -> io::Result<()> {
    write_whole_with(path, &|out| out.write_all(bytes), existing)
}

/// A function that writes the whole content of a file. It may be called more than once.
pub type Content<'a> = &'a dyn Fn(&mut dyn Write) -> io::Result<()>;

/// Like [`write_whole`], for content that is not in one buffer.
///
/// # Errors
/// As [`write_whole`], or that of `content`.
pub fn write_whole_with(path: &Path, content: Content<'_>, existing: Existing) -> io::Result<()> {
    if existing == Existing::Keep {
        return write_and_rename(path, content, existing);
    }
    let path = match destination(path)? {
        Destination::File(path) => path,
        Destination::Open(mut file) => return content(&mut file),
    };
    match write_and_rename(&path, content, existing) {
        // A rename can't replace a bind-mounted file, which is common in containers, or a file in a
        // directory that we can't write to.
        Err(error) if CAN_NOT_REPLACE.contains(&error.kind()) && path.is_file() => {
            write_in_place(&path, content).map_err(|_fallback_error| error)
        }
        result => result,
    }
}

/// Checks that [`write_whole`] can replace `path` now, without changing it. A device or a pipe passes.
///
/// # Errors
/// The error that the write would have.
pub fn check_writable(path: &Path) -> io::Result<()> {
    let is_file = match fs::metadata(path) {
        Ok(found) if found.is_dir() => return Err(io::ErrorKind::IsADirectory.into()),
        Ok(found) if !found.is_file() || is_descriptor(path) => return Ok(()),
        Ok(_) => true,
        // A name that ends in a slash can only be a directory.
        Err(error)
            if error.kind() != io::ErrorKind::NotFound || path.to_string_lossy().ends_with('/') =>
        {
            return Err(error);
        }
        Err(_) => false,
    };
    let linked = fs::read_link(path).map(|to| directory_of(path).join(to));
    let directory = directory_of(linked.as_deref().unwrap_or(path));
    let probe = tempfile::Builder::new().prefix(TEMP_PREFIX).tempfile_in(directory);
    // A full disk may still create an empty file.
    match probe.and_then(|mut file| file.write_all(&[0])) {
        Err(_) if linked.as_deref().is_ok_and(is_descriptor) => Ok(()),
        Err(error) if is_file && CAN_NOT_REPLACE.contains(&error.kind()) => {
            File::options().write(true).open(path).map(drop)
        }
        probed => probed,
    }
}

/// Like [`write_whole`] for an existing regular file, but fails if a rename can't replace it.
///
/// # Errors
/// Any I/O error. The file then has its old or its new content.
pub fn replace_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_and_rename(&fs::canonicalize(path)?, &|out| out.write_all(bytes), Existing::Replace)
}

/// Creates a directory atomically and durably, with the files that `fill` writes to it.
///
/// If another writer creates the directory first, its files are kept instead.
///
/// # Errors
/// Any I/O error, or that of `fill`.
pub fn create_whole_directory<E: From<io::Error>>(
    path: &Path,
    fill: impl FnOnce(&Path) -> Result<(), E>,
) -> Result<(), E> {
    let parent = directory_of(path);
    fs::create_dir_all(parent)?;
    let mut new = tempfile::Builder::new().prefix(TEMP_PREFIX).tempdir_in(parent)?;
    fill(new.path())?;
    match fs::rename(new.path(), path) {
        Ok(()) => new.disable_cleanup(true),
        Err(_not_empty) if path.is_dir() => {}
        Err(error) => return Err(error.into()),
    }
    Ok(sync_directory(parent)?)
}

fn write_and_rename(path: &Path, content: Content<'_>, existing: Existing) -> io::Result<()> {
    let directory = directory_of(path);
    // `tempfile` makes files with mode 0600.
    let mut file = tempfile::Builder::new().prefix(TEMP_PREFIX).tempfile_in(directory)?;
    content(&mut file)?;
    file.as_file().sync_all()?;
    match existing {
        Existing::Keep => file.persist_noclobber(path),
        Existing::Replace => file.persist(path),
    }
    .map_err(|failed| failed.error)?;
    sync_directory(directory)
}

fn write_in_place(path: &Path, content: Content<'_>) -> io::Result<()> {
    // Truncating first would lose the old content if the write fails.
    let mut file = File::options().write(true).open(path)?;
    content(&mut file)?;
    let length = file.stream_position()?;
    file.set_len(length)?;
    file.sync_all()
}

/// The destination of a write, after following symbolic links.
enum Destination {
    /// A regular file, or a path that does not exist yet. It is replaced.
    File(PathBuf),
    /// A device, a pipe or a file that is open elsewhere. It is written to directly.
    Open(File),
}

fn destination(path: &Path) -> io::Result<Destination> {
    let kind = fs::symlink_metadata(path).map(|metadata| metadata.file_type());
    let Some(kind) = kind.ok().filter(|kind| !kind.is_file() && !kind.is_dir()) else {
        return Ok(Destination::File(path.to_owned()));
    };
    // Let the kernel follow the link: it rejects another user's link in a world-writable directory.
    let file = File::options().append(true).create(kind.is_symlink()).open(path)?;
    let is_open_elsewhere =
        is_descriptor(path) || fs::read_link(path).is_ok_and(|to| is_descriptor(&to));
    if is_open_elsewhere || !file.metadata()?.is_file() {
        return Ok(Destination::Open(file));
    }
    #[cfg(unix)]
    if let Ok(opened) = crate::platform::path_of(&file) {
        return Ok(Destination::File(opened));
    }
    fs::canonicalize(path).map(Destination::File)
}

/// Whether a path names a process's file descriptor, which may have other writers.
fn is_descriptor(path: &Path) -> bool {
    ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"].iter().any(|it| path.starts_with(it))
}

/// Returns the data directory that a node has unless a flag, a file or `CMTPD_DATA` names another.
pub fn default_node_data() -> PathBuf {
    let path = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let shared = path("XDG_DATA_HOME").or_else(|| Some(path("HOME")?.join(".local/share")));
    shared.map_or_else(|| "cmtpd-data".into(), |it| it.join("cmtpd"))
}

/// Returns the directory that contains `path`.
pub fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Syncs a directory, so that the creation or removal of a file in it is durable.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

/// Syncs the directory that contains `path`, which makes the file's name durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    sync_directory(directory_of(path))
}

/// Name prefix of the temporary files that [`write_whole`] creates.
pub const TEMP_PREFIX: &str = ".cmtp-";
const CAN_NOT_REPLACE: [io::ErrorKind; 3] = [
    io::ErrorKind::ResourceBusy,
    io::ErrorKind::PermissionDenied,
    io::ErrorKind::ReadOnlyFilesystem,
];

#[cfg(all(test, unix))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn writing_to_a_symlink_replaces_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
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
        let error = write_whole(&at("link"), b"x", Existing::Keep).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AlreadyExists);
        assert!(write_whole(&at("deep"), b"x", Existing::Replace).is_err());
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn pipes_and_devices_are_written_directly() {
        use rustix::fs::{CWD, Mode, OFlags, mkfifoat, open};

        let dir = tempfile::tempdir().unwrap();
        let pipe = dir.path().join("pipe");
        mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
        // Without `NONBLOCK`, this would wait for a writer.
        let reader = open(&pipe, OFlags::RDONLY | OFlags::NONBLOCK, Mode::empty()).unwrap();
        write_whole(&pipe, b"hello", Existing::Replace).unwrap();
        assert_eq!(io::read_to_string(File::from(reader)).unwrap(), "hello");
        // Use a link, so that a bug can't replace the device itself.
        let null = dir.path().join("null");
        symlink("/dev/null", &null).unwrap();
        write_whole(&null, b"hello", Existing::Replace).unwrap();
        assert!(null.is_symlink() && fs::read(null).unwrap().is_empty());
    }
}

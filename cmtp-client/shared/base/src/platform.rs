//! The calls that only Linux has, with fallbacks for other Unix systems.
//!
//! A fallback may be slower, or fail, but it never makes a write less durable. To test the fallbacks on
//! Linux, run a debug build with `CMTP_TEST_PORTABLE` set.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

use rustix::process::Gid;

/// Defines functions that call their namesake in `linux` or in `portable`.
macro_rules! by_system {
    ($($(#[$doc:meta])* fn $name:ident($($parameter:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {$(
        $(#[$doc])*
        pub fn $name($($parameter: $kind),*) $(-> $result)? {
            #[cfg(target_os = "linux")]
            if !linux::is_off() {
                return linux::$name($($parameter),*);
            }
            portable::$name($($parameter),*)
        }
    )*};
}

by_system! {
    /// Makes all files and directories below `directory` durable.
    fn sync_tree(directory: &Path) -> io::Result<()>;

    /// Makes the content of some files in `directory` durable. A missing one is skipped.
    fn sync_files(directory: &Path, paths: &[PathBuf]) -> io::Result<()>;

    /// Allocates the holes in a range of a file, or fails with [`io::ErrorKind::Unsupported`].
    fn allocate(file: &File, bytes: Range<u64>) -> io::Result<()>;

    /// Allocates `size` bytes that read as zeros, without writing them. Returns whether it has done so.
    fn blank(file: &File, size: u64) -> bool;

    /// Opens `file` again, for reads and writes that bypass the page cache. They must be aligned to sectors.
    fn open_direct(file: &File) -> io::Result<File>;

    /// Hints that these bytes will be read soon.
    fn read_ahead(file: &File, bytes: Range<u64>);

    /// Hints that these bytes will not be read soon. Linux drops the clean pages and starts writing the
    /// dirty ones. The next sync reports any write error.
    fn uncache(file: &File, bytes: Range<u64>);

    /// Returns a non-blocking file that is readable after each rename into `directory`, or fails with
    /// [`io::ErrorKind::Unsupported`].
    fn watch_renames(directory: &Path) -> io::Result<File>;

    /// Returns the path of an open file.
    fn path_of(file: &File) -> io::Result<PathBuf>;

    /// Returns whether another process is known to have `file` open for writing. Only root sees the
    /// processes of other users.
    fn has_writer(file: &File) -> bool;

    /// Changes the user and group of this thread, which must have started as root. It can still return to root,
    /// and listen on port 443. No child process inherits that.
    fn switch_user(uid: u32, gid: u32) -> io::Result<()>;

    /// Raises the nice value of this thread alone, and returns it.
    fn lower_priority(increment: i32) -> io::Result<i32>;

    /// Keeps the kernel from giving this process transparent huge pages.
    fn disable_huge_pages();

    /// Returns whether this process ignores SIGHUP, if the system reports that.
    fn is_hangup_ignored() -> Option<bool>;

    /// Returns the machine's name, if the system reports it.
    fn host_name() -> Option<String>;

    /// Returns the address of a Unix socket that every user of this machine can bind and reach.
    fn local_socket(name: &str) -> io::Result<SocketAddr>;
}

/// Returns the groups of this process.
pub fn group_ids() -> Vec<u32> {
    let others = rustix::process::getgroups().unwrap_or_default();
    others.into_iter().chain([rustix::process::getegid()]).map(Gid::as_raw).collect()
}

/// Opens and syncs each file that exists.
fn sync_each(paths: &[PathBuf], sync: impl Fn(&File) -> io::Result<()>) -> io::Result<()> {
    for path in paths {
        match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => sync(&file?)?,
        }
    }
    Ok(())
}

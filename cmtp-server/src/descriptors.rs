//! The file descriptor limit. The journal must always be able to open a file.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// Whether half of the descriptors are in use, going by the most recently opened one.
///
/// The other half is reserved for the journal, the log, and the file that each connection may read.
pub(crate) fn are_scarce(newest: &impl AsFd) -> bool {
    // A new descriptor gets the lowest free number.
    let taken = u64::try_from(newest.as_fd().as_raw_fd()).unwrap_or(0);
    getrlimit(Resource::Nofile).current.is_some_and(|limit| taken >= limit / 2)
}

/// Whether `error` means that descriptors ran out, which implies nothing about the disk or its
/// data.
pub(crate) fn ran_out(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

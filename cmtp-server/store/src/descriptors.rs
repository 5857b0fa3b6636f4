//! The file descriptor limit. The journal must always be able to open a file.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// Whether only the reserve of descriptors is left, going by the most recently opened one.
///
/// Up to half are reserved for the journal, the log, and the file or the upstream of each request.
pub fn are_scarce(newest: &impl AsFd) -> bool {
    // A new descriptor gets the lowest free number.
    let taken = u64::try_from(newest.as_fd().as_raw_fd()).unwrap_or(0);
    getrlimit(Resource::Nofile)
        .current
        .is_some_and(|limit| taken >= limit - RESERVED_MAX.min(limit / 2))
}

/// Whether `error` means that descriptors ran out, which implies nothing about the disk or its
/// data.
pub fn ran_out(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// The default limit of requests in flight.
const RESERVED_MAX: u64 = 8192;

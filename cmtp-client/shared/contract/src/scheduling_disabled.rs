//! Stub of the scheduling functions for systems other than Linux.

use std::io::{self, ErrorKind};
use std::time::Duration;

/// Always fails.
pub fn be_preemptible(_nice: i32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Fails, because idle scheduling is unsupported.
///
/// # Errors
/// Always.
pub fn make_idle(_process: u32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Always returns `None`.
pub const fn processor_time(_process: u32) -> Option<Duration> {
    None
}

//! Stands for Linux's scheduling on other systems.

use std::io::{self, ErrorKind};
use std::time::Duration;

/// Changes nothing.
///
/// # Errors
/// Always.
pub fn make_idle(_process: u32) -> io::Result<()> {
    Err(ErrorKind::Unsupported.into())
}

/// Is never known.
pub const fn processor_time(_process: u32) -> Option<Duration> {
    None
}

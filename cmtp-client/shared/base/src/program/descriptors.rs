//! The limit on open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the process's soft limit on file descriptors to its hard limit.
///
/// The soft limit is usually only 1,024, to protect programs that use `select`.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current == maximum {
        return;
    }
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    // macOS reports no hard limit, but may reject more than this.
    let raised = raise(maximum).or_else(|_too_high| raise(current.max(Some(OPEN_MAX))));
    if let Err(error) = raised {
        tracing::warn!(%error, ?current, "cannot raise the limit on open files");
    }
}

const OPEN_MAX: u64 = 10_240;

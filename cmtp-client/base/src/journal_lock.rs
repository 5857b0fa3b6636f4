//! Reading a journal's files beside a node that has messages expire.

use std::fs::File;
use std::path::Path;

/// Keeps retention from changing the journal in `folder` until what is given back is dropped; waits where it is at work.
///
/// `None` where the folder can't be locked, as on some network file systems: then no node has anything expire there either.
pub fn hold_records(folder: &Path) -> Option<File> {
    File::open(folder).ok().filter(|folder| folder.lock_shared().is_ok())
}

//! Facts about a journal's directory. A node may be running on it.

use std::io;
use std::path::Path;

use cmtp_codec::PublicKey;
use cmtp_journal::{WalFile, base, files};

use crate::journal::segment::Segment;

/// A summary of a journal's contents when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalReport {
    /// Total number of entries.
    pub entries: u64,
    /// Total number of commits.
    pub commits: u64,
    /// Whether the WAL ended in an incomplete commit, which was left out. Unless the disk has damaged it,
    /// nothing in it had been acknowledged.
    pub torn: bool,
    /// The number of commits in the WAL that had one flipped bit. Every reader corrects these bits, and a
    /// node's start also corrects the file.
    pub flipped_bits: u64,
}

/// Returns the time of the newest entry of the journal in `dir`, in microseconds since 1970, or 0
/// if there is none.
pub fn last_time(dir: &Path, node: &PublicKey) -> io::Result<u64> {
    let files = match files::list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        files => files?,
    };
    let base = base::read(dir)?.base;
    for (&first, _) in files.range(base.index..).rev() {
        let log = match WalFile::read(dir, node, first) {
            // The file was moved, possibly just now.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            log => log?.scanned.ok(),
        };
        let time = match log {
            Some(scanned) => scanned.commits.last().map_or(0, |(commit, _)| commit.time),
            None => {
                let segment = Segment::new(dir, first);
                segment.check_header(node)?;
                segment.last()?.1
            }
        };
        // A newly started WAL file has no entries.
        if time > 0 {
            return Ok(time);
        }
    }
    Ok(base.time())
}

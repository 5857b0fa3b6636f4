//! Writes commits to the files of a journal that is not open.

use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use cmtp_base::files::sync_parent;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, KeptSegment};
use cmtp_journal::files::{self, FileKind, WAL};
use cmtp_journal::{WalFile, base};

use crate::journal::segment::{self, Segment};

/// Turns the write-ahead logs that start before the entry `end` into segments, because no segment may follow the
/// last log.
pub fn finish_logs(dir: &Path, node: &PublicKey, end: u64) -> io::Result<()> {
    let start = base::read(dir)?.base.index;
    for (&first, &kind) in files::list(dir)?.range(start.min(end)..end) {
        if kind == FileKind::Wal {
            let scanned = WalFile::read(dir, node, first)?.scanned.map_err(io::Error::other)?;
            append(dir, node, scanned.commits.into_iter().map(|(commit, _)| commit).collect())?;
        }
        remove_log(dir, first)?;
    }
    Ok(())
}

/// Writes `commits`, if there are any, as a segment.
pub fn append(dir: &Path, node: &PublicKey, commits: Vec<Commit>) -> io::Result<()> {
    let Some(first) = commits.first().map(|commit| commit.first) else { return Ok(()) };
    segment::write(dir, node, first, commits.into_iter().map(Ok)).map(drop)
}

/// Replaces the segment or the write-ahead log that starts at entry `first` by a segment of `commits`.
pub fn replace(dir: &Path, node: &PublicKey, first: u64, commits: Vec<Commit>) -> io::Result<()> {
    finish_logs(dir, node, first)?;
    append(dir, node, commits)?;
    remove_log(dir, first)
}

/// Reads the keys of `entries` from the segment that starts at entry `first`, or from that of the `kept` commits.
pub fn stored_keys(
    dir: &Path,
    first: u64,
    kept: Option<&KeptSegment>,
    entries: Range<u64>,
) -> io::Result<Vec<u8>> {
    kept.map_or_else(|| Segment::new(dir, first), |it| Segment::of_kept(dir, it)).keys(entries)
}

fn remove_log(dir: &Path, first: u64) -> io::Result<()> {
    let path = files::path(dir, first, WAL);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_parent(&path)),
    }
}

//! Adds commits to the files of a journal that is not open.

use std::path::Path;
use std::{fs, io};

use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, scan_and_repair};

use crate::storage::journal::{segment, wal};

/// Turns every write-ahead log in `dir` into a segment, because no segment may follow the last log.
pub(crate) fn finish_logs(dir: &Path, node: &PublicKey) -> io::Result<()> {
    for file in fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()? {
        let path = file.path();
        let Some(first) = wal::first_of(&path, wal::WAL) else { continue };
        let mut bytes = fs::read(&path)?.into();
        let (scanned, _) = scan_and_repair(&mut bytes, node, first).map_err(io::Error::other)?;
        append(dir, node, scanned.commits.into_iter().map(|(commit, _)| commit).collect())?;
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Writes `commits`, if there are any, as a segment.
pub(crate) fn append(dir: &Path, node: &PublicKey, commits: Vec<Commit>) -> io::Result<()> {
    let Some(first) = commits.first().map(|commit| commit.first) else { return Ok(()) };
    segment::write(dir, node, first, commits.into_iter().map(Ok)).map(drop)
}

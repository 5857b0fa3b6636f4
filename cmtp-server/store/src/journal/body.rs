//! Positioned read of a single commit of an open WAL file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use cmtp_codec::journal::{PREFIX, body_length, framed, repair_commit};

use crate::journal::direct;

/// Reads the body of the commit at byte `at`.
pub(crate) fn read_body(file: &File, at: u64) -> io::Result<Bytes> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a journal commit is damaged");
    let mut prefix = [0; PREFIX];
    file.read_exact_at(&mut prefix, at)?;
    let length = body_length(&prefix).ok_or_else(damaged)?;
    let size = PREFIX as u64 + u64::from(length);
    // A length past the end of the file is corrupt. Don't allocate for it.
    if at + size > file.metadata()?.len() {
        return Err(damaged());
    }
    let mut bytes = vec![0; usize::try_from(size).unwrap_or(0)];
    file.read_exact_at(&mut bytes, at)?;
    let body = framed(&bytes, 0).ok_or_else(damaged)?;
    Ok(Bytes::from(bytes).slice(body))
}

/// Reads the body of an intact commit from a file that was opened for direct I/O.
pub(crate) fn read_uncached_body(file: &File, commit: &Range<u64>) -> Option<Bytes> {
    let bytes = direct::read(file, commit)?;
    Some(bytes.slice(framed(&bytes, 0)?))
}

/// [JRN-7] Reads the body of the commit at byte `at` of a WAL file, if that commit has one flipped bit.
///
/// The file stays as it is, because it may be reused at any time. Its segment gets the correct bit.
pub(crate) fn read_repaired_body(log: &File, at: u64) -> Option<Bytes> {
    // The bit may be in the commit's length.
    let mut tail = vec![0; usize::try_from(log.metadata().ok()?.len().checked_sub(at)?).ok()?];
    log.read_exact_at(&mut tail, at).ok()?;
    repair_commit(&mut tail)?;
    tracing::warn!("corrected a flipped bit in the journal; check the disk and the memory");
    Some(Bytes::copy_from_slice(&tail[framed(&tail, 0)?]))
}

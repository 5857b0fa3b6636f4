//! File operations that the journal and the Raft log share.

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use cmtp_base::platform;

/// Restricts a new file to its owner. The journal holds the keys to its own content.
pub fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options.mode(0o600)
}

/// Preallocates a range of bytes after the file's contents.
pub(crate) fn allocate(file: &File, bytes: Range<u64>) -> io::Result<()> {
    match platform::allocate(file, bytes.clone()) {
        // Fall back to writing zeros if the file system cannot preallocate.
        Err(error) if error.kind() == io::ErrorKind::Unsupported => write_zeros(file, bytes),
        allocated => allocated,
    }
}

pub(super) fn write_zeros(file: &File, bytes: Range<u64>) -> io::Result<()> {
    write_zeros_in_steps(file, bytes, ZEROS as u64)
}

/// Like [`write_zeros`], with one sync for about every `step` bytes.
pub(super) fn write_zeros_in_steps(file: &File, bytes: Range<u64>, step: u64) -> io::Result<()> {
    let mut synced = bytes.start;
    let zeros = vec![0; ZEROS];
    let mut at = bytes.start;
    while at < bytes.end {
        let mut rest = zeros.as_slice();
        rest = &rest[..usize::try_from(bytes.end - at).unwrap_or(ZEROS).min(ZEROS)];
        file.write_all_at(rest, at)?;
        at += rest.len() as u64;
        if at - synced >= step || at == bytes.end {
            file.sync_data()?;
            synced = at;
        }
    }
    Ok(())
}

/// Passes `parts` to `write` until it has taken all of their bytes. It returns the number that it has taken.
pub(super) fn write_all_vectored(
    mut parts: &mut [IoSlice<'_>],
    mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
) -> io::Result<()> {
    IoSlice::advance_slices(&mut parts, 0);
    while !parts.is_empty() {
        match write(parts) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut parts, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns whether an error means that the disk or the disk quota is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

const ZEROS: usize = 1 << 20;

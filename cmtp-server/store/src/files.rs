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
        Err(error) if error.kind() == io::ErrorKind::Unsupported => {
            write_zeros(file, bytes, STEP_MIN)
        }
        allocated => allocated,
    }
}

/// Durably overwrites a range of `file` with zeros, with one sync for about every `step` bytes.
pub(super) fn write_zeros(file: &File, bytes: Range<u64>, step: u64) -> io::Result<()> {
    write_zeros_with(bytes, step, |zeros, at| file.write_all_at(zeros, at), || file.sync_data())
}

/// Like [`write_zeros`], for any kind of file.
pub(super) fn write_zeros_with(
    bytes: Range<u64>,
    step: u64,
    mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
    sync: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    let step = step.max(1).next_multiple_of(STEP_MIN);
    let mut at = bytes.start;
    while at < bytes.end {
        let end = bytes.end.min(at.saturating_add(step));
        fill_with_zeros(at..end, &mut write)?;
        sync()?;
        at = end;
    }
    Ok(())
}

/// Passes the zeros for a range to `write`, each part with its offset.
pub(super) fn fill_with_zeros(
    bytes: Range<u64>,
    mut write: impl FnMut(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    for at in bytes.clone().step_by(ZEROS.len()) {
        let length = usize::try_from(bytes.end - at).unwrap_or(usize::MAX).min(ZEROS.len());
        write(&ZEROS[..length], at)?;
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

/// The fewest zeros between two syncs. Small, because the syncs of commits wait for all of the disk's queued work.
pub(super) const STEP_MIN: u64 = 1 << 20;
/// Small, because Linux may cache each write as one unit, all of which a later commit makes dirty.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn zeros_cover_their_range_in_small_writes() {
        let mut writes = Vec::new();
        let write = |zeros: &[u8], at: u64| {
            writes.push((at, zeros.len()));
            Ok(())
        };
        write_zeros_with(10..40_000, STEP_MIN, write, || Ok(())).unwrap();
        assert_eq!(writes, [(10, 16_384), (16_394, 16_384), (32_778, 7_222)]);
    }
}

//! The operations with which the journal writes a file.

use std::fs::File;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use cmtp_base::platform;

use crate::files::write_all_vectored;

/// The storage under a WAL: a file, or a simulated disk in tests.
pub(crate) trait LogFile: Send + Sized {
    /// Writes all of `bytes` at `offset`.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes all of `parts`, one after the other, at `offset`.
    fn write_vectored(&self, parts: &mut [IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.write(&Vec::from_iter(parts.iter().flat_map(|part| part.iter().copied())), offset)
    }
    /// Returns once everything written is durable.
    fn sync(&self) -> io::Result<()>;
    /// Starts writing these bytes to the disk, without waiting.
    fn begin_write_back(&self, _bytes: Range<u64>) {}
    /// Opens the file again for direct I/O, if that is possible. [`Self::sync`] also covers the writes of that handle.
    fn open_direct(&self) -> Option<Self>;
}

impl LogFile for File {
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn write_vectored(&self, parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<()> {
        if let [whole] = parts {
            return self.write_all_at(whole, offset);
        }
        write_all_vectored(parts, |parts| {
            let written = rustix::io::pwritev(self, parts, offset)?;
            offset += written as u64;
            Ok(written)
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn begin_write_back(&self, bytes: Range<u64>) {
        platform::uncache(self, bytes);
    }

    fn open_direct(&self) -> Option<Self> {
        platform::open_direct(self).ok()
    }
}

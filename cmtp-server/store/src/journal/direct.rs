//! Direct I/O, which bypasses the page cache.
//!
//! Filling new pages of the cache costs several times the processor time of writing the same bytes to the disk.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use bytes::Bytes;

use crate::journal::log_file::LogFile;

/// A buffered writer that writes whole blocks directly. It never syncs.
///
/// The partial blocks at either end go through the page cache. So a direct write never covers a byte
/// of an earlier commit, and no block is written both ways.
pub(crate) struct DirectWriter<F> {
    /// `None` if the file system has no direct I/O.
    direct: Option<F>,
    /// The pending bytes, after padding that aligns each of them in memory as in the file.
    buffer: Vec<u8>,
    /// The file offset of the first pending byte.
    offset: u64,
    /// The bytes before this offset go through the page cache.
    pub(crate) cached_until: u64,
}

impl<F: LogFile> DirectWriter<F> {
    /// Starts at the beginning of `file`, which all later calls must pass too.
    pub(crate) fn new(file: &F) -> Self {
        // It never grows, so its address stays the same.
        let buffer = Vec::with_capacity(BLOCK + CHUNK);
        let mut writer = Self { direct: file.open_direct(), buffer, offset: 0, cached_until: 0 };
        writer.seek(0);
        writer
    }

    /// Discards the pending bytes, and continues at `offset`.
    pub(crate) fn seek(&mut self, offset: u64) {
        self.offset = offset;
        self.buffer.resize(first_block(&self.buffer) + within_block(offset), 0);
    }

    /// Returns the offset up to which the bytes were passed to the file.
    pub(crate) const fn written(&self) -> u64 {
        self.offset
    }

    /// Appends `bytes`. The last ones stay pending.
    pub(crate) fn write(&mut self, file: &F, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let room = first_block(&self.buffer) + CHUNK - self.buffer.len();
            let (now, later) = bytes.split_at(bytes.len().min(room));
            self.buffer.extend_from_slice(now);
            if now.len() == room {
                self.flush(file)?;
            }
            bytes = later;
        }
        Ok(())
    }

    /// Writes the pending bytes.
    pub(crate) fn flush(&mut self, file: &F) -> io::Result<()> {
        let used = within_block(self.offset);
        let pending = &self.buffer[first_block(&self.buffer) + used..];
        let end = self.offset + pending.len() as u64;
        let (head, rest) = pending.split_at(pending.len().min((BLOCK - used) % BLOCK));
        let (blocks, tail) = rest.split_at(rest.len() - rest.len() % BLOCK);
        // The blocks come first, because a direct write waits for the dirty pages around it.
        self.write_blocks(file, blocks, self.offset + head.len() as u64)?;
        file.write(head, self.offset)?;
        file.write(tail, end - tail.len() as u64)?;
        self.seek(end);
        Ok(())
    }

    fn write_blocks(&self, file: &F, blocks: &[u8], offset: u64) -> io::Result<()> {
        if let Some(direct) = &self.direct
            && offset >= self.cached_until
        {
            match direct.write(blocks, offset) {
                // The file system needs a larger alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
                written => return written,
            }
        }
        file.write(blocks, offset)
    }
}

/// Reads a range of a file that was opened for direct I/O. Returns `None` unless one read yields all of it.
pub(crate) fn read(direct: &File, bytes: &Range<u64>) -> Option<Bytes> {
    let skipped = within_block(bytes.start);
    let needed = skipped + usize::try_from(bytes.end - bytes.start).ok()?;
    let length = needed.next_multiple_of(BLOCK);
    let mut buffer = vec![0; BLOCK + length];
    let start = first_block(&buffer);
    let blocks = &mut buffer[start..start + length];
    let count = direct.read_at(blocks, bytes.start - skipped as u64).ok()?;
    (count >= needed).then(|| Bytes::from(buffer).slice(start + skipped..start + needed))
}

/// Returns the first position in `buffer` whose address is aligned.
fn first_block(buffer: &[u8]) -> usize {
    buffer.as_ptr().addr().wrapping_neg() % BLOCK
}

const fn within_block(offset: u64) -> usize {
    (offset % BLOCK as u64) as usize
}

/// The alignment of offsets, lengths and addresses: the largest common sector size.
pub(crate) const BLOCK: usize = 4096;
/// The most bytes in one write. Larger ones save little time, and make the syncs of commits wait.
const CHUNK: usize = 1 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn any_range_is_written_and_read_without_touching_its_neighbors() {
        let pattern = Vec::from_iter(1..=251_u8).repeat(2 * CHUNK / 250);
        for start in [0, 8, BLOCK - 8, BLOCK] {
            for length in [1, 8, BLOCK, BLOCK + 8, CHUNK - 8, CHUNK, 2 * CHUNK + 8] {
                let file = tempfile::tempfile().unwrap();
                let mut expected = vec![255; start + length + 100];
                file.write_all_at(&expected, 0).unwrap();
                let bytes = &pattern[..length];
                expected[start..start + length].copy_from_slice(bytes);

                let mut writer = DirectWriter::new(&file);
                writer.seek(start as u64);
                bytes.chunks(70_001).try_for_each(|it| writer.write(&file, it)).unwrap();
                writer.flush(&file).unwrap();

                let mut found = vec![0; expected.len() + 1];
                assert_eq!(file.read_at(&mut found, 0).unwrap(), expected.len());
                assert!(found.starts_with(&expected), "{length} bytes at {start}");
                let range = start as u64..writer.written();
                let reader = file.open_direct().unwrap_or(file);
                assert!(read(&reader, &range).unwrap() == bytes, "{length} bytes at {start}");
                assert_eq!(read(&reader, &(range.start..range.end + 101)), None);
            }
        }
    }
}

//! The format of a Raft log file: a header, then one frame per entry, then zeros.

use bytes::{Buf, BufMut, Bytes};

use crate::cluster::entry::{LogPosition, LogRecord};

/// A decoded frame.
pub(super) struct Frame {
    pub(super) record: LogRecord,
    /// Number of bytes of the file that were durable when the frame was written.
    pub(super) durable: u64,
}

/// Returns the header of a file whose first entry has index `first`.
pub(super) fn header(first: u64) -> Vec<u8> {
    let mut header = FILE_MAGIC.to_vec();
    header.put_u64(first);
    header.put_u32(crc32fast::hash(&header));
    header
}

/// Returns the first index of a file, if its header is valid.
pub(super) fn first_index(file: &[u8]) -> Option<u64> {
    let first = file.get(FILE_MAGIC.len()..)?.try_get_u64().ok()?;
    file.starts_with(&header(first)).then_some(first)
}

/// Returns the size of an entry's frame in bytes.
pub(super) fn size(record: &LogRecord) -> u64 {
    (HEAD + record.data.len()).next_multiple_of(ALIGN) as u64
}

/// Appends an entry's frame to `out`, whose length must be a multiple of [`ALIGN`].
pub(super) fn encode(record: &LogRecord, durable: u64, out: &mut Vec<u8>) {
    let start = out.len();
    out.put_slice(FRAME_MAGIC);
    out.put_u32(0);
    out.put_u64(durable);
    record.put(out);
    let checksum = crc32fast::hash(&out[start + CHECKED_FROM..]);
    out[start + FRAME_MAGIC.len()..start + CHECKED_FROM].copy_from_slice(&checksum.to_be_bytes());
    out.resize(out.len().next_multiple_of(ALIGN), 0);
}

/// Decodes the frame at offset `at`, if it is complete and its checksum matches.
pub(super) fn decode(file: &Bytes, at: usize) -> Option<Frame> {
    let mut head = file.get(at..)?.strip_prefix(FRAME_MAGIC)?;
    let (checksum, durable) = (head.try_get_u32().ok()?, head.try_get_u64().ok()?);
    let position = LogPosition::take(&mut head)?;
    let end = (at + HEAD).checked_add(usize::try_from(head.try_get_u64().ok()?).ok()?)?;
    let is_valid = crc32fast::hash(file.get(at + CHECKED_FROM..end)?) == checksum;
    is_valid.then(|| Frame {
        record: LogRecord { position, data: file.slice(at + HEAD..end) },
        durable,
    })
}

const FILE_MAGIC: &[u8] = b"cmtp-raft-v1";
const FRAME_MAGIC: &[u8] = b"RAFT";
/// Size of a file's header: magic, first index and checksum.
pub(super) const HEADER: u64 = 24;
/// Offset in a frame of the bytes that its checksum covers.
const CHECKED_FROM: usize = 8;
/// Size of a frame before its data: magic, checksum, durable offset, position and length.
const HEAD: usize = CHECKED_FROM + 8 + LogPosition::LENGTH + 8;
/// Frames start at multiples of this.
pub(super) const ALIGN: usize = 8;

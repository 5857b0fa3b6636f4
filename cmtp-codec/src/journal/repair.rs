//! [JRN-7] The repair of a flipped bit at the end of a write-ahead log (WAL).
//!
//! After a crash, no later commit confirms the last one. Damage to it would pass for a torn write, and
//! recovery would discard calls whose responses have been sent.

use bytes::Bytes;

use crate::bit_flip::{flip, locate};
use crate::journal::{
    Commit, Damage, PREFIX, Record, Scanned, body_length, framed, is_unwritten, scan,
};
use crate::key::PublicKey;

/// Like [`scan`], but first applies [`repair_tail`] to a torn `file`. Also returns the offset of a changed byte.
///
/// # Errors
/// Those of [`scan`].
pub fn scan_and_repair(
    file: &mut Bytes,
    node: &PublicKey,
    first: u64,
) -> Result<(Scanned, Option<usize>), Damage> {
    let scanned = scan(file, node, first)?;
    if scanned.torn
        && let Some(offset) = repair_tail(file, scanned.end)
    {
        return Ok((scan(file, node, first)?, Some(offset)));
    }
    Ok((scanned, None))
}

/// Repairs the incomplete commit at the offset `at`, if only one of its bits is wrong. Returns the offset of the
/// changed byte.
pub fn repair_tail(file: &mut Bytes, at: u64) -> Option<usize> {
    let at = usize::try_from(at).ok()?;
    if is_unwritten(file.get(at..)?) {
        return None;
    }
    let mut copy = file.to_vec();
    let byte = flip_back(&mut copy[at..])?;
    *file = copy.into();
    Some(at + byte)
}

/// Flips the one bit that makes the first commit of `tail` intact, and returns the offset of its byte.
fn flip_back(tail: &mut [u8]) -> Option<usize> {
    let in_body = suspect_in_body(tail);
    for bit in (0..PREFIX.min(tail.len()) * 8).chain(in_body) {
        flip(tail, bit);
        if is_intact(tail) {
            return Some(bit / 8);
        }
        flip(tail, bit);
    }
    None
}

/// Returns the bit of the body that the checksum points to.
fn suspect_in_body(tail: &[u8]) -> Option<usize> {
    let end = PREFIX.checked_add(usize::try_from(body_length(tail)?).ok()?)?;
    let (crc, covered) = tail.get(CRC_OFFSET..end)?.split_first_chunk()?;
    // The search is slow, and a ciphertext has no such run of zeros.
    if covered.as_chunks::<SECTOR>().0.iter().any(|it| is_unwritten(it)) {
        return None;
    }
    let bit = locate(crc32fast::hash(covered) ^ u32::from_be_bytes(*crc), covered.len())?;
    Some((CRC_OFFSET + crc.len()) * 8 + bit)
}

/// The checksum alone is too weak here, because the flip was chosen to satisfy it.
fn is_intact(tail: &[u8]) -> bool {
    let commit = framed(tail, 0).and_then(|it| Commit::decode(Bytes::copy_from_slice(&tail[it])));
    commit.is_some_and(|it| it.pieces.iter().all(Record::is_readable))
}

/// The checksum follows the magic number, and covers the rest of the commit.
const CRC_OFFSET: usize = 8;
/// The smallest unit that a disk writes.
const SECTOR: usize = 512;

//! [JRN-7] The repair of flipped bits in a write-ahead log (WAL).
//!
//! Damage to the last commit would pass for a torn write, and recovery would discard calls whose responses have
//! been sent. Damage to an earlier commit would keep the node from starting.

use bytes::Bytes;

use crate::bit_flip::{flip, locate};
use crate::journal::{
    ALIGN, Broken, Commit, Damage, PREFIX, Record, Scanned, body_length, framed, is_unwritten, scan,
};
use crate::key::PublicKey;

/// Like [`scan`], but first applies [`repair_from`] to a torn or damaged `file`. Also returns the offsets of the
/// changed bytes.
///
/// # Errors
/// Those of [`scan`].
pub fn scan_and_repair(
    file: &mut Bytes,
    node: &PublicKey,
    first: u64,
) -> Result<(Scanned, Vec<usize>), Damage> {
    let scanned = scan(file, node, first);
    let changed = match &scanned {
        Ok(Scanned { torn: true, end: at, .. })
        | Err(Damage { offset: at, what: Broken::Commit }) => repair_from(file, *at),
        _ => Vec::new(),
    };
    let scanned = if changed.is_empty() { scanned } else { scan(file, node, first) };
    Ok((scanned?, changed))
}

/// Applies [`repair_commit`] to each incomplete commit from the offset `at` on. Returns the offsets of the changed
/// bytes.
pub fn repair_from(file: &mut Bytes, at: u64) -> Vec<usize> {
    let mut at = usize::try_from(at).unwrap_or(usize::MAX);
    let mut changed = Vec::new();
    if file.get(at..).is_none_or(is_unwritten) {
        return changed;
    }
    let mut copy = file.to_vec();
    while let Some(tail) = copy.get_mut(at..) {
        if framed(tail, 0).is_none() {
            changed.extend(repair_commit(tail).map(|byte| at + byte));
        }
        // Go on past a commit that stays incomplete, because a later one may show that it was durable.
        let length = body_length(tail).map_or(0, |it| it as usize);
        if length == 0 || length > tail.len() {
            break;
        }
        at += (PREFIX + length).next_multiple_of(ALIGN);
    }
    *file = copy.into();
    changed
}

/// Flips the one bit that makes the first commit of `tail` intact, and returns the offset of its byte.
pub fn repair_commit(tail: &mut [u8]) -> Option<usize> {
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

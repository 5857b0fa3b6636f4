//! The search for a single flipped bit, given a CRC-32 that does not match.

use std::iter;

/// Returns the bit of `length` bytes whose flip changes their CRC-32 by the XOR `difference`, if there is one.
/// Bit 0 is the lowest of the first byte.
///
/// Any other change gives a result with a probability of `length` in 2^29.
pub fn locate(difference: u32, length: usize) -> Option<usize> {
    // A CRC is linear, so the difference depends only on the number of bits that follow the flip.
    let shifted = |it: &u32| Some((it >> 1) ^ ((it & 1) * POLYNOMIAL));
    let differences = iter::successors(Some(POLYNOMIAL), shifted);
    let mut bits = (0..length.checked_mul(8)?).rev().zip(differences);
    bits.find(|(_, it)| *it == difference).map(|(bit, _)| bit)
}

/// Flips a bit, which is numbered as in [`locate`].
///
/// # Panics
/// If `bytes` has no such bit.
pub const fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// The polynomial of CRC-32 as in gzip, with the lowest bit first.
const POLYNOMIAL: u32 = 0xedb8_8320;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_single_flip_is_located_and_no_double_flip() {
        let mut bytes = Vec::from_iter(0..40_u8);
        let crc = crc32fast::hash(&bytes);
        let located = |bytes: &[u8]| locate(crc32fast::hash(bytes) ^ crc, bytes.len());
        assert_eq!(located(&bytes), None);
        for bit in 0..bytes.len() * 8 {
            flip(&mut bytes, bit);
            assert_eq!(located(&bytes), Some(bit));
            for other in 0..bit {
                flip(&mut bytes, other);
                assert_eq!(located(&bytes), None, "{bit} and {other}");
                flip(&mut bytes, other);
            }
            flip(&mut bytes, bit);
        }
    }
}

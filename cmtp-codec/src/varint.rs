//! Variable-length integers (`cmtp-spec/spec/01-conventions.md`, RFC 9000 section 16).

use bytes::BufMut;

/// The largest value that a varint can encode.
pub const MAX: u64 = (1 << 62) - 1;

/// The result of [`read`].
///
/// Exhaustive, because there are only these three outcomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// A value and its encoded length in bytes.
    Value(u64, usize),
    /// More bytes are needed.
    Incomplete,
    /// The value is not in its shortest form.
    NotMinimal,
}

/// Decodes a varint at the start of `input`, ignoring any bytes after it.
///
/// ```
/// use cmtp_codec::varint::{Read, read};
///
/// assert_eq!(read(&[0x7b, 0xbd, 0xff]), Read::Value(15_293, 2));
/// assert_eq!(read(&[0x7b]), Read::Incomplete);
/// assert_eq!(read(&[0x40, 0x00]), Read::NotMinimal);
/// ```
#[inline]
pub fn read(input: &[u8]) -> Read {
    let Some(&first) = input.first() else { return Read::Incomplete };
    let length = 1 << (first >> 6);
    if length == 1 {
        return Read::Value(u64::from(first), 1);
    }
    let Some(bytes) = input.get(1..length) else { return Read::Incomplete };
    let value =
        bytes.iter().fold(u64::from(first & 0x3f), |value, &byte| value << 8 | u64::from(byte));
    // [CNV-1] A varint MUST use the shortest possible form.
    if length_of(value) == length { Read::Value(value, length) } else { Read::NotMinimal }
}

/// Writes `value` in its shortest form.
///
/// `value` must not exceed [`MAX`], which debug builds assert. Every caller bounds it by its type
/// or by an earlier check.
#[inline(always)]
pub(crate) fn write(value: u64, out: &mut impl BufMut) {
    debug_assert!(value <= MAX);
    // Each arm has a constant length, so it compiles to one store without a call.
    match length_of(value) {
        1 => out.put_slice(&[value as u8]),
        2 => out.put_slice(&(value as u16 | 1 << 14).to_be_bytes()),
        4 => out.put_slice(&(value as u32 | 2 << 30).to_be_bytes()),
        _ => out.put_slice(&(value | 3 << 62).to_be_bytes()),
    }
}

/// Returns the encoded length of `value` in bytes.
#[inline]
pub(crate) const fn length_of(value: u64) -> usize {
    match value {
        0..=0x3f => 1,
        0x40..=0x3fff => 2,
        0x4000..=0x3fff_ffff => 4,
        _ => 8,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rfc_9000_examples_round_trip() {
        let table: [(&[u8], u64); 4] = [
            (&[0xc2, 0x19, 0x7c, 0x5e, 0xff, 0x14, 0xe8, 0x8c], 151_288_809_941_952_652),
            (&[0x9d, 0x7f, 0x3e, 0x7d], 494_878_333),
            (&[0x7b, 0xbd], 15_293),
            (&[0x25], 37),
        ];
        for (bytes, value) in table {
            assert_eq!(read(bytes), Read::Value(value, bytes.len()));
            let mut out = Vec::new();
            write(value, &mut out);
            assert_eq!(out, bytes);
            assert_eq!(read(&bytes[..bytes.len() - 1]), Read::Incomplete);
        }
        // [CNV-1]
        assert_eq!(read(&[0x40, 0x25]), Read::NotMinimal);
    }

    proptest::proptest! {
        #[test]
        fn every_value_round_trips(value in 0..=MAX) {
            let mut out = Vec::new();
            write(value, &mut out);
            proptest::prop_assert_eq!(read(&out), Read::Value(value, out.len()));
        }
    }
}

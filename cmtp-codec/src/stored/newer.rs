//! Stored messages from a newer version, which has frames or SEAL items that this one lacks.

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_spec::{FrameType, SealItemType};

use crate::stored::StoredHeader;
use crate::{framing, varint};

/// [STO-11] Returns a stored message without its unknown frames and SEAL items, or `None` if it has
/// none or is not a sequence of frames.
///
/// If the result verifies, the file is from a newer version rather than damaged.
pub fn without_unknown_parts(file: &[u8]) -> Option<Bytes> {
    StoredHeader::read(file).ok()?;
    let frames = file.get(StoredHeader::LENGTH..)?;
    let is_unknown = |(frame, payload): (u64, &[u8])| {
        let items = split_seal(frame, payload).map_or(&[][..], |(_, items)| items);
        !is_known_frame(frame) || Parts(items).flatten().any(|it| !is_known_item(&it))
    };
    if !Parts(frames).flatten().any(is_unknown) {
        return None;
    }
    let mut out = BytesMut::from(&file[..file.len() - frames.len()]);
    for part in Parts(frames) {
        let (frame, payload) = part?;
        if !is_known_frame(frame) {
            continue;
        }
        let (head, items) = split_seal(frame, payload).unwrap_or((payload, &[]));
        let mut kept = BytesMut::from(head);
        for item in Parts(items) {
            let Some((number, value)) = Some(item?).filter(is_known_item) else { continue };
            varint::write(number, &mut kept);
            varint::write(value.len() as u64, &mut kept);
            kept.put_slice(value);
        }
        framing::write(FrameType(frame), &mut out, |out| out.put_slice(&kept));
    }
    Some(out.freeze())
}

/// Splits a SEAL or INTERIM into its key and hash, and its items.
fn split_seal(frame: u64, payload: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_seal = matches!(FrameType(frame), FrameType::SEAL | FrameType::INTERIM);
    payload.split_at_checked(32 + 32).filter(|_| is_seal)
}

/// [WHD-8] MASKED is unknown outside a journal.
fn is_known_frame(frame: u64) -> bool {
    FrameType(frame).name().is_some() && FrameType(frame) != FrameType::MASKED
}

fn is_known_item((number, _): &(u64, &[u8])) -> bool {
    SealItemType(*number).name().is_some()
}

/// A sequence of frames or items, each a type, a length and a payload. A malformed one is `None`,
/// and is the last.
struct Parts<'a>(&'a [u8]);

impl<'a> Iterator for Parts<'a> {
    type Item = Option<(u64, &'a [u8])>;

    fn next(&mut self) -> Option<Self::Item> {
        let input = Some(std::mem::take(&mut self.0)).filter(|input| !input.is_empty())?;
        let read = |input: &'a [u8]| match varint::read(input) {
            varint::Read::Value(value, length) => Some((value, &input[length..])),
            varint::Read::Incomplete | varint::Read::NotMinimal => None,
        };
        Some(read(input).and_then(|(number, rest)| {
            let (length, rest) = read(rest)?;
            let (payload, rest) = rest.split_at_checked(usize::try_from(length).ok()?)?;
            self.0 = rest;
            Some((number, payload))
        }))
    }
}

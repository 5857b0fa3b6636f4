//! Frame headers: a type and a payload length (`cmtp-spec/spec/02-frames.md`).

use bytes::BytesMut;

use cmtp_spec::{FrameType, limits};

use crate::error::DecodeErrorKind as Kind;
use crate::varint;

/// Writes a frame whose payload length is not known in advance.
pub(crate) fn write(frame: FrameType, out: &mut BytesMut, payload: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    payload(out);
    let length = (out.len() - start) as u64;
    // The header precedes the payload, so append it and rotate it to the front.
    let header = varint::length_of(frame.0) + varint::length_of(length);
    varint::write(frame.0, out);
    varint::write(length, out);
    out[start..].rotate_right(header);
}

/// Writes a frame whose payload is exactly `length` bytes.
pub(crate) fn write_measured(
    frame: FrameType,
    length: usize,
    out: &mut BytesMut,
    payload: impl FnOnce(&mut BytesMut),
) {
    let header = varint::length_of(frame.0) + varint::length_of(length as u64);
    out.reserve(header + length);
    write_header(frame, length, out);
    let start = out.len();
    payload(out);
    debug_assert_eq!(out.len() - start, length, "payload length differs from the header");
}

/// Writes the header of a frame whose payload is `length` bytes.
#[inline]
pub(crate) fn write_header(frame: FrameType, length: usize, out: &mut BytesMut) {
    varint::write(frame.0, out);
    varint::write(length as u64, out);
}

/// A decoded frame header.
pub(crate) struct Header {
    pub(crate) frame: FrameType,
    /// Size of the header in bytes.
    pub(crate) length: usize,
    /// Size of the payload in bytes.
    pub(crate) payload: usize,
}

impl Header {
    pub(crate) fn read(input: &[u8]) -> Result<Option<Self>, Kind> {
        let (frame, first) = match varint::read(input) {
            varint::Read::Value(value, length) => (FrameType(value), length),
            varint::Read::Incomplete => return Ok(None),
            varint::Read::NotMinimal => return Err(Kind::NotMinimal),
        };
        // [FRM-3] An unknown frame of even type is an error as soon as its type is read.
        let limit = match payload_limit(frame) {
            Some(limit) => limit,
            None if frame.0 % 2 == 0 => return Err(Kind::UnknownFrame),
            // [FRM-4] A receiver MUST bound unknown frames.
            None => limits::UNKNOWN_FRAME_MAX,
        };
        match varint::read(&input[first..]) {
            // [CNV-4] [LIM-1] [LIM-2] A length above its limit is an error as soon as it is read.
            varint::Read::Value(value, _) if value > limit => Err(Kind::LimitExceeded),
            varint::Read::Value(value, length) => Ok(Some(Self {
                frame,
                length: first + length,
                payload: usize::try_from(value).map_err(|_too_large| Kind::LimitExceeded)?,
            })),
            varint::Read::Incomplete => Ok(None),
            varint::Read::NotMinimal => Err(Kind::NotMinimal),
        }
    }
}

const fn payload_limit(frame: FrameType) -> Option<u64> {
    Some(match frame {
        FrameType::LAYER => limits::LAYER_FRAME_MAX,
        FrameType::BODY => limits::BODY_FRAME_MAX,
        FrameType::END => limits::END_FRAME_MAX,
        FrameType::SEAL | FrameType::INTERIM => limits::SEAL_FRAME_MAX,
        FrameType::CORE => limits::CORE_FRAME_MAX,
        FrameType::AUTH => limits::AUTH_FRAME_MAX,
        FrameType::SETTINGS => limits::SETTINGS_FRAME_MAX,
        FrameType::GOAWAY => limits::GOAWAY_FRAME_MAX,
        FrameType::KEYS => limits::KEYS_FRAME_MAX,
        FrameType::CHECKPOINT => limits::CHECKPOINT_FRAME_MAX,
        FrameType::SECRETS => limits::SECRETS_FRAME_MAX,
        FrameType::STOP => limits::STOP_FRAME_MAX,
        FrameType::FIRST => limits::FIRST_FRAME_MAX,
        FrameType::INPUT => limits::INPUT_FRAME_MAX,
        FrameType::CREDIT => limits::CREDIT_FRAME_MAX,
        _ => return None,
    })
}

//! Frames (`cmtp-spec/spec/02-frames.md`).

use bytes::{Buf, BufMut, Bytes, BytesMut};

use cmtp_spec::{FrameType, SettingId, limits};

use crate::body::{BODY_CHUNK, End};
use crate::core::RedactedLayer;
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::framing::{Header, write, write_measured};
use crate::hash::Digest;
use crate::http::Secrets;
use crate::input::Piece;
use crate::key::Signature;
use crate::keylist::KeyList;
use crate::layer::Layer;
use crate::log::Growth;
use crate::seal::Seal;
use crate::varint;

/// A decoded frame.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Frame {
    /// A layer without its body.
    Layer(Box<Layer>),
    /// A non-empty chunk of the open layer's body.
    Body(Bytes),
    /// The end of a layer that has a body.
    End(End),
    /// The final seal.
    Seal(Box<Seal>),
    /// An interim seal.
    Interim(Box<Seal>),
    /// A layer that is withheld entirely.
    Core(Box<RedactedLayer>),
    /// A token, or the digest of one.
    Auth(Auth),
    /// Settings in ascending order, including unknown ones.
    Settings(Vec<(SettingId, u64)>),
    /// The first request stream that is not processed.
    Goaway(u64),
    /// The node's key list, not yet verified.
    Keys(KeyList),
    /// The newest checkpoint of the node's log, not yet verified.
    Checkpoint(Box<Growth>),
    /// HTTP headers with credentials. There is at least one.
    Secrets(Secrets),
    /// The request stream whose streamed response should end.
    Stop(u64),
    /// The statement that no earlier attempt of this write can have taken effect.
    First,
    /// A piece of a duplex call's input.
    Input(Box<Piece>),
    /// The permission to send one piece of up to this many bytes.
    Credit(u64),
}

/// The payload of an AUTH frame: a token and proof of possession of its key
/// (`cmtp-spec/spec/09-quic.md`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Auth {
    /// SHA-256 of a token that was already sent on this connection.
    Known(Digest),
    /// A full token with its proof.
    Shown {
        /// A signature by the token's key, with use `auth`.
        proof: Signature,
        /// The token, which is never empty.
        token: Bytes,
    },
}

impl Auth {
    fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let auth = match cursor.varint()? {
            0 => Self::Known(Digest(cursor.array()?)),
            1 => Self::Shown { proof: Signature(cursor.array()?), token: cursor.rest() },
            // [FRM-18] AUTH's form MUST be 0 or 1, and a token MUST NOT be empty.
            _ => return Err(Kind::UnknownForm.at(base)),
        };
        if matches!(&auth, Self::Shown { token, .. } if token.is_empty()) {
            return Err(cursor.error(Kind::EmptyToken));
        }
        cursor.finish()?;
        Ok(auth)
    }
}

impl Frame {
    /// Decodes a payload. Returns `None` for an unknown frame of odd type.
    fn parse(frame: FrameType, bytes: Bytes, base: u64) -> Result<Option<Self>, DecodeError> {
        let payload = &bytes;
        Ok(Some(match frame {
            FrameType::LAYER => Self::Layer(Box::new(Layer::decode(payload, base)?)),
            // [FRM-8] A BODY frame MUST NOT be empty.
            FrameType::BODY if payload.is_empty() => return Err(Kind::EmptyBodyFrame.at(base)),
            FrameType::BODY => Self::Body(bytes),
            FrameType::END => Self::End(End::decode(payload, base)?),
            FrameType::SEAL => Self::Seal(Box::new(Seal::decode(payload, base)?)),
            FrameType::INTERIM => Self::Interim(Box::new(Seal::decode_interim(payload, base)?)),
            FrameType::CORE => Self::Core(Box::new(RedactedLayer::decode(payload, base)?)),
            FrameType::AUTH => Self::Auth(Auth::decode(payload, base)?),
            FrameType::SETTINGS => Self::Settings(decode_settings(payload, base)?),
            FrameType::GOAWAY => Self::Goaway(decode_number(payload, base)?),
            FrameType::STOP => Self::Stop(decode_number(payload, base)?),
            FrameType::FIRST => Self::First,
            FrameType::INPUT => Self::Input(Box::new(Piece::decode(payload, base)?)),
            FrameType::CREDIT => match decode_number(payload, base)? {
                0 => return Err(Kind::EmptyCredit.at(base)),
                size if size > limits::PIECE_MAX => return Err(Kind::LimitExceeded.at(base)),
                size => Self::Credit(size),
            },
            FrameType::SECRETS => Self::Secrets(Secrets::decode(payload, base)?),
            FrameType::KEYS => Self::Keys(KeyList::decode(payload, base)?),
            FrameType::CHECKPOINT => {
                // [FRM-20] CHECKPOINT MUST be a proof and a checkpoint in canonical text form.
                let growth = std::str::from_utf8(payload).ok().map(Growth::parse);
                let growth = growth.and_then(Result::ok).ok_or(Kind::Checkpoint.at(base))?;
                Self::Checkpoint(Box::new(growth))
            }
            _ => return Ok(None),
        }))
    }

    /// Encodes the frame. A LAYER frame excludes the body, so use [`Layer::encode`] to write both.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Layer(layer) => layer.encode_head(out),
            Self::Body(data) => {
                write_measured(FrameType::BODY, data.len(), out, |out| out.put_slice(data))
            }
            Self::End(end) => End::write(&end.body, end.signature.as_ref(), out),
            Self::Seal(seal) => write(FrameType::SEAL, out, |out| seal.encode(out)),
            Self::Interim(seal) => write(FrameType::INTERIM, out, |out| seal.encode(out)),
            Self::Core(core) => write(FrameType::CORE, out, |out| core.encode(out)),
            Self::Auth(Auth::Known(digest)) => write(FrameType::AUTH, out, |out| {
                varint::write(0, out);
                out.put_slice(&digest.0);
            }),
            Self::Auth(Auth::Shown { proof, token }) => write(FrameType::AUTH, out, |out| {
                varint::write(1, out);
                out.put_slice(&proof.0);
                out.put_slice(token);
            }),
            Self::Settings(settings) => write(FrameType::SETTINGS, out, |out| {
                for (id, value) in settings {
                    varint::write(id.0, out);
                    varint::write(*value, out);
                }
            }),
            Self::Goaway(stream) => {
                write(FrameType::GOAWAY, out, |out| varint::write(*stream, out));
            }
            Self::Stop(stream) => write(FrameType::STOP, out, |out| varint::write(*stream, out)),
            Self::First => write(FrameType::FIRST, out, |_| {}),
            Self::Input(piece) => {
                piece.encode_head(out);
                out.put_slice(&piece.data);
            }
            Self::Credit(size) => write(FrameType::CREDIT, out, |out| varint::write(*size, out)),
            Self::Secrets(secrets) => write(FrameType::SECRETS, out, |out| secrets.encode(out)),
            Self::Keys(keys) => write(FrameType::KEYS, out, |out| keys.encode(out)),
            Self::Checkpoint(growth) => write(FrameType::CHECKPOINT, out, |out| {
                out.put_slice(growth.to_string().as_bytes());
            }),
        }
    }

    /// Returns the frame's type.
    pub const fn frame_type(&self) -> FrameType {
        match self {
            Self::Layer(_) => FrameType::LAYER,
            Self::Body(_) => FrameType::BODY,
            Self::End(_) => FrameType::END,
            Self::Seal(_) => FrameType::SEAL,
            Self::Interim(_) => FrameType::INTERIM,
            Self::Core(_) => FrameType::CORE,
            Self::Auth(_) => FrameType::AUTH,
            Self::Settings(_) => FrameType::SETTINGS,
            Self::Goaway(_) => FrameType::GOAWAY,
            Self::Keys(_) => FrameType::KEYS,
            Self::Checkpoint(_) => FrameType::CHECKPOINT,
            Self::Secrets(_) => FrameType::SECRETS,
            Self::Stop(_) => FrameType::STOP,
            Self::First => FrameType::FIRST,
            Self::Input(_) => FrameType::INPUT,
            Self::Credit(_) => FrameType::CREDIT,
        }
    }
}

/// An incremental frame decoder that accepts input in chunks of any size.
///
/// ```
/// use cmtp_codec::{Frame, FrameReader};
///
/// let mut reader = FrameReader::new(0);
/// reader.push(&[0x12, 0x01]);
/// assert_eq!(reader.next_frame(), Ok(None)); // incomplete
/// reader.push(&[0x08]);
/// assert_eq!(reader.next_frame(), Ok(Some(Frame::Goaway(8))));
/// ```
#[derive(Debug, Default)]
pub struct FrameReader {
    buffer: BytesMut,
    offset: u64,
    skipped: u64,
    takes_input: bool,
}

impl FrameReader {
    /// Creates a reader that starts at byte `offset` of the stream or file. The offset affects only
    /// reported positions.
    pub fn new(offset: u64) -> Self {
        Self { offset, ..Self::default() }
    }

    /// Accepts INPUT frames. They are far larger than any other, so they are rejected from their
    /// header by default.
    #[must_use]
    pub fn with_input(self) -> Self {
        Self { takes_input: true, ..self }
    }

    /// Appends received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Appends received bytes, avoiding a copy if the buffer is empty.
    pub fn push_bytes(&mut self, bytes: Bytes) {
        if self.buffer.is_empty() {
            self.buffer = BytesMut::from(bytes);
        } else {
            // Reserve the rest of the frame at once, instead of growing with each chunk.
            let missing = self.next_length().unwrap_or_default().saturating_sub(self.buffer.len());
            self.buffer.reserve(missing);
            self.push(&bytes);
        }
    }

    /// Returns the next frame, or `None` if more bytes are needed. Skips unknown frames of odd
    /// type.
    ///
    /// # Errors
    /// Returns [`DecodeError`] for malformed input. The stream cannot be read further.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, DecodeError> {
        loop {
            let header = Header::read(&self.buffer).map_err(|kind| kind.at(self.offset))?;
            let Some(Header { frame, length, payload }) = header else { return Ok(None) };
            if frame == FrameType::INPUT && !self.takes_input {
                return Err(Kind::Unexpected.at(self.offset));
            }
            if self.buffer.len() < length + payload {
                return Ok(None);
            }
            self.buffer.advance(length);
            let bytes = self.buffer.split_to(payload).freeze();
            let start = self.offset;
            self.offset += (length + payload) as u64;
            match Frame::parse(frame, bytes, start + length as u64)? {
                Some(frame) => return Ok(Some(frame)),
                // [FRM-2] A receiver MUST skip an unknown frame of odd type.
                None => self.skipped += 1,
            }
            // [FRM-4] A receiver MUST bound unknown frames.
            if self.skipped > limits::UNKNOWN_FRAMES_MAX {
                return Err(Kind::TooManyUnknown.at(start));
            }
        }
    }

    /// Like [`Self::next_frame`], but returns full BODY frames together with the BODY frame after them.
    ///
    /// Their payloads are moved over the headers between them, so a body needs no second buffer.
    pub(crate) fn next_joined(&mut self) -> Result<Option<Frame>, DecodeError> {
        let mut read = 0;
        let mut joined = 0..0_usize;
        while joined.len().is_multiple_of(BODY_CHUNK)
            && let Ok(Some(Header { frame: FrameType::BODY, length, payload: payload @ 1.. })) =
                Header::read(&self.buffer[read..])
            && self.buffer.len() - read >= length + payload
        {
            let start = read + length;
            read = start + payload;
            if joined.is_empty() {
                joined = start..read;
            } else {
                self.buffer.copy_within(start..read, joined.end);
                joined.end += payload;
            }
        }
        if joined.is_empty() {
            return self.next_frame();
        }
        self.offset += read as u64;
        Ok(Some(Frame::Body(self.buffer.split_to(read).freeze().slice(joined))))
    }

    /// Moves the undecoded bytes to a new buffer, so that the memory of earlier frames is freed with them.
    pub fn shrink(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    /// Returns the type of the next frame, once enough bytes have arrived.
    pub fn next_type(&self) -> Option<FrameType> {
        match varint::read(&self.buffer) {
            varint::Read::Value(value, _) => Some(FrameType(value)),
            varint::Read::Incomplete | varint::Read::NotMinimal => None,
        }
    }

    /// Returns the size of the next frame including its header, once the header has arrived.
    pub fn next_length(&self) -> Option<usize> {
        let header = Header::read(&self.buffer).ok().flatten()?;
        Some(header.length + header.payload)
    }

    /// Returns the stream offset of the next frame.
    pub const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the number of unknown frames that were skipped.
    pub const fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Returns whether undecoded bytes remain in the buffer.
    pub fn is_within_frame(&self) -> bool {
        !self.buffer.is_empty()
    }
}

fn decode_number(payload: &Bytes, base: u64) -> Result<u64, DecodeError> {
    let mut cursor = Cursor::new(payload, base);
    let number = cursor.varint()?;
    cursor.finish()?;
    Ok(number)
}

fn decode_settings(payload: &Bytes, base: u64) -> Result<Vec<(SettingId, u64)>, DecodeError> {
    let mut cursor = Cursor::new(payload, base);
    let mut settings: Vec<(SettingId, u64)> = Vec::new();
    while cursor.remaining() > 0 {
        let id = SettingId(cursor.varint()?);
        // [FRM-19] SETTINGS identifiers MUST be strictly ascending.
        if settings.last().is_some_and(|&(last, _)| last >= id) {
            return Err(cursor.error(Kind::SettingsOrder));
        }
        settings.push((id, cursor.varint()?));
    }
    Ok(settings)
}

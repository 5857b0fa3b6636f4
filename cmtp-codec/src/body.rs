//! Layer bodies, which are sent in separate frames (`cmtp-spec/spec/02-frames.md`).

use bytes::{BufMut, Bytes, BytesMut};

use cmtp_spec::{FrameType, limits};

use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::field::WITHHELD;
use crate::framing;
use crate::hash::{Digest, Salt};
use crate::key::Signature;

/// A layer's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// The layer has no body.
    Absent,
    /// The layer has a body, which may be empty.
    Present {
        /// The salt that blinds the hash if the body is withheld.
        salt: Salt,
        /// The content.
        data: Bytes,
    },
    /// The body is withheld, and only its hash remains.
    Withheld(Digest),
}

/// The payload of an END frame, which closes a layer that has a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The salt, or the hash of a withheld body. `data` is empty, because BODY frames carry it.
    pub body: Body,
    /// The signature over the layer hash, if the layer has the `signed` flag.
    pub signature: Option<Signature>,
}

impl End {
    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let body = match cursor.u8()? {
            0 => Body::Present { salt: Salt(cursor.array()?), data: Bytes::new() },
            WITHHELD => Body::Withheld(Digest(cursor.array()?)),
            // [FRM-9] END's `form` MUST be 0 or 1.
            _ => return Err(Kind::UnknownForm.at(base)),
        };
        let signature =
            if cursor.remaining() > 0 { Some(Signature(cursor.array()?)) } else { None };
        cursor.finish()?;
        Ok(Self { body, signature })
    }

    /// Writes an END frame.
    pub(crate) fn write(body: &Body, signature: Option<&Signature>, out: &mut BytesMut) {
        let (form, salt_or_hash): (u8, &[u8]) = match body {
            Body::Present { salt, .. } => (0, &salt.0),
            Body::Withheld(hash) => (WITHHELD, &hash.0),
            Body::Absent => return debug_assert!(false, "a layer with the flag `body` has one"),
        };
        let length = 1 + salt_or_hash.len() + signature.map_or(0, |signature| signature.0.len());
        framing::write_measured(FrameType::END, length, out, |out| {
            out.put_u8(form);
            out.put_slice(salt_or_hash);
            if let Some(signature) = signature {
                out.put_slice(&signature.0);
            }
        });
    }
}

/// Payload size of a full BODY frame, in bytes.
pub(crate) const BODY_CHUNK: usize = limits::BODY_FRAME_MAX as usize;

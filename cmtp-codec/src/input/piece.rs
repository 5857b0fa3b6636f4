//! The INPUT frame, and the layer that a node makes of it.

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_spec::{FrameType, LayerFlags, Step, binding, limits};

use crate::body::Body;
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::field::{Field, Name};
use crate::framing;
use crate::hash::{Digest, Salt};
use crate::input::Total;
use crate::key::{PublicKey, Signature};
use crate::layer::Layer;

/// The payload of an INPUT frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The caller's signature over the input up to here.
    pub signature: Signature,
    /// The salt of the body hash.
    pub salt: Salt,
    /// Set in the last piece, with the salt of its field.
    pub total: Option<(Salt, Total)>,
    /// The bytes. Only those of the last piece may be empty.
    pub data: Bytes,
}

/// A piece that an [`InputChain`](super::InputChain) has signed or verified.
#[derive(Clone, Debug)]
pub struct SignedPiece {
    pub(super) piece: Piece,
    pub(super) body_hash: Digest,
}

impl Piece {
    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let signature = Signature(cursor.array()?);
        let salt = Salt(cursor.array()?);
        let unknown = cursor.error(Kind::UnknownForm);
        let total = match cursor.u8()? {
            0 => None,
            1 => {
                let salt = Salt(cursor.array()?);
                Some((salt, Total { length: cursor.u64()?, digest: Digest(cursor.array()?) }))
            }
            // [DUP-4] `last` MUST be 0 or 1.
            _ => return Err(unknown),
        };
        // [DUP-4] The bytes MUST NOT exceed `piece-max`, or be empty before the last piece.
        match cursor.remaining() as u64 {
            0 if total.is_none() => Err(cursor.error(Kind::PayloadTooShort)),
            length if length > limits::PIECE_MAX => Err(cursor.error(Kind::LimitExceeded)),
            _ => Ok(Self { signature, salt, total, data: cursor.rest() }),
        }
    }

    /// Writes the frame without its bytes, which must follow.
    pub fn encode_head(&self, out: &mut BytesMut) {
        let total = if self.total.is_some() { TOTAL_SIZE } else { 0 };
        framing::write_header(FrameType::INPUT, HEAD_SIZE + total + self.data.len(), out);
        out.put_slice(&self.signature.0);
        out.put_slice(&self.salt.0);
        out.put_u8(self.total.is_some().into());
        if let Some((salt, total)) = &self.total {
            out.put_slice(&salt.0);
            out.put_u64(total.length);
            out.put_slice(&total.digest.0);
        }
    }
}

impl SignedPiece {
    /// Returns the piece.
    pub const fn piece(&self) -> &Piece {
        &self.piece
    }

    /// Returns whether the input ends here.
    pub const fn is_last(&self) -> bool {
        self.piece.total.is_some()
    }

    /// Returns the body of the piece's layer.
    pub fn body(&self) -> Body {
        Body::Present { salt: self.piece.salt, data: self.piece.data.clone() }
    }

    /// Returns the input layer that the node `actor` appends. Its body is withheld.
    pub fn layer(&self, actor: PublicKey, time: u64, public_salt: Salt) -> Layer {
        let name = Name::literal(binding::INPUT_SIGNATURE);
        let signature = Field { name, value: Bytes::copy_from_slice(&self.piece.signature.0) };
        let mut layer = Layer::new(Step::INPUT, actor, time, public_salt)
            .with_flag(LayerFlags::BODY)
            .with_public(signature);
        layer.body = Body::Withheld(self.body_hash);
        match self.piece.total {
            Some((salt, total)) => {
                layer.with_flag(LayerFlags::COMPLETE).with_private(salt, total.field())
            }
            None => layer,
        }
    }
}

/// The signature, the salt and `last`.
const HEAD_SIZE: usize = 64 + 16 + 1;
const TOTAL_SIZE: usize = 16 + 8 + 32;

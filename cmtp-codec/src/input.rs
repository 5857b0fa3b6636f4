//! The input of a duplex call: bytes that the caller sends after its origin
//! (`cmtp-spec/spec/35-duplex.md`).
//!
//! The caller signs each [`Piece`] with an [`InputChain`], and the node verifies it with another.

mod chain;
mod piece;

use std::fmt;

use cmtp_spec::binding;

pub use self::chain::{InputChain, InputError};
pub use self::piece::{Piece, SignedPiece};
use crate::field::{Field, Name};
use crate::hash::Digest;
use crate::layer::Layer;

/// The length that the origin of a duplex call announces for its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InputLength(pub Option<u64>);

/// The length and the SHA-256 of all input, which the last piece states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Total {
    /// The number of bytes.
    pub length: u64,
    /// Their SHA-256.
    pub digest: Digest,
}

/// Returns whether `origin` begins a duplex call.
pub fn is_duplex(origin: &Layer) -> bool {
    origin.public.iter().any(is_length)
}

/// Returns whether `origin` begins a WebSocket.
pub fn is_websocket(origin: &Layer) -> bool {
    is_duplex(origin) && origin.literal(binding::HTTP_METHOD) == Some(binding::WEBSOCKET_METHOD)
}

impl InputLength {
    /// Reads the field `http-input`. Returns `None` unless it appears once and is valid.
    pub fn of(origin: &Layer) -> Option<Self> {
        let mut fields = origin.public.iter().filter(|field| is_length(field));
        match (&fields.next()?.value[..], fields.next()) {
            (_, Some(_)) => None,
            (b"", None) => Some(Self(None)),
            (digits, None) => Some(Self(Some(decimal(str::from_utf8(digits).ok()?)?))),
        }
    }

    /// Returns the field `http-input`.
    pub fn field(self) -> Field {
        let value = self.0.map(|length| length.to_string()).unwrap_or_default();
        Field { name: Name::literal(binding::HTTP_INPUT), value: value.into() }
    }
}

impl Total {
    /// Reads the field `input-total` of the last input layer, unless it is withheld.
    pub fn of(layer: &Layer) -> Option<Self> {
        let (length, hex) = layer.literal(binding::INPUT_TOTAL)?.split_once(' ')?;
        let mut digest = Digest::ZERO;
        for (at, byte) in digest.0.iter_mut().enumerate() {
            *byte = u8::from_str_radix(hex.get(2 * at..2 * at + 2)?, 16).ok()?;
        }
        (digest.to_string() == hex).then_some(Self { length: decimal(length)?, digest })
    }

    fn field(self) -> Field {
        Field { name: Name::literal(binding::INPUT_TOTAL), value: self.to_string().into() }
    }
}

impl fmt::Display for Total {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.length, self.digest)
    }
}

fn is_length(field: &Field) -> bool {
    field.name.index().is_none() && field.name.as_str() == binding::HTTP_INPUT
}

/// Parses a number without a sign or leading zeros.
fn decimal(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

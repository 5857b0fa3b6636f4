//! Pedersen commitments to amounts.

use std::fmt;
use std::sync::LazyLock;

use bulletproofs::PedersenGens;
use cmtp_spec::{binding, limits};
use curve25519_dalek_4::ristretto::CompressedRistretto;
use curve25519_dalek_4::{RistrettoPoint, Scalar};
use data_encoding::HEXLOWER;

use crate::field::Field;
use crate::values::{Decimal, Pointer, field};

/// A commitment, which reveals nothing about its amount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commitment {
    /// The amount's place in the body.
    pub pointer: Pointer,
    /// The committed integer is the amount times 10^`decimals`.
    pub decimals: u8,
    pub(crate) point: RistrettoPoint,
    pub(crate) encoded: [u8; 32],
}

impl Commitment {
    /// Returns the field `cmtp-commitment`.
    pub fn field(&self) -> Field {
        let text = format!("{} {}", self.decimals, HEXLOWER.encode(&self.encoded));
        field(binding::COMMITMENT_FIELD, &self.pointer, &text)
    }

    pub(super) fn parse(pointer: Pointer, text: &str) -> Option<Self> {
        let (decimals, encoded) = number_and_bytes::<u8>(text)?;
        let point = CompressedRistretto(encoded).decompress()?;
        (u64::from(decimals) <= limits::DECIMALS_MAX).then_some(Self {
            pointer,
            decimals,
            point,
            encoded,
        })
    }
}

/// An amount, and the secret that hides it in its [`Commitment`].
#[derive(Clone)]
pub struct Opening {
    pointer: Pointer,
    pub(crate) units: i64,
    pub(crate) blinding: Scalar,
}

impl Opening {
    /// Creates the opening for the result of [`amount_units`]. `random` must be new random bytes.
    pub fn new(pointer: Pointer, units: i64, random: &[u8; 64]) -> Self {
        Self { pointer, units, blinding: Scalar::from_bytes_mod_order_wide(random) }
    }

    /// Computes the commitment.
    pub fn commit(&self, decimals: u8) -> Commitment {
        let point = GENERATORS.commit(signed_scalar(self.units.into()), self.blinding);
        Commitment { pointer: self.pointer.clone(), decimals, point, encoded: point.compress().0 }
    }

    /// Returns the field `cmtp-opening`.
    pub fn field(&self) -> Field {
        let text = format!("{} {}", self.units, HEXLOWER.encode(self.blinding.as_bytes()));
        field(binding::OPENING_FIELD, &self.pointer, &text)
    }

    pub(super) fn parse(pointer: Pointer, text: &str) -> Option<Self> {
        let (units, blinding) = number_and_bytes(text)?;
        Some(Self {
            pointer,
            units,
            blinding: Option::from(Scalar::from_canonical_bytes(blinding))?,
        })
    }
}

impl fmt::Debug for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opening").field("pointer", &self.pointer).finish_non_exhaustive()
    }
}

/// [CLM-2] Returns the JSON number or numeric string `json` times 10^`decimals`. It never rounds.
pub fn amount_units(json: &str, decimals: u8) -> Option<i64> {
    let string = serde_json::from_str::<String>(json).ok();
    string.as_deref().unwrap_or(json).parse::<Decimal>().ok()?.units(decimals)?.try_into().ok()
}

pub(crate) fn signed_scalar(number: i128) -> Scalar {
    // Adding 2^127 makes it unsigned without a branch on the sign.
    Scalar::from(number.cast_unsigned() ^ (1 << 127)) - Scalar::from(1_u128 << 127)
}

/// Parses a canonical integer, a space, and 32 bytes in hexadecimal.
fn number_and_bytes<T: std::str::FromStr + ToString>(text: &str) -> Option<(T, [u8; 32])> {
    let (digits, hex) = text.split_once(' ')?;
    let number = digits.parse().ok().filter(|it: &T| it.to_string() == digits)?;
    Some((number, HEXLOWER.decode(hex.as_bytes()).ok()?.try_into().ok()?))
}

pub(crate) static GENERATORS: LazyLock<PedersenGens> = LazyLock::new(PedersenGens::default);

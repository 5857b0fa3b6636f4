//! Faster verification for a key that signs often (`cmtp-spec/spec/05-signatures.md`).
//!
//! All inputs are public, so the arithmetic need not run in constant time.

use std::fmt;
use std::sync::LazyLock;

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::EdwardsPoint;
use curve25519_dalek::scalar::Scalar;
use curve25519_dalek::traits::Identity;

use crate::crypto;
use crate::key::{PublicKey, Signature, SignatureError, signed_bytes};

/// A public key with a table of its multiples, which verifies signatures in about half the time.
///
/// It accepts exactly the signatures that its [`PublicKey`] accepts. The table has 128 KiB, and takes
/// as long to build as five verifications. [`PublicKey::verify`] builds one by itself for a key that
/// signs often.
///
/// ```
/// use cmtp_codec::{PrecomputedKey, SigningKey};
/// use cmtp_spec::uses;
///
/// let signer = SigningKey::from_seed(&[7; 32])?;
/// let key = PrecomputedKey::new(signer.public())?;
/// key.verify(uses::LAYER, b"payload", &signer.sign(uses::LAYER, b"payload"))?;
/// # Ok::<(), cmtp_codec::SignatureError>(())
/// ```
pub struct PrecomputedKey {
    key: PublicKey,
    negated: Multiples<5>,
}

/// The multiples of a point for each digit of a scalar in radix 2^`WIDTH`.
///
/// Row i holds the point times d × 2^(i × `WIDTH`), for d from 1 to 2^(`WIDTH` − 1). Larger digits
/// are recoded as negative ones, so a multiplication needs one addition per row and no doubling.
struct Multiples<const WIDTH: usize>(Vec<EdwardsPoint>);

impl PrecomputedKey {
    /// Builds the table for `key`.
    ///
    /// # Errors
    /// As [`PublicKey::check`].
    pub fn new(key: PublicKey) -> Result<Self, SignatureError> {
        LazyLock::force(&BASE);
        Ok(Self { key, negated: Multiples::new(-key.point()?) })
    }

    /// Returns the key.
    pub const fn public(&self) -> PublicKey {
        self.key
    }

    /// Verifies `signature` over `payload` for `usage`, one of [`cmtp_spec::uses`].
    ///
    /// # Errors
    /// Returns [`SignatureError::Mismatch`] if the signature is invalid under chapter 5.
    pub fn verify(
        &self,
        usage: &str,
        payload: &[u8],
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        self.verify_bytes(&signed_bytes(usage, payload), signature)
    }

    pub(crate) fn verify_bytes(
        &self,
        bytes: &[u8],
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        let [r, s] = [0, 32].map(|start| std::array::from_fn(|at| signature.0[start + at]));
        // [SIG-1] A verifier MUST reject an S that is not below L.
        let s = Scalar::from_canonical_bytes(s).into_option().ok_or(SignatureError::Mismatch)?;
        let k = Scalar::from_bytes_mod_order_wide(&crypto::sha512(&[&r, &self.key.0, bytes]));

        // [SIG-4] R' = [S]B − [k]A, without the cofactor, and its canonical encoding must equal R.
        let mut expected = EdwardsPoint::identity();
        BASE.add_product(&s, &mut expected);
        self.negated.add_product(&k, &mut expected);
        if expected.compress().0 == r { Ok(()) } else { Err(SignatureError::Mismatch) }
    }
}

impl fmt::Debug for PrecomputedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrecomputedKey({:?})", self.key)
    }
}

impl<const WIDTH: usize> Multiples<WIDTH> {
    const COLUMNS: usize = 1 << (WIDTH - 1);
    /// A reduced scalar has 253 bits. With one more, the last digit leaves no carry.
    const ROWS: usize = 254_usize.div_ceil(WIDTH);

    fn new(point: EdwardsPoint) -> Self {
        let mut points = Vec::with_capacity(Self::ROWS * Self::COLUMNS);
        let mut first = point;
        for _ in 0..Self::ROWS {
            let row = std::iter::successors(Some(first), |previous| Some(previous + first));
            points.extend(row.take(Self::COLUMNS));
            first = points.last().map_or(first, |last| last + last);
        }
        Self(points)
    }

    /// Adds the point times `scalar` to `sum`.
    ///
    /// The digits add up to the scalar as an integer, and not only modulo L. That matters for a point
    /// with a small-order component.
    fn add_product(&self, scalar: &Scalar, sum: &mut EdwardsPoint) {
        const { assert!(WIDTH <= 8, "a digit must lie within two bytes") };
        let byte = |at: usize| usize::from(scalar.as_bytes().get(at).copied().unwrap_or(0));
        let radix = 1 << WIDTH;
        let mut has_carry = false;
        for (number, row) in self.0.chunks_exact(Self::COLUMNS).enumerate() {
            let (at, shift) = (number * WIDTH / 8, number * WIDTH % 8);
            let digit = ((byte(at) | byte(at + 1) << 8) >> shift) % radix + usize::from(has_carry);
            has_carry = digit > Self::COLUMNS;
            match if has_carry { radix - digit } else { digit } {
                0 => {}
                magnitude if has_carry => *sum -= &row[magnitude - 1],
                magnitude => *sum += &row[magnitude - 1],
            }
        }
    }
}

/// The multiples of the base point B: 640 KiB, shared by all keys.
static BASE: LazyLock<Multiples<8>> = LazyLock::new(|| Multiples::new(ED25519_BASEPOINT_POINT));

#[cfg(test)]
mod tests {
    use curve25519_dalek::constants::EIGHT_TORSION;

    use super::*;

    #[test]
    fn products_equal_the_librarys_for_every_repeated_byte() {
        let point = EdwardsPoint::mul_base(&Scalar::from(7_u8)) + EIGHT_TORSION[1];
        let (narrow, wide) = (Multiples::<5>::new(point), Multiples::<8>::new(point));
        let repeated = (0..=u8::MAX).map(|byte| {
            let mut bytes = [byte; 32];
            bytes[31] &= 0x0f;
            Scalar::from_bytes_mod_order(bytes)
        });
        for scalar in repeated.chain([Scalar::ONE, -Scalar::ONE]) {
            let mut sums = [EdwardsPoint::identity(); 2];
            narrow.add_product(&scalar, &mut sums[0]);
            wide.add_product(&scalar, &mut sums[1]);
            assert_eq!(sums, [point * scalar; 2], "{scalar:?}");
        }
    }
}

//! Ed25519 keys and signatures, verified strictly (`cmtp-spec/spec/05-signatures.md`).

#[cfg(not(target_arch = "wasm32"))]
mod cache;
#[cfg(not(target_arch = "wasm32"))]
mod precomputed;

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use curve25519_dalek::constants::EIGHT_TORSION;
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};

use cmtp_spec::binding;

use crate::crypto;
#[cfg(not(target_arch = "wasm32"))]
pub use crate::key::precomputed::PrecomputedKey;

/// An Ed25519 public key, which serves as an identity. Displayed as `did:key:z…`.
///
/// This type can hold any 32 bytes, as the wire can. [`PublicKey::verify`] and the DID parser
/// reject invalid keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    /// Verifies `signature` over `payload` for `usage`, one of [`cmtp_spec::uses`].
    ///
    /// # Errors
    /// Returns [`SignatureError`] if the key or signature is invalid under chapter 5.
    pub fn verify(
        &self,
        usage: &str,
        payload: &[u8],
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        self.verify_bytes(&signed_bytes(usage, payload), signature)
    }

    /// Verifies `signature` over raw `bytes`. This is for signed notes, which provide their own
    /// domain separation.
    pub(crate) fn verify_bytes(
        &self,
        bytes: &[u8],
        signature: &Signature,
    ) -> Result<(), SignatureError> {
        if self.needs_full_check() {
            self.check()?;
        }
        // [SIG-1] [SIG-4] The library rejects S ≥ L and an A that is not on the curve. It
        // recomputes R without the cofactor and compares encodings. The test vectors enforce this.
        if self.accepts(bytes, signature) {
            return Ok(());
        }
        // The library does not say whether the key was at fault.
        Err(self.check().err().unwrap_or(SignatureError::Mismatch))
    }

    /// Evaluates the verification equation, with a table if the key signs often.
    #[cfg(not(target_arch = "wasm32"))]
    fn accepts(&self, bytes: &[u8], signature: &Signature) -> bool {
        static CACHE: cache::KeyCache = cache::KeyCache::new();
        if let Some(table) = CACHE.table(self) {
            return table.verify_bytes(bytes, signature).is_ok();
        }
        let is_valid = crypto::verify(&self.0, bytes, &signature.0);
        if is_valid {
            CACHE.count(self);
        }
        is_valid
    }

    /// A browser verifies too few signatures for a table to pay.
    #[cfg(target_arch = "wasm32")]
    fn accepts(&self, bytes: &[u8], signature: &Signature) -> bool {
        crypto::verify(&self.0, bytes, &signature.0)
    }

    /// Returns whether the key may be of small order or non-canonical.
    ///
    /// This uses no curve arithmetic, which saves a second point decompression per signature.
    fn needs_full_check(&self) -> bool {
        let mut y = self.0;
        y[31] &= !SIGN_OF_X;
        // Non-canonical: y ≥ p = 2^255 − 19, or a sign bit with x = 0 (points of order 1 and 2).
        let above = y[31] == 0x7f && y[1..31] == [0xff; 30] && y[0] >= 0xed;
        above || SMALL_ORDER.contains(&y)
    }

    /// Checks that the key is acceptable for verification.
    ///
    /// # Errors
    /// Returns [`SignatureError::SmallOrder`], [`SignatureError::NonCanonicalKey`] or
    /// [`SignatureError::NoPoint`].
    pub fn check(&self) -> Result<(), SignatureError> {
        self.point().map(drop)
    }

    /// Decodes the key, if it is acceptable for verification.
    fn point(&self) -> Result<EdwardsPoint, SignatureError> {
        // [SIG-2] A verifier MUST reject an A that is not on the curve.
        let point = CompressedEdwardsY(self.0).decompress().ok_or(SignatureError::NoPoint)?;
        // [SIG-3] A verifier MUST reject an A of small order.
        if point.is_small_order() {
            return Err(SignatureError::SmallOrder);
        }
        // [SIG-2] A verifier MUST reject a non-canonical encoding of A.
        if point.compress().0 == self.0 { Ok(point) } else { Err(SignatureError::NonCanonicalKey) }
    }

    /// Returns the multibase form: `z`, then the multicodec prefix and key in base58btc.
    pub fn multibase(&self) -> String {
        let mut bytes = [0; 34];
        bytes[..2].copy_from_slice(&MULTICODEC_ED25519);
        bytes[2..].copy_from_slice(&self.0);
        format!("z{}", bs58::encode(bytes).into_string())
    }

    /// Parses the multibase form.
    ///
    /// # Errors
    /// Returns [`DidError`] unless the text encodes an Ed25519 key that is valid under chapter 5.
    pub fn from_multibase(text: &str) -> Result<Self, DidError> {
        // [CNV-3] A DID parser MUST reject any other method, multibase, multicodec or length.
        let base58 = text.strip_prefix('z').ok_or(DidError::NotBase58)?;
        if base58.len() > MULTIBASE_MAX {
            return Err(DidError::Length);
        }
        let bytes = bs58::decode(base58).into_vec().map_err(|_base58| DidError::NotBase58)?;
        let key = bytes.strip_prefix(&MULTICODEC_ED25519).ok_or(DidError::NotEd25519)?;
        let key = Self(key.try_into().map_err(|_length| DidError::Length)?);
        key.check().map_err(DidError::Key)?;
        Ok(key)
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{DID_KEY}{}", self.multibase())
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.multibase())
    }
}

impl FromStr for PublicKey {
    type Err = DidError;

    fn from_str(text: &str) -> Result<Self, DidError> {
        Self::from_multibase(text.strip_prefix(DID_KEY).ok_or(DidError::NotDidKey)?)
    }
}

/// An Ed25519 signature.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Signature(pub [u8; 64]);

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Signature(…)")
    }
}

/// A secret Ed25519 key.
pub struct SigningKey {
    pair: crypto::KeyPair,
    public: PublicKey,
}

impl SigningKey {
    /// Derives a key from a 32-byte seed (RFC 8032 section 5.1.5).
    ///
    /// # Errors
    /// Returns [`SignatureError::Mismatch`] if the crypto library rejects the seed. No such seed is
    /// known.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, SignatureError> {
        let pair = crypto::KeyPair::from_seed(seed).ok_or(SignatureError::Mismatch)?;
        let public = PublicKey(pair.public());
        Ok(Self { pair, public })
    }

    /// Returns the public key.
    pub const fn public(&self) -> PublicKey {
        self.public
    }

    /// Exports the key as unencrypted PKCS #8 (RFC 8410), for TLS and JWT libraries.
    ///
    /// # Errors
    /// Returns [`SignatureError::Mismatch`] if the crypto library fails to encode it.
    #[cfg(not(target_arch = "wasm32"))]
    pub fn to_pkcs8(&self) -> Result<Vec<u8>, SignatureError> {
        self.pair.to_pkcs8().ok_or(SignatureError::Mismatch)
    }

    /// Signs `payload` for `usage`, one of [`cmtp_spec::uses`].
    pub fn sign(&self, usage: &str, payload: &[u8]) -> Signature {
        self.sign_bytes(&signed_bytes(usage, payload))
    }

    /// Signs raw `bytes`. This is for signed notes, which provide their own domain separation.
    pub(crate) fn sign_bytes(&self, bytes: &[u8]) -> Signature {
        Signature(self.pair.sign(bytes))
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKey({:?})", self.public)
    }
}

/// A signature verification failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignatureError {
    /// The key has small order, so anyone can forge its signatures.
    #[error("the key is a point of small order, so its signatures can be forged")]
    SmallOrder,
    /// The key's encoding is not canonical.
    #[error("the key is not in its canonical encoding")]
    NonCanonicalKey,
    /// The key is not a point on the curve.
    #[error("the key is not a point on the curve")]
    NoPoint,
    /// The signature does not match the key and message.
    #[error("the signature does not match the key and the signed bytes")]
    Mismatch,
}

/// An error from parsing a DID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DidError {
    /// The text does not start with `did:key:`.
    #[error("not a did:key (it begins with did:key:z…)")]
    NotDidKey,
    /// The key is not multibase base58btc.
    #[error("not base58btc after did:key: (expected z and letters and digits without 0, O, I, l)")]
    NotBase58,
    /// The key is not an Ed25519 key.
    #[error("not an Ed25519 key (expected did:key:z6Mk…)")]
    NotEd25519,
    /// The key has the wrong length.
    #[error("the key is not 32 bytes long")]
    Length,
    /// The key fails [`PublicKey::check`].
    #[error(transparent)]
    Key(SignatureError),
}

/// The y coordinates of all small-order points, without the sign of x.
static SMALL_ORDER: LazyLock<[[u8; 32]; 8]> = LazyLock::new(|| {
    EIGHT_TORSION.map(|point| {
        let mut y = point.compress().0;
        y[31] &= !SIGN_OF_X;
        y
    })
});

/// Returns the bytes that Ed25519 signs for `usage`, for a key that is not a [`SigningKey`].
pub fn signed_bytes(usage: &str, payload: &[u8]) -> Vec<u8> {
    let prefix = binding::SIGNATURE_PREFIX;
    let mut bytes = Vec::with_capacity(prefix.len() + usage.len() + 1 + payload.len());
    bytes.extend_from_slice(prefix.as_bytes());
    bytes.extend_from_slice(usage.as_bytes());
    bytes.push(0);
    bytes.extend_from_slice(payload);
    bytes
}

/// The sign bit of x in an encoded point (RFC 8032 section 5.1.2).
const SIGN_OF_X: u8 = 0x80;
const DID_KEY: &str = "did:key:";
const MULTICODEC_ED25519: [u8; 2] = [0xed, 0x01];
/// 34 bytes need at most 47 base58 digits. Decoding is quadratic, so long input is rejected first.
const MULTIBASE_MAX: usize = 48;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn signature_is_bound_to_its_use() {
        let key = SigningKey::from_seed(&[7; 32]).unwrap();
        let signature = key.sign("layer", b"x");
        assert_eq!(key.public().verify("layer", b"x", &signature), Ok(()));
        assert_eq!(key.public().verify("auth", b"x", &signature), Err(SignatureError::Mismatch));
    }

    #[test]
    fn fast_check_flags_all_small_order_and_non_canonical_keys() {
        // [SIG-2] [SIG-3] Covers every encoding of every small-order point, and every y ≥ p.
        for point in EIGHT_TORSION {
            for sign in [0, SIGN_OF_X] {
                let mut key = PublicKey(point.compress().0);
                key.0[31] ^= sign;
                assert!(key.needs_full_check(), "{key:?}");
            }
        }
        for low in 0xed..=0xff_u8 {
            for high in [0x7f, 0xff] {
                let mut key = PublicKey([0xff; 32]);
                (key.0[0], key.0[31]) = (low, high);
                assert!(key.needs_full_check() && key.check().is_err(), "{key:?}");
            }
        }
        for seed in 0..100 {
            let key = SigningKey::from_seed(&[seed; 32]).unwrap().public();
            assert!(!key.needs_full_check() && key.check().is_ok());
        }
    }

    #[test]
    fn did_round_trips() {
        // [CNV-3]
        let key = SigningKey::from_seed(&[9; 32]).unwrap().public();
        assert_eq!(key.to_string().parse(), Ok(key));
        assert_eq!("did:web:x".parse::<PublicKey>(), Err(DidError::NotDidKey));
        assert_eq!(
            PublicKey([0; 32]).to_string().parse::<PublicKey>(),
            Err(DidError::Key(SignatureError::SmallOrder))
        );
        assert_eq!("did:key:z6Mk".parse::<PublicKey>(), Err(DidError::NotEd25519));
    }
}

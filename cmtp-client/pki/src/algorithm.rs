//! The supported hashes and signature algorithms.

use der::asn1::{ObjectIdentifier, UintRef};
use der::oid::AssociatedOid;
use der::{Decode, Sequence};
use p256::ecdsa::signature::hazmat::PrehashVerifier;
use rsa::{BoxedUint, PublicKey};
use rustls_pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use sha2::digest::FixedOutputReset;
use sha2::{Digest, Sha256, Sha384, Sha512};

/// A hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// A kind of key, with its padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    P256,
    P384,
    RsaPkcs1,
    RsaPss,
}

/// A signature algorithm.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Algorithm(pub(crate) Scheme, pub(crate) Hash);

impl Hash {
    const ALL: [Self; 3] = [Self::Sha256, Self::Sha384, Self::Sha512];

    pub(crate) fn of(oid: ObjectIdentifier) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| hash.oid() == oid)
    }

    pub(crate) const fn oid(self) -> ObjectIdentifier {
        match self {
            Self::Sha256 => Sha256::OID,
            Self::Sha384 => Sha384::OID,
            Self::Sha512 => Sha512::OID,
        }
    }

    pub(crate) fn digest(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha384 => Sha384::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }
}

impl Algorithm {
    pub(crate) fn all() -> Vec<Self> {
        let schemes = [Scheme::P256, Scheme::P384, Scheme::RsaPkcs1, Scheme::RsaPss];
        schemes.into_iter().flat_map(|scheme| Hash::ALL.map(|hash| Self(scheme, hash))).collect()
    }

    /// `key` is the content of a `subjectPublicKey`.
    pub(crate) fn verifies(self, key: &[u8], message: &[u8], signature: &[u8]) -> bool {
        match self.1 {
            Hash::Sha256 => self.0.verifies::<Sha256>(key, message, signature),
            Hash::Sha384 => self.0.verifies::<Sha384>(key, message, signature),
            Hash::Sha512 => self.0.verifies::<Sha512>(key, message, signature),
        }
    }
}

impl Scheme {
    fn verifies<D>(self, key: &[u8], message: &[u8], signature: &[u8]) -> bool
    where
        D: Digest + FixedOutputReset + AssociatedOid,
    {
        let hash = D::digest(message);
        let verified = || match self {
            Self::P256 => {
                let signature = p256::ecdsa::Signature::from_der(signature).ok()?;
                let key = p256::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                key.verify_prehash(&hash, &signature).ok()
            }
            Self::P384 => {
                let signature = p384::ecdsa::Signature::from_der(signature).ok()?;
                let key = p384::ecdsa::VerifyingKey::from_sec1_bytes(key).ok()?;
                key.verify_prehash(&hash, &signature).ok()
            }
            Self::RsaPkcs1 => rsa_key(key)?.pkcs1v15_verify_prehash::<D>(&hash, signature).ok(),
            Self::RsaPss => rsa_key(key)?.pss_verify_prehash::<D>(&hash, signature).ok(),
        };
        verified().is_some()
    }
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        self.verifies(key, message, signature).then_some(()).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Scheme::P256 => alg_id::ECDSA_P256,
            Scheme::P384 => alg_id::ECDSA_P384,
            Scheme::RsaPkcs1 | Scheme::RsaPss => alg_id::RSA_ENCRYPTION,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        let by_hash = match self.0 {
            Scheme::P256 | Scheme::P384 => {
                [alg_id::ECDSA_SHA256, alg_id::ECDSA_SHA384, alg_id::ECDSA_SHA512]
            }
            Scheme::RsaPkcs1 => {
                [alg_id::RSA_PKCS1_SHA256, alg_id::RSA_PKCS1_SHA384, alg_id::RSA_PKCS1_SHA512]
            }
            Scheme::RsaPss => {
                [alg_id::RSA_PSS_SHA256, alg_id::RSA_PSS_SHA384, alg_id::RSA_PSS_SHA512]
            }
        };
        by_hash[self.1 as usize]
    }
}

/// RFC 8017 appendix A.1.1.
#[derive(Sequence)]
struct RsaNumbers<'a> {
    modulus: UintRef<'a>,
    exponent: UintRef<'a>,
}

fn rsa_key(key: &[u8]) -> Option<PublicKey> {
    let RsaNumbers { modulus, exponent } = RsaNumbers::from_der(key).ok()?;
    let number = |it: UintRef<'_>| BoxedUint::from_be_slice_vartime(it.as_bytes());
    PublicKey::new_with_size_limits(number(modulus), number(exponent), 2048..=8192).ok()
}

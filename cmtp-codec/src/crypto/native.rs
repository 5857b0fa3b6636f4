//! The AWS-LC backend, chosen for its fast assembly routines.

use aws_lc_rs::digest::{self, Context, SHA256, SHA512};
use aws_lc_rs::signature::{self, Ed25519KeyPair, KeyPair as _};

/// An incremental SHA-256 hasher.
#[derive(Clone)]
pub(crate) struct Sha256(Context);

impl Sha256 {
    #[inline]
    pub(crate) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    #[inline]
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    #[inline]
    pub(crate) fn finish(self) -> [u8; 32] {
        from_library(self.0.finish())
    }
}

/// Returns the SHA-256 hash of `bytes`.
#[inline]
pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    from_library(digest::digest(&SHA256, bytes))
}

/// Returns the SHA-512 hash of the concatenation of `parts`.
pub(crate) fn sha512(parts: &[&[u8]]) -> [u8; 64] {
    let mut hash = Context::new(&SHA512);
    parts.iter().for_each(|part| hash.update(part));
    from_library(hash.finish())
}

#[inline]
fn from_library<const N: usize>(digest: digest::Digest) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(digest.as_ref());
    bytes
}

/// Verifies a signature without the cofactor. The caller must reject small-order keys first.
#[inline]
pub(crate) fn verify(key: &[u8; 32], bytes: &[u8], signature: &[u8; 64]) -> bool {
    signature::UnparsedPublicKey::new(&signature::ED25519, key).verify(bytes, signature).is_ok()
}

/// An Ed25519 key pair.
pub(crate) struct KeyPair(Ed25519KeyPair);

impl KeyPair {
    /// Returns `None` if the library rejects the seed. No such seed is known.
    pub(crate) fn from_seed(seed: &[u8; 32]) -> Option<Self> {
        Ed25519KeyPair::from_seed_unchecked(seed).ok().map(Self)
    }

    pub(crate) fn public(&self) -> [u8; 32] {
        let mut public = [0; 32];
        public.copy_from_slice(self.0.public_key().as_ref());
        public
    }

    pub(crate) fn sign(&self, bytes: &[u8]) -> [u8; 64] {
        let mut signature = [0; 64];
        signature.copy_from_slice(self.0.sign(bytes).as_ref());
        signature
    }

    pub(crate) fn to_pkcs8(&self) -> Option<Vec<u8>> {
        Some(self.0.to_pkcs8().ok()?.as_ref().to_vec())
    }
}

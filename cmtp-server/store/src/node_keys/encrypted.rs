//! [ARC-13] Encryption to the root key, with HPKE (RFC 9180). It needs only the node's DID.

use std::io;

use aws_lc_rs::digest::{SHA512, digest};
use cmtp_codec::PublicKey;
use cmtp_spec::binding;
use curve25519_dalek::edwards::CompressedEdwardsY;
use data_encoding::BASE64;
use rustls::crypto::aws_lc_rs::hpke::DH_KEM_X25519_HKDF_SHA256_CHACHA20_POLY1305 as SUITE;
use rustls::crypto::hpke::{EncapsulatedSecret, Hpke, HpkePrivateKey, HpkePublicKey};
use serde::{Deserialize, Serialize};

use crate::node_keys::RootKey;

/// Bytes that only a root key decrypts: the encapsulated key and the ciphertext, in base64. Anyone can
/// make them, so they prove nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encrypted(String);

impl Encrypted {
    pub fn to(node: &PublicKey, plain: &[u8]) -> io::Result<Self> {
        Ok(Self(BASE64.encode(&encrypt(node, INFO, plain)?)))
    }

    /// Returns `None` if it is damaged, or for another node.
    pub fn open(&self, root: &RootKey) -> Option<Vec<u8>> {
        decrypt(&root.seed(), &root.public(), INFO, &BASE64.decode(self.0.as_bytes()).ok()?)
    }
}

/// [WHD-8] Decrypts the box of a MASKED frame, unless it is damaged or for another key.
pub fn open_box(root: &RootKey, boxed: &[u8]) -> Option<Vec<u8>> {
    decrypt(&root.seed(), &root.public(), binding::MASKED_INFO.as_bytes(), boxed)
}

/// Returns the encapsulated key and the ciphertext, for the Ed25519 key `owner`.
pub fn encrypt(owner: &PublicKey, info: &[u8], plain: &[u8]) -> io::Result<Vec<u8>> {
    let point = CompressedEdwardsY(owner.0).decompress().ok_or(io::ErrorKind::InvalidInput)?;
    let public = HpkePublicKey(point.to_montgomery().to_bytes().to_vec());
    let (key, text) = SUITE.seal(info, &owner.0, plain, &public).map_err(io::Error::other)?;
    Ok([key.0, text].concat())
}

/// Reverses [`encrypt`] with the `seed` of `owner`.
pub fn decrypt(seed: &[u8; 32], owner: &PublicKey, info: &[u8], bytes: &[u8]) -> Option<Vec<u8>> {
    let (key, text) = bytes.split_at_checked(KEY_BYTES)?;
    // The first half of the hash is the scalar of the Ed25519 key (RFC 8032, section 5.1.5).
    let hash = digest(&SHA512, seed);
    let private = HpkePrivateKey::from(hash.as_ref().get(..KEY_BYTES)?.to_vec());
    SUITE.open(&EncapsulatedSecret(key.to_vec()), info, &owner.0, text, &private).ok()
}

const INFO: &[u8] = b"cmtp/0 node secrets";
const KEY_BYTES: usize = 32;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    #[test]
    fn the_root_key_opens_the_box_of_the_vectors() {
        // [WHD-8]
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cmtp-spec/vectors/masked.json");
        let file: serde_json::Value =
            serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
        let boxed = file["testGroups"][0]["tests"][0]["frames"][0]["box"].as_str().unwrap();
        let root = RootKey::from_seed(std::array::from_fn(|at| at as u8)).unwrap();
        let plain = open_box(&root, &HEXLOWER.decode(boxed.as_bytes()).unwrap());
        assert_eq!(plain, Some([&[7; 16][..], b"\x06pwd=ab"].concat()));
    }
}

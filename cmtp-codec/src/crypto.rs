//! SHA-256 and Ed25519, with a backend selected by compilation target.

#[cfg(not(target_arch = "wasm32"))]
mod native;
#[cfg(any(test, target_arch = "wasm32"))]
pub(crate) mod portable;

#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::crypto::native::{KeyPair, Sha256, sha256, sha512, verify};
#[cfg(target_arch = "wasm32")]
pub(crate) use crate::crypto::portable::{KeyPair, Sha256, sha256, verify};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backends_agree() {
        for length in (0..200).step_by(7) {
            let bytes = vec![length; usize::from(length)];
            let (mut hash, mut other) = (Sha256::new(), portable::Sha256::new());
            for chunk in bytes.chunks(64) {
                hash.update(chunk);
                other.update(chunk);
            }
            let digest = sha256(&bytes);
            assert_eq!([hash.finish(), other.finish(), portable::sha256(&bytes)], [digest; 3]);

            let (pair, other) =
                (KeyPair::from_seed(&digest), portable::KeyPair::from_seed(&digest));
            assert_eq!(
                pair.map(|pair| (pair.public(), pair.sign(&bytes))),
                other.map(|pair| (pair.public(), pair.sign(&bytes))),
            );
        }
    }
}

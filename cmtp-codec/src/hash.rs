//! SHA-256 digests, salts, and the hashes of fields and bodies (`cmtp-spec/spec/04-hashing.md`).

use std::fmt;

use cmtp_spec::tags;

use crate::crypto::{self, Sha256};
use crate::field::Field;

/// A SHA-256 value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// The all-zero digest, used if there is nothing to hash.
    pub const ZERO: Self = Self([0; 32]);

    /// Returns the SHA-256 hash of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(crypto::sha256(bytes))
    }

    /// Returns the SHA-256 hash of the concatenation of `parts`.
    pub fn of_parts(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut hash = Sha256::new();
        parts.into_iter().for_each(|part| hash.update(part.as_ref()));
        Self(hash.finish())
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// 16 random bytes that blind a hash. A salt must not be reused (`[HSH-6]`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Salt(pub [u8; 16]);

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Salt(…)")
    }
}

/// Returns P, the leaf hash of all public fields.
pub(crate) fn public_leaf(salt: &Salt, fields: &[Field]) -> Digest {
    let mut image = Preimage::<LONG>::new(tags::PUBLIC_LEAF);
    image.bytes(&salt.0);
    image.bytes(&count16(fields.len()).to_be_bytes());
    for field in fields {
        image.field(field);
    }
    image.digest()
}

/// Returns the leaf hash of one private field.
pub fn private_leaf(salt: &Salt, field: &Field) -> Digest {
    let mut image = Preimage::<LONG>::new(tags::PRIVATE_LEAF);
    image.bytes(&salt.0);
    image.field(field);
    image.digest()
}

/// Returns R, the root hash over a layer's public leaf and private leaves, in that order.
pub(crate) fn fields_root(
    public: Digest,
    private: impl ExactSizeIterator<Item = Digest>,
) -> Digest {
    let mut image = Preimage::<LONG>::new(tags::FIELDS_ROOT);
    image.bytes(&count32(private.len() + 1).to_be_bytes());
    image.bytes(&public.0);
    for leaf in private {
        image.bytes(&leaf.0);
    }
    image.digest()
}

/// Returns B, the hash of a body.
pub fn body(salt: &Salt, body: &[u8]) -> Digest {
    let mut image = Preimage::<SHORT>::new(tags::BODY);
    image.bytes(&salt.0);
    image.bytes(&(body.len() as u64).to_be_bytes());
    image.bytes(&Digest::of(body).0);
    image.digest()
}

/// A buffered hash input. Inputs of up to `N` bytes, the common case, are hashed in one call.
pub(crate) struct Preimage<const N: usize> {
    buffer: [u8; N],
    length: usize,
    /// The running hash, once the buffer has overflowed.
    hash: Option<Sha256>,
}

impl<const N: usize> Preimage<N> {
    #[inline]
    pub(crate) fn new<const TAG: usize>(tag: [u8; TAG]) -> Self {
        let mut image = Self { buffer: [0; N], length: 0, hash: None };
        image.bytes(&tag);
        image
    }

    #[inline]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        match self.buffer.get_mut(self.length..self.length + bytes.len()) {
            Some(slot) => {
                slot.copy_from_slice(bytes);
                self.length += bytes.len();
            }
            None => self.overflow(bytes),
        }
    }

    #[cold]
    fn overflow(&mut self, bytes: &[u8]) {
        let hash = self.hash.get_or_insert_with(Sha256::new);
        hash.update(&self.buffer[..self.length]);
        self.length = 0;
        match self.buffer.get_mut(..bytes.len()) {
            Some(slot) => {
                slot.copy_from_slice(bytes);
                self.length = bytes.len();
            }
            None => hash.update(bytes),
        }
    }

    #[inline]
    fn field(&mut self, field: &Field) {
        let name = field.name.as_bytes();
        self.bytes(&count16(name.len()).to_be_bytes());
        self.bytes(name);
        self.bytes(&count32(field.value.len()).to_be_bytes());
        self.bytes(&field.value);
    }

    #[inline]
    pub(crate) fn digest(&self) -> Digest {
        let buffer = &self.buffer[..self.length];
        match &self.hash {
            None => Digest::of(buffer),
            Some(hash) => {
                let mut hash = hash.clone();
                hash.update(buffer);
                Digest(hash.finish())
            }
        }
    }
}

/// Converts a count, saturating. `registry/limits.toml` keeps every count far below the maximum,
/// and layers are validated before they are hashed.
pub(crate) fn count16(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

pub(crate) fn count32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Buffer size for leaves: eight SHA-256 blocks, which is enough for most.
pub(crate) const LONG: usize = 512;
/// Buffer size for inputs of a few digests.
pub(crate) const SHORT: usize = 128;

#[cfg(test)]
mod tests {
    use sha2::Digest as _;

    use super::*;

    #[test]
    fn preimages_of_all_lengths_match_the_sha2_crate() {
        for length in (0..3 * LONG).step_by(61) {
            let value = vec![7; length];
            let mut image = Preimage::<LONG>::new(tags::BODY);
            image.bytes(&value);
            image.bytes(&value[..length / 3]);
            let bytes = [&tags::BODY[..], &value, &value[..length / 3]].concat();
            assert_eq!(
                image.digest().0,
                <[u8; 32]>::from(sha2::Sha256::digest(&bytes)),
                "{length}"
            );
            assert_eq!(image.digest(), Digest::of(&bytes), "{length}");
        }
    }
}

//! Journal records: an entry, two encryption keys and two ciphertexts.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use bytes::{Bytes, BytesMut};

use crate::hash::Digest;
use crate::receipt::Entry;

/// The journal's record for one entry: either some layers of a message, or a note that the node
/// wrote about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The entry, which is a leaf of the log.
    pub entry: Entry,
    /// Index of the message's first entry. All records of a message share it.
    pub begin: u64,
    /// The encrypted data, which the entry does not reveal.
    pub hidden: Hidden,
}

/// A record's content and cores, each encrypted with its own key. Destroying a key erases the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hidden {
    /// The keys for both ciphertexts.
    pub keys: EncryptionKeys,
    /// The layers' encrypted cores, which are all that remains of a redacted message.
    pub cores: Bytes,
    /// The layers' encrypted frames.
    pub content: Bytes,
}

/// A record's content key and cores key. An all-zero key is destroyed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct EncryptionKeys(
    /// The content key, followed by the cores key.
    pub [u8; EncryptionKeys::LENGTH],
);

impl EncryptionKeys {
    /// Size of both keys in bytes.
    pub const LENGTH: usize = 64;
    /// The value of a destroyed key.
    pub const DESTROYED: [u8; KEY] = [0; KEY];

    /// Returns the content key.
    pub fn content(&self) -> &[u8] {
        &self.0[..KEY]
    }

    /// Returns the cores key.
    pub fn cores(&self) -> &[u8] {
        &self.0[KEY..]
    }

    /// Returns whether the content key still exists.
    pub fn has_content(&self) -> bool {
        self.content() != Self::DESTROYED
    }

    /// Returns whether the cores key still exists.
    pub fn has_cores(&self) -> bool {
        self.cores() != Self::DESTROYED
    }
}

impl std::fmt::Debug for EncryptionKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EncryptionKeys(…)")
    }
}

impl Record {
    /// Returns whether both of its keys decrypt their ciphertexts.
    pub fn is_readable(&self) -> bool {
        let Self { hidden, entry, .. } = self;
        hidden.content(&entry.seal).is_some() && hidden.cores(&entry.seal).is_some()
    }

    /// Returns whether it has a key that does not decrypt it. Only a destroyed key means an erasure.
    pub fn has_damaged_key(&self) -> bool {
        let Self { hidden, entry, .. } = self;
        hidden.keys.has_content() && hidden.content(&entry.seal).is_none()
            || hidden.keys.has_cores() && hidden.cores(&entry.seal).is_none()
    }
}

impl Hidden {
    /// The state that retention leaves: no keys and no ciphertexts.
    pub const EMPTIED: Self = Self {
        keys: EncryptionKeys([0; EncryptionKeys::LENGTH]),
        cores: Bytes::new(),
        content: Bytes::new(),
    };

    /// Returns the size of both ciphertexts and their keys, in bytes.
    pub const fn size(&self) -> usize {
        EncryptionKeys::LENGTH + self.cores.len() + self.content.len()
    }

    /// Encrypts `cores` and `content`, with the seal hash `seal` as associated data.
    ///
    /// `keys` must never be used again, because the nonce is fixed.
    ///
    /// # Errors
    /// Fails only if the crypto library rejects a plaintext, which it does above 64 GiB.
    pub fn hide(
        keys: EncryptionKeys,
        cores: &[u8],
        content: &[u8],
        seal: &Digest,
    ) -> Result<Self, Unspecified> {
        Self::hide_in_place(keys, cores, copy_of(content), seal)
    }

    /// Like [`Hidden::hide`], but overwrites `content`. It should have room for 16 more bytes.
    ///
    /// # Errors
    /// As in [`Hidden::hide`].
    pub fn hide_in_place(
        keys: EncryptionKeys,
        cores: &[u8],
        content: BytesMut,
        seal: &Digest,
    ) -> Result<Self, Unspecified> {
        let cores = encrypt(keys.cores(), copy_of(cores), seal)?;
        let content = encrypt(keys.content(), content, seal)?;
        Ok(Self { keys, cores, content })
    }

    /// Decrypts the layers' frames. Returns `None` if they are erased, the key is wrong or the
    /// ciphertext was altered.
    pub fn content(&self, seal: &Digest) -> Option<Bytes> {
        decrypt(self.keys.content(), &self.content, seal)
    }

    /// Decrypts the layers' cores. Returns `None` in the same cases as [`Hidden::content`].
    pub fn cores(&self, seal: &Digest) -> Option<Bytes> {
        decrypt(self.keys.cores(), &self.cores, seal)
    }
}

/// Returns a copy that has room for the tag.
fn copy_of(plain: &[u8]) -> BytesMut {
    let mut data = BytesMut::with_capacity(plain.len() + TAG);
    data.extend_from_slice(plain);
    data
}

fn encrypt(key: &[u8], mut data: BytesMut, seal: &Digest) -> Result<Bytes, Unspecified> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key)?);
    let tag = key.seal_in_place_separate_tag(nonce(), Aad::from(seal.0), &mut data)?;
    data.extend_from_slice(tag.as_ref());
    Ok(data.freeze())
}

fn decrypt(key: &[u8], hidden: &[u8], seal: &Digest) -> Option<Bytes> {
    if key == EncryptionKeys::DESTROYED {
        return None;
    }
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
    let mut data = hidden.to_vec();
    let length = key.open_in_place(nonce(), Aad::from(seal.0), &mut data).ok()?.len();
    data.truncate(length);
    Some(data.into())
}

/// Returns the fixed nonce, which is safe because each key encrypts only one plaintext.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

const KEY: usize = EncryptionKeys::LENGTH / 2;
const TAG: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_the_right_key_and_seal() {
        let seal = Digest([7; 32]);
        let mut hidden =
            Hidden::hide(EncryptionKeys([5; 64]), b"cores", b"content", &seal).unwrap();
        assert_eq!(hidden.content(&seal).unwrap(), "content");
        assert_eq!(hidden.cores(&seal).unwrap(), "cores");
        assert_eq!(hidden.content(&Digest::ZERO), None);
        hidden.keys.0[..KEY].fill(0);
        assert_eq!(hidden.content(&seal), None);
        assert_eq!(hidden.cores(&seal).unwrap(), "cores");
    }
}

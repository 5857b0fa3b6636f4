//! The key under which a team lists the user of an identity provider or of a shared door.

use crate::{Digest, PublicKey};

/// [TEM-9] Returns the key of a user such as `corp/ada`. Nobody has its private half.
pub fn user_key(id: &str) -> PublicKey {
    let mut digest = Digest::of(&[b"cmtp0/user", id.as_bytes()].concat());
    // About half of all hashes are valid keys.
    while PublicKey(digest.0).check().is_err() {
        digest = Digest::of(&digest.0);
    }
    PublicKey(digest.0)
}

//! Passphrase encryption with age (age-encryption.org/v1) and scrypt, for a keyring and for a
//! node's exported root key. The output is armored and works with `age -d`.
//!
//! A work factor is the binary logarithm of scrypt's N.

use std::io::{self, Read, Write};
use std::iter;

use age::armor::{ArmoredReader, ArmoredWriter, Format};
use age::secrecy::{ExposeSecret, SecretString};
use age::{DecryptError, Decryptor, Encryptor, scrypt};
use cmtp_base::text::spellings;
use zeroize::Zeroizing;

/// Returns whether the bytes are an age file, armored or not.
pub fn is_sealed(bytes: &[u8]) -> bool {
    [ARMOR, BINARY].iter().any(|head| bytes.starts_with(head))
}

/// Encrypts `text` with the normal spelling of `passphrase`. Without a work factor, age chooses one
/// that takes about a second on this machine.
///
/// # Errors
/// The encryption failed.
pub fn seal(text: &str, passphrase: &SecretString, work: Option<u8>) -> io::Result<Vec<u8>> {
    seal_under(text, spellings(passphrase.expose_secret())[0].as_str().into(), work)
}

pub(super) fn seal_under(
    text: &str,
    secret: SecretString,
    work: Option<u8>,
) -> io::Result<Vec<u8>> {
    let mut recipient = scrypt::Recipient::new(secret);
    if let Some(work) = work {
        recipient.set_work_factor(work);
    }
    let recipients = iter::once(&recipient as &dyn age::Recipient);
    let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
    let armor = ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor)?;
    let mut writer = encryptor.wrap_output(armor)?;
    writer.write_all(text.as_bytes())?;
    writer.finish()?.finish()
}

/// Decrypts a file from [`seal`] or from another age implementation, with any spelling of
/// `passphrase`. `work_max` keeps a crafted file from making that take hours.
///
/// # Errors
/// [`DecryptError::DecryptionFailed`] if the passphrase is wrong, [`DecryptError::ExcessiveWork`]
/// above `work_max`, and [`DecryptError::NoMatchingKeys`] if the file is encrypted to a key. Any
/// other error means that the file is damaged.
pub fn open(
    bytes: &[u8],
    passphrase: &SecretString,
    work_max: u8,
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    // Copied text may have more trailing newlines than age accepts.
    let bytes = if bytes.starts_with(ARMOR) { bytes.trim_ascii_end() } else { bytes };
    for spelling in spellings(passphrase.expose_secret()) {
        match open_under(bytes, spelling.as_str().into(), work_max) {
            Err(DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed) => {}
            opened => return opened,
        }
    }
    Err(DecryptError::DecryptionFailed)
}

fn open_under(
    bytes: &[u8],
    secret: SecretString,
    work_max: u8,
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    let decryptor = Decryptor::new(ArmoredReader::new(bytes))?;
    if !decryptor.is_scrypt() {
        return Err(DecryptError::NoMatchingKeys);
    }
    let mut identity = scrypt::Identity::new(secret);
    identity.set_max_work_factor(work_max);
    let mut reader = decryptor.decrypt(iter::once(&identity as &dyn age::Identity))?;
    // The plaintext is never longer than the file. A reallocation would leave a copy of it in
    // memory.
    let mut plain = Zeroizing::new(Vec::with_capacity(bytes.len()));
    reader.read_to_end(&mut plain)?;
    Ok(plain)
}

const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
const BINARY: &[u8] = b"age-encryption.org/v1";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_file_opens_up_to_the_readers_own_work_factor() {
        let file = seal("text", &"right".into(), Some(4)).unwrap();
        for work_max in [4, 22] {
            assert_eq!(*open(&file, &"right".into(), work_max).unwrap(), b"text");
        }
        let too_much = open(&file, &"right".into(), 3);
        assert!(matches!(too_much, Err(DecryptError::ExcessiveWork { required: 4, .. })));
        assert!(matches!(open(&file, &"wrong".into(), 4), Err(DecryptError::DecryptionFailed)));
    }
}

//! Passphrase encryption with age (age-encryption.org/v1) and scrypt. The output is armored and
//! works with `age -d`.

use std::io::{self, Read, Write};
use std::iter;

use age::armor::{ArmoredReader, ArmoredWriter, Format};
use age::secrecy::SecretString;
use age::{DecryptError, Decryptor, Encryptor, scrypt};
use zeroize::Zeroizing;

use crate::identity::keyring::passphrase::Passphrase;

/// An error from decrypting a file.
pub(crate) enum DecryptFailure {
    /// The passphrase is wrong.
    WrongPassphrase,
    /// The work factor is above [`WORK_MAX`].
    TooMuchWork(u8),
    /// The file is damaged or not encrypted with a passphrase.
    Malformed(String),
}

/// Returns whether the bytes are an age file, armored or not.
pub(crate) fn is_sealed(bytes: &[u8]) -> bool {
    [ARMOR, BINARY].iter().any(|head| bytes.starts_with(head))
}

/// Encrypts `text`.
pub(crate) fn seal(text: &str, passphrase: &Passphrase) -> io::Result<Vec<u8>> {
    let secret = passphrase.secrets().next();
    seal_under(text, secret.ok_or(io::ErrorKind::InvalidInput)?)
}

pub(crate) fn seal_under(text: &str, secret: SecretString) -> io::Result<Vec<u8>> {
    let mut recipient = scrypt::Recipient::new(secret);
    recipient.set_work_factor(WORK);
    let recipients = iter::once(&recipient as &dyn age::Recipient);
    let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
    let armor = ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor)?;
    let mut writer = encryptor.wrap_output(armor)?;
    writer.write_all(text.as_bytes())?;
    writer.finish()?.finish()
}

/// Decrypts a file from [`seal`] or from another age implementation.
pub(crate) fn open(
    bytes: &[u8],
    passphrase: &Passphrase,
) -> Result<Zeroizing<String>, DecryptFailure> {
    // Copied text may have more trailing newlines than age accepts.
    let bytes = if bytes.starts_with(ARMOR) { bytes.trim_ascii_end() } else { bytes };
    for secret in passphrase.secrets() {
        match open_under(bytes, secret) {
            Err(DecryptFailure::WrongPassphrase) => {}
            opened => return opened,
        }
    }
    Err(DecryptFailure::WrongPassphrase)
}

fn open_under(bytes: &[u8], secret: SecretString) -> Result<Zeroizing<String>, DecryptFailure> {
    let malformed = |error: &dyn std::fmt::Display| DecryptFailure::Malformed(error.to_string());
    let decryptor = Decryptor::new(ArmoredReader::new(bytes)).map_err(|error| malformed(&error))?;
    if !decryptor.is_scrypt() {
        let what = "encrypted to a key instead of a passphrase";
        return Err(DecryptFailure::Malformed(what.to_owned()));
    }
    let mut identity = scrypt::Identity::new(secret);
    identity.set_max_work_factor(WORK_MAX);
    let reader = decryptor.decrypt(iter::once(&identity as &dyn age::Identity));
    let mut reader = reader.map_err(|error| match error {
        DecryptError::ExcessiveWork { required, .. } => DecryptFailure::TooMuchWork(required),
        DecryptError::DecryptionFailed | DecryptError::KeyDecryptionFailed => {
            DecryptFailure::WrongPassphrase
        }
        error => malformed(&error),
    })?;
    // The plaintext is never longer than the file. A reallocation would leave a copy of it in
    // memory.
    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    reader.read_to_string(&mut text).map_err(|error| malformed(&error))?;
    Ok(text)
}

const ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";
const BINARY: &[u8] = b"age-encryption.org/v1";
/// Binary logarithm of scrypt's N: with r = 8 a guess costs 2^17 × 1 KiB = 128 MiB, and about half
/// a second.
const WORK: u8 = if cfg!(test) { 2 } else { 17 };
/// Maximum work factor: 1 GiB and a few seconds. From N = 2^24 it would take minutes.
const WORK_MAX: u8 = 20;

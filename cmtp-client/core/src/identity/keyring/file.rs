//! File access for the keyring and other secrets.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use age::DecryptError;
use cmtp_base::text;
use zeroize::Zeroizing;

use crate::identity::keyring::error::KeyringError;
use crate::identity::keyring::passphrase::Passphrase;
use crate::identity::keyring::sealed;

/// Reads a file's raw bytes. Returns `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, KeyringError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let read = File::open(path).and_then(|file| {
        let metadata = file.metadata()?;
        let capacity = usize::try_from(metadata.len().min(FILE_MAX)).unwrap_or_default();
        // Read one extra byte to detect an oversized file. Reserve up front, so that the buffer
        // never reallocates.
        bytes.reserve_exact(capacity + 1);
        file.take(FILE_MAX + 1).read_to_end(&mut bytes)?;
        Ok(is_exposed(&metadata))
    });
    let path = path.to_owned();
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(KeyringError::Io { path, source }),
        Ok(true) => Err(KeyringError::Exposed { path }),
        Ok(false) if bytes.len() as u64 > FILE_MAX => {
            Err(KeyringError::Malformed { path, what: format!("larger than {FILE_MAX} bytes") })
        }
        Ok(false) => Ok(Some(bytes)),
    }
}

/// Decodes a file and returns its text and passphrase. Calls `passphrase` only if the file is
/// encrypted.
pub(crate) fn open(
    path: &Path,
    bytes: Zeroizing<Vec<u8>>,
    passphrase: impl FnOnce(&Path) -> Result<Passphrase, KeyringError>,
) -> Result<(Zeroizing<String>, Option<Passphrase>), KeyringError> {
    let malformed = |what| KeyringError::Malformed { path: path.to_owned(), what };
    let bytes = bytes.strip_prefix(UTF8_BOM).unwrap_or(&bytes);
    if !sealed::is_sealed(bytes) {
        let text = text::decode(bytes).map_err(|error| malformed(error.to_string()))?;
        let mut text = Zeroizing::new(text.into_owned());
        // Editing or copying may have added trailing empty lines.
        let length = text.trim_end().len();
        text.truncate(length);
        return Ok((text, None));
    }
    let passphrase = passphrase(path)?;
    let plain =
        sealed::open(bytes, passphrase.secret(), WORK_MAX).map_err(|error| match error {
            DecryptError::DecryptionFailed => {
                KeyringError::WrongPassphrase { path: path.to_owned() }
            }
            DecryptError::ExcessiveWork { required, .. } => {
                KeyringError::TooMuchWork { path: path.to_owned(), factor: required }
            }
            DecryptError::NoMatchingKeys => {
                malformed("encrypted to a key instead of a passphrase".to_owned())
            }
            error => malformed(error.to_string()),
        })?;
    let mut text = Zeroizing::new(String::with_capacity(plain.len()));
    plain.as_slice().read_to_string(&mut text).map_err(|error| malformed(error.to_string()))?;
    Ok((text, Some(passphrase)))
}

/// Encodes `text` for storage, encrypted if there is a passphrase.
pub(crate) fn seal(
    path: &Path,
    text: &str,
    passphrase: Option<&Passphrase>,
) -> Result<Zeroizing<Vec<u8>>, KeyringError> {
    let bytes = match passphrase {
        Some(passphrase) => sealed::seal(text, passphrase.secret(), Some(WORK))
            .map_err(|source| KeyringError::Io { path: path.to_owned(), source })?,
        None => text.as_bytes().to_vec(),
    };
    Ok(Zeroizing::new(bytes))
}

#[cfg(unix)]
fn is_exposed(metadata: &fs::Metadata) -> bool {
    use std::os::unix::fs::MetadataExt;

    match metadata.mode() & OTHERS {
        0 => false,
        // Kubernetes mounts secrets group-readable for the process's group, and the mode can't be
        // changed there.
        GROUP_READS => !cmtp_base::platform::group_ids().contains(&metadata.gid()),
        _ => true,
    }
}

#[cfg(not(unix))]
const fn is_exposed(_metadata: &fs::Metadata) -> bool {
    false
}

/// Maximum file size: a thousand imported personas, encrypted and armored.
pub(crate) const FILE_MAX: u64 = 300_000;
/// The byte-order mark of UTF-8.
const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
/// Permission bits of group and others.
#[cfg(unix)]
const OTHERS: u32 = 0o077;
#[cfg(unix)]
const GROUP_READS: u32 = 0o040;
/// Binary logarithm of scrypt's N: with r = 8 a guess costs 2^17 × 1 KiB = 128 MiB, and about half
/// a second.
const WORK: u8 = if cfg!(test) { 2 } else { 17 };
/// Maximum work factor: 1 GiB and a few seconds. From N = 2^24 it would take minutes.
const WORK_MAX: u8 = 20;

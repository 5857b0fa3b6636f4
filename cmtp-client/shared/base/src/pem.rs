//! Certificates and private keys in PEM files.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::InconsistentKeys;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::text::{self, NotText, TextError, TextFault};

/// A function that reads a text file of at most the given size.
pub type ReadFile = fn(&Path, u64) -> Result<String, TextError>;

/// An error loading a certificate or its key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateError {
    /// A file cannot be read.
    #[error(transparent)]
    Read(#[from] TextError),
    /// A file's content is unusable.
    #[error("{}: {cause}", path.display())]
    Invalid {
        /// The file.
        path: PathBuf,
        /// The cause and the fix.
        cause: String,
    },
}

/// Like [`text::read`], but the text around PEM sections may have any encoding.
pub fn read(path: &Path, max: u64) -> Result<String, TextError> {
    let read_lossy = || {
        let mut bytes = Vec::new();
        File::open(path).ok()?.take(max).read_to_end(&mut bytes).ok()?;
        let lossy = String::from_utf8_lossy(&bytes);
        Some(text::decode(lossy.as_bytes()).ok()?.into_owned())
            .filter(|it| it.contains("-----BEGIN"))
    };
    text::read(path, max).or_else(|error| match error.fault {
        TextFault::NotText(NotText::Encoding { .. }) => read_lossy().ok_or(error),
        _ => Err(error),
    })
}

/// Reads a file that has at least one certificate.
pub fn certificates(
    path: &Path,
    read_file: ReadFile,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    parse_certificates(path, &read_pem(path, read_file)?)
}

/// Reads a chain to send. It may be in OpenSSL's form with trust settings, which are dropped. For
/// certificates to trust that would be wrong, because the settings may forbid their use.
fn own_chain(
    path: &Path,
    read_file: ReadFile,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let text = read_pem(path, read_file)?.replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----");
    let bare = |der: CertificateDer<'static>| {
        first_element(&der).map(|it| it.to_vec().into()).unwrap_or(der)
    };
    Ok(parse_certificates(path, &text)?.into_iter().map(bare).collect())
}

/// Returns the DER element at the start of `der`, if it has a certificate's tag and form of length.
fn first_element(der: &[u8]) -> Option<&[u8]> {
    match *der {
        [0x30, 0x81, length, ..] => der.get(..3 + usize::from(length)),
        [0x30, 0x82, high, low, ..] => der.get(..4 + usize::from(u16::from_be_bytes([high, low]))),
        _ => None,
    }
}

fn parse_certificates(
    path: &Path,
    text: &str,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|error| invalid(path, format!("invalid PEM: {error}")))?;
    if chain.is_empty() {
        let cause = "there is no certificate in it; expected a line BEGIN CERTIFICATE";
        return Err(invalid(path, cause.to_owned()));
    }
    Ok(chain)
}

/// Reads a certificate chain and the private key of its first certificate.
pub fn certified_key(
    chain_path: &Path,
    key_path: &Path,
    read_file: ReadFile,
) -> Result<CertifiedKey, CertificateError> {
    let chain = own_chain(chain_path, read_file)?;
    let key = read_pem(key_path, read_file)?;
    if key.contains("BEGIN ENCRYPTED") || key.contains("Proc-Type: 4,ENCRYPTED") {
        let cause = "the key is encrypted; decrypt it: openssl pkey -in FILE -out key.pem";
        return Err(invalid(key_path, cause.to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|error| invalid(key_path, format!("there is no private key in it: {error}")))?;
    // Some tools write PKCS #8 under the label of another format.
    let key = PrivateKeyDer::try_from(key.secret_der().to_vec()).unwrap_or(key);
    CertifiedKey::from_der(chain, key, &default_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            let chain = chain_path.display();
            invalid(key_path, format!("it is not the key of the first certificate in {chain}"))
        }
        rustls::Error::InvalidCertificate(_) => {
            invalid(chain_path, format!("expected an X.509 v3 certificate: {error}"))
        }
        _ => invalid(key_path, format!("unsupported key: {error}")),
    })
}

/// Reads a PEM file. It may be indented, as in a YAML file, or joined from files that lack a final
/// line break.
fn read_pem(path: &Path, read_file: ReadFile) -> Result<String, CertificateError> {
    let text = read_file(path, FILE_MAX).map_err(|error| match error.fault {
        TextFault::NotText(_) => {
            let cause = "it is not PEM; convert a DER or PKCS #12 file with openssl".to_owned();
            CertificateError::Invalid { path: path.to_owned(), cause }
        }
        _ => error.into(),
    })?;
    let text = text.replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

fn invalid(path: &Path, cause: String) -> CertificateError {
    CertificateError::Invalid { path: path.to_owned(), cause }
}

/// Maximum size of a PEM file, in bytes.
pub const FILE_MAX: u64 = 1 << 20;

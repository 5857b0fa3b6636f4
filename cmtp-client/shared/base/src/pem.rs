//! Certificates and private keys in PEM files.

mod trust_settings;

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use webpki::anchor_from_trusted_cert;

use crate::text::{self, LineFault, NotText, TextError, TextFault};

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
        TextFault::NotText(NotText { fault: LineFault::NotUtf8, .. }) => read_lossy().ok_or(error),
        _ => Err(error),
    })
}

/// Reads the certificates to trust for servers, of which there must be one. It skips those whose
/// OpenSSL trust settings forbid that use.
pub fn trusted(
    path: &Path,
    read_file: ReadFile,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let allowed = |section: &CertificateDer<'_>| {
        let (certificate, settings) = trust_settings::split(section);
        trust_settings::allow_servers(settings).then(|| CertificateDer::from(certificate.to_vec()))
    };
    let trusted: Vec<_> = sections(path, read_file)?.iter().filter_map(allowed).collect();
    if trusted.is_empty() {
        let cause = "its trust settings forbid server authentication, or it is damaged; \
                     check it with openssl x509 -text -in FILE";
        return Err(invalid(path, cause.to_owned()));
    }
    // A system's bundle may have a few that do not parse.
    if trusted.iter().all(|it| anchor_from_trusted_cert(it).is_err()) {
        return Err(invalid(path, DAMAGED.to_owned()));
    }
    Ok(trusted)
}

/// Reads a chain to send, which is not empty. It drops any OpenSSL trust settings.
pub fn chain(
    path: &Path,
    read_file: ReadFile,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let bare = |section: &CertificateDer<'_>| trust_settings::split(section).0.to_vec().into();
    Ok(sections(path, read_file)?.iter().map(bare).collect())
}

/// Returns the content of each section with a certificate, of which there must be one.
fn sections(
    path: &Path,
    read_file: ReadFile,
) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let text = read_pem(path, read_file)?.replace(" TRUSTED CERTIFICATE-----", " CERTIFICATE-----");
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    match chain {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        Err(error) if text.contains("BEGIN CERTIFICATE") => {
            Err(invalid(path, format!("invalid PEM: {error}")))
        }
        _ => {
            let cause = "there is no certificate in it; expected a line BEGIN CERTIFICATE";
            Err(invalid(path, cause.to_owned()))
        }
    }
}

/// Reads a certificate chain and the private key of its first certificate, which must be X.509 v3.
pub fn certified_key(
    chain_path: &Path,
    key_path: &Path,
    read_file: ReadFile,
) -> Result<CertifiedKey, CertificateError> {
    let key = client_key(chain_path, key_path, read_file)?;
    if let Err(error) = key.end_entity_cert().and_then(ParsedCertificate::try_from) {
        return Err(invalid(chain_path, format!("expected an X.509 v3 certificate: {error}")));
    }
    Ok(key)
}

/// Like [`certified_key`], but also accepts X.509 v1, which `openssl x509 -req` makes by default.
/// The server decides whether that will do.
pub fn client_key(
    chain_path: &Path,
    key_path: &Path,
    read_file: ReadFile,
) -> Result<CertifiedKey, CertificateError> {
    let chain = chain(chain_path, read_file)?;
    let key = read_pem(key_path, read_file)?;
    if key.contains("BEGIN ENCRYPTED") || key.contains("Proc-Type: 4,ENCRYPTED") {
        let cause = "the key is encrypted; decrypt it: openssl pkey -in FILE -out key.pem";
        return Err(invalid(key_path, cause.to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|error| invalid(key_path, format!("there is no private key in it: {error}")))?;
    // Some tools write PKCS #8 under the label of another format.
    let key = PrivateKeyDer::try_from(key.secret_der().to_vec()).unwrap_or(key);
    let key = (default_provider().key_provider.load_private_key(key))
        .map_err(|error| invalid(key_path, format!("unsupported key: {error}")))?;
    // Only webpki's parser for trust anchors reads v1. It omits the header of the public key.
    let own = chain.first().and_then(|it| anchor_from_trusted_cert(it).ok());
    let own = own.ok_or_else(|| invalid(chain_path, DAMAGED.to_owned()))?;
    if key.public_key().is_some_and(|it| !it.ends_with(&own.subject_public_key_info)) {
        let chain = chain_path.display();
        return Err(invalid(
            key_path,
            format!("it is not the key of the first certificate in {chain}"),
        ));
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Reads a PEM file. It may be indented, as in a YAML file, or joined from files that lack a final
/// line break.
fn read_pem(path: &Path, read_file: ReadFile) -> Result<String, CertificateError> {
    let text = read_file(path, FILE_MAX).map_err(|error| match error.fault {
        TextFault::NotText(NotText { fault: LineFault::NotUtf8 | LineFault::Nul, .. }) => {
            let cause =
                "it is not PEM in UTF-8; convert a DER or PKCS #12 file with openssl".to_owned();
            CertificateError::Invalid { path: path.to_owned(), cause }
        }
        _ => error.into(),
    })?;
    let text = text.replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

fn invalid(path: &Path, cause: String) -> CertificateError {
    CertificateError::Invalid { path: path.to_owned(), cause }
}

const DAMAGED: &str = "its certificate is damaged; copy the file again";
/// Maximum size of a PEM file, in bytes.
pub const FILE_MAX: u64 = 1 << 20;

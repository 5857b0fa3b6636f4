//! The door's TLS certificate, which follows its files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cmtp_base::text::{self, TextError, TextFault};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{InconsistentKeys, RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::storage::lock;

/// A certificate chain and its private key, from two PEM files.
#[derive(Debug)]
pub struct Certificate {
    chain: PathBuf,
    key: PathBuf,
    read_file: ReadFile,
    current: Mutex<Arc<CertifiedKey>>,
    /// The error of the last reload.
    trouble: Mutex<Option<String>>,
}

/// A function that reads a text file of at most the given size.
type ReadFile = fn(&Path, u64) -> Result<String, TextError>;

impl Certificate {
    /// Loads the files. `chain` begins with the door's own certificate.
    ///
    /// # Errors
    /// [`CertificateError`] names the file and the cause.
    pub fn load(chain: PathBuf, key: PathBuf) -> Result<Self, CertificateError> {
        Self::load_with(chain, key, text::read)
    }

    /// Like [`Certificate::load`], with a function that reads each file, such as with other rights.
    ///
    /// # Errors
    /// [`CertificateError`] names the file and the cause.
    pub fn load_with(
        chain: PathBuf,
        key: PathBuf,
        read_file: ReadFile,
    ) -> Result<Self, CertificateError> {
        let current = Mutex::new(Arc::new(read(&chain, &key, read_file)?));
        Ok(Self { chain, key, read_file, current, trouble: Mutex::default() })
    }

    /// Loads the files again, and returns whether they are in use. Invalid ones change nothing, so a
    /// renewal may replace one file after the other.
    pub(super) fn reload(&self) -> bool {
        let result =
            read(&self.chain, &self.key, self.read_file).map_err(|error| error.to_string());
        let before = std::mem::replace(&mut *lock(&self.trouble), result.as_ref().err().cloned());
        match result {
            Ok(new) if new.cert == lock(&self.current).cert => {}
            Ok(new) => {
                *lock(&self.current) = Arc::new(new);
                tracing::info!(file = %self.chain.display(), "loaded a new certificate");
            }
            Err(error) => {
                if before.as_ref() != Some(&error) {
                    tracing::warn!("the previous certificate stays in use: {error}");
                }
                return false;
            }
        }
        true
    }

    /// Returns the end of the certificate's validity, in seconds since 1970.
    pub(super) fn expires(&self) -> Option<u64> {
        let current = Arc::clone(&lock(&self.current));
        let own = ParsedCertificate::try_from(current.cert.first()?).ok()?;
        // rustls reveals the date only in this error.
        let (never, roots) =
            (UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX)), RootCertStore::empty());
        match verify_server_cert_signed_by_trust_anchor(&own, &roots, &[], never, &[]) {
            Err(rustls::Error::InvalidCertificate(rustls::CertificateError::ExpiredContext {
                not_after,
                ..
            })) => Some(not_after.as_secs()),
            _ => None,
        }
    }

    /// Returns the warning for a certificate that has expired at `now`, in seconds since 1970.
    pub(super) fn expiry_warning(&self, now: u64) -> Option<String> {
        let end =
            jiff::Timestamp::from_second(self.expires().filter(|end| *end < now)?.try_into().ok()?)
                .ok()?;
        Some(format!(
            "the certificate in {} expired at {end}, so clients reject it; renew it",
            self.chain.display()
        ))
    }

    pub(super) fn acceptor(self: Arc<Self>) -> Result<TlsAcceptor, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(self);
        config.alpn_protocols = vec![HTTP2.to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        config.ticketer = Ticketer::new()?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&lock(&self.current)))
    }
}

/// An error loading a [`Certificate`].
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

fn read(
    chain_path: &Path,
    key_path: &Path,
    read_file: ReadFile,
) -> Result<CertifiedKey, CertificateError> {
    let invalid = |path: &Path, cause| CertificateError::Invalid { path: path.to_owned(), cause };
    let chain = read_pem(chain_path, read_file)?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let chain = chain.map_err(|error| invalid(chain_path, format!("invalid PEM: {error}")))?;
    if chain.is_empty() {
        let cause = "there is no certificate in it; expected a line BEGIN CERTIFICATE";
        return Err(invalid(chain_path, cause.to_owned()));
    }
    let key = read_pem(key_path, read_file)?;
    if key.contains("BEGIN ENCRYPTED") || key.contains("Proc-Type: 4,ENCRYPTED") {
        let cause = "the key is encrypted; decrypt it: openssl pkey -in FILE -out key.pem";
        return Err(invalid(key_path, cause.to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|error| invalid(key_path, format!("there is no private key in it: {error}")))?;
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

/// The ALPN name of HTTP/2.
pub(super) const HTTP2: &[u8] = b"h2";
const FILE_MAX: u64 = 1 << 20;

//! The door's TLS certificate, which follows its files.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::text;
use parking_lot::Mutex;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use tokio_rustls::TlsAcceptor;

use crate::pem::{CertificateError, ReadFile, certified_key};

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
        let current = Mutex::new(Arc::new(certified_key(&chain, &key, read_file)?));
        Ok(Self { chain, key, read_file, current, trouble: Mutex::default() })
    }

    /// Loads the files again, and returns whether they are in use. Invalid ones change nothing, so a
    /// renewal may replace one file after the other.
    pub(super) fn reload(&self) -> bool {
        let result = certified_key(&self.chain, &self.key, self.read_file)
            .map_err(|error| error.to_string());
        let before = std::mem::replace(&mut *self.trouble.lock(), result.as_ref().err().cloned());
        match result {
            Ok(new) if new.cert == self.current.lock().cert => {}
            Ok(new) => {
                *self.current.lock() = Arc::new(new);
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
        let current = Arc::clone(&self.current.lock());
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
        Some(Arc::clone(&self.current.lock()))
    }
}

/// The ALPN name of HTTP/2.
pub(super) const HTTP2: &[u8] = b"h2";

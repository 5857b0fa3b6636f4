//! The verification of servers, for outgoing HTTP and NATS connections, and the detection of a TLS client.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, io, iter};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};

use crate::pem;

/// A client's TLS configuration that lacks only its own certificate.
pub type ClientBuilder = ConfigBuilder<ClientConfig, WantsClientCert>;

/// The certificates that a client trusts: those of authorities, or the servers' own.
#[derive(Debug)]
pub struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trusted {
    /// Trusts these certificates, except any that do not parse.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().filter(|it| is_authority(it)).cloned());
        Self { certificates, roots }
    }
}

/// Returns the system's root certificates, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`.
pub fn system_roots() -> Vec<CertificateDer<'static>> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    // The library skips the forms of PEM that only our reader accepts.
    if let Some(file) = env::var_os("SSL_CERT_FILE") {
        roots.extend(pem::trusted(Path::new(&file), pem::read).unwrap_or_default());
        roots.sort_unstable_by(|a, b| a.cmp(b));
        roots.dedup();
    }
    roots
}

/// Starts the configuration of a client that trusts `certificates`.
///
/// # Errors
/// If the crypto library supports no safe version of TLS.
pub fn client(certificates: Vec<CertificateDer<'static>>) -> Result<ClientBuilder, rustls::Error> {
    let trusted = Arc::new(Trusted::new(certificates));
    client_with(move || Ok(Arc::clone(&trusted)))
}

/// Like [`client`], but calls `trusted` in each full handshake, which fails if that does.
///
/// # Errors
/// As [`client`].
pub fn client_with(
    trusted: impl Fn() -> Result<Arc<Trusted>, rustls::Error> + Send + Sync + 'static,
) -> Result<ClientBuilder, rustls::Error> {
    let provider = Arc::new(default_provider());
    let verifier = Verifier { trusted, algorithms: provider.signature_verification_algorithms };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Returns whether the first bytes of a connection are those of a TLS client.
pub const fn is_handshake(start: &[u8]) -> bool {
    // The record type `handshake` (RFC 8446, section 5.1).
    matches!(start, [0x16, ..])
}

/// Returns the TLS error that caused `error`, if there is one.
pub fn cause<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // The `source` of an I/O error skips the error that it wraps.
    let inner = |&error: &&'a (dyn Error + 'static)| match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|it| it as &(dyn Error + 'static)),
        None => error.source(),
    };
    iter::successors(Some(error), inner).find_map(|cause| cause.downcast_ref())
}

/// The usual verification, which also accepts a server's certificate that is itself trusted.
///
/// `openssl req -x509` marks a self-signed certificate as an authority, and rustls accepts no
/// authority as a server.
struct Verifier<F> {
    trusted: F,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<F> ServerCertVerifier for Verifier<F>
where
    F: Fn() -> Result<Arc<Trusted>, rustls::Error> + Send + Sync,
{
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let trusted = (self.trusted)()?;
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &trusted.roots,
            intermediates,
            now,
            algorithms,
        ) {
            // The dates are checked first, so an expired certificate has another error.
            Err(rustls::Error::InvalidCertificate(error)) if is_unknown_issuer(&error) => {
                if !trusted.certificates.contains(own) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            chained => chained?,
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl<F> fmt::Debug for Verifier<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

/// Whether a trusted certificate may issue others. A server's own may not, or its key could impersonate
/// any other server.
fn is_authority(certificate: &CertificateDer<'_>) -> bool {
    // Only X.509 v3 can say so.
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return true };
    // webpki reveals the basic constraints only in an error, and checks the dates first.
    let verify_at = |time| {
        verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], time, &[])
    };
    let mut result = verify_at(UnixTime::since_unix_epoch(Duration::ZERO));
    if let Err(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
        not_before,
        ..
    })) = result
    {
        result = verify_at(not_before);
    }
    matches!(result, Err(rustls::Error::InvalidCertificate(error)) if is_authority_as_server(&error))
}

/// Whether no trusted authority has issued a certificate, which may be an authority's own.
fn is_unknown_issuer(error: &CertificateError) -> bool {
    *error == CertificateError::UnknownIssuer || is_authority_as_server(error)
}

fn is_authority_as_server(error: &CertificateError) -> bool {
    let CertificateError::Other(other) = error else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

//! The client's TLS configuration. See `cmtp-spec/spec/09-quic.md`.

use std::sync::Arc;

use cmtp_codec::PublicKey;
use quinn::crypto::rustls::{NoInitialCipherSuite, QuicClientConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerIncompatible, SignatureScheme};

use crate::trust::Certificate;

/// A verifier that accepts any Ed25519 certificate, or one that a certificate authority attests.
///
/// The handshake only proves that the peer holds the key. For a resumed session, the original
/// handshake did. The key list later proves that the key is the node's ([`crate::Trust`]).
#[derive(Debug)]
pub(crate) struct NodeVerifier {
    authorities: Option<Arc<WebPkiServerVerifier>>,
    required: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl NodeVerifier {
    /// Creates a verifier that consults `authorities`, if any. If `required` is set, they must
    /// accept the certificate.
    pub(crate) fn new(
        provider: &CryptoProvider,
        authorities: Option<Arc<WebPkiServerVerifier>>,
        required: bool,
    ) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        Self { authorities, required, algorithms }
    }

    /// Evaluates the certificate chain of `host` after the handshake. For a resumed session, this
    /// is the original chain, checked at the current time.
    pub(crate) fn certificate(&self, chain: &[CertificateDer<'_>], host: &str) -> Certificate {
        let Some((end_entity, intermediates)) = chain.split_first() else {
            return Certificate { key: None, attested: false };
        };
        let name = ServerName::try_from(host).ok();
        // [IDY-9] A client MUST verify the node again, at the time of the new connection.
        let attested = name.is_some_and(|name| {
            self.verify_with_authorities(end_entity, intermediates, &name, &[], UnixTime::now())
                .is_ok()
        });
        Certificate { key: ed25519_key(end_entity).ok().flatten(), attested }
    }

    /// Verifies a certificate against the certificate authorities.
    fn verify_with_authorities(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<(), Error> {
        match &self.authorities {
            Some(authorities) => authorities
                .verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
                .map(|_valid| ()),
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.verify_with_authorities(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        let attested = verified.is_ok();
        if self.required {
            verified?;
        }
        // [QUI-3] A node's certificate has one of its Ed25519 TLS keys, or is attested by an
        // authority.
        if !attested && ed25519_key(end_entity)?.is_none() {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOfferedOrEnabled.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Builds the QUIC TLS configuration with `verifier`.
pub(crate) fn quic_config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<NodeVerifier>,
    resumption: Resumption,
    alpn: &str,
) -> Result<QuicClientConfig, TlsError> {
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    // [QUI-1] Both sides MUST negotiate the ALPN `cmtp/0`.
    config.alpn_protocols = vec![alpn.as_bytes().to_vec()];
    // [QUI-2] 0-RTT data MUST NOT be sent.
    config.enable_early_data = false;
    config.resumption = resumption;
    Ok(QuicClientConfig::try_from(config)?)
}

/// An error from configuring TLS. It indicates a bug in this crate or a faulty build.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The crypto library lacks TLS 1.3.
    #[error("TLS: {0}")]
    Tls(#[from] Error),
    /// The crypto library lacks QUIC's initial cipher suite.
    #[error("QUIC: {0}")]
    Quic(#[from] NoInitialCipherSuite),
}

/// Returns the certificate's key, or `None` if it is not an Ed25519 key.
fn ed25519_key(certificate: &CertificateDer<'_>) -> Result<Option<PublicKey>, Error> {
    let info = ParsedCertificate::try_from(certificate)?.subject_public_key_info();
    let key = info.strip_prefix(ED25519_KEY_INFO).and_then(|key| key.try_into().ok());
    Ok(key.map(PublicKey))
}

/// DER of a SubjectPublicKeyInfo for Ed25519, up to the 32 bytes of the key: RFC 8410 section 4.
const ED25519_KEY_INFO: &[u8] =
    &[0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

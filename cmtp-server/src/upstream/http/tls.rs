//! TLS to an upstream: trust, the client certificate, and the causes of failed handshakes.

use std::error::Error;
use std::sync::Arc;
use std::{io, iter};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use tokio_rustls::TlsConnector;

use crate::config::TlsFiles;
use crate::upstream::http::tickets::Tickets;

/// Builds a connector that trusts the route's certificates, or else the system's or those in
/// `SSL_CERT_FILE`.
pub(super) fn connector(files: TlsFiles) -> Result<TlsConnector, rustls::Error> {
    let trusted = files.trusted.unwrap_or_else(|| rustls_native_certs::load_native_certs().certs);
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    let provider = Arc::new(default_provider());
    let verifier =
        Verifier { trusted, roots, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let config = match files.client {
        Some(client) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(client))),
        None => builder.with_no_client_auth(),
    };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns a connector with the same settings, and an empty store of sessions.
pub(super) fn with_new_tickets(connector: &TlsConnector) -> TlsConnector {
    let mut config = ClientConfig::clone(connector.config());
    config.resumption = Resumption::store(Arc::new(Tickets::default()));
    TlsConnector::from(Arc::new(config))
}

/// The usual verification, which also accepts a server's certificate that is itself trusted.
///
/// `openssl req -x509` marks a self-signed certificate as an authority, and rustls accepts no
/// authority as a server.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            algorithms,
        ) {
            // The dates are checked first, so an expired certificate has another error.
            Err(rustls::Error::InvalidCertificate(error))
                if is_unknown_issuer(&error) && self.trusted.contains(own) => {}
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

/// Whether no trusted authority has issued a certificate, which may be an authority's own.
fn is_unknown_issuer(error: &CertificateError) -> bool {
    match error {
        CertificateError::Other(other) => {
            matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        error => *error == CertificateError::UnknownIssuer,
    }
}

/// Returns the cause and the fix of a handshake that failed with `error`. They name no host, so a
/// caller may see them.
pub(super) fn handshake_failure(error: &io::Error) -> Option<&'static str> {
    use CertificateError as Own;
    let error = tls_error(error)?;
    Some(match error {
        rustls::Error::InvalidCertificate(error) => match error {
            _ if is_unknown_issuer(error) => {
                "its certificate is not trusted; name it or its authority in tls.ca"
            }
            Own::Expired | Own::ExpiredContext { .. } => "its certificate has expired",
            Own::NotValidYet | Own::NotValidYetContext { .. } => "its certificate is not valid yet",
            Own::NotValidForName | Own::NotValidForNameContext { .. } => {
                "its certificate is for another name; set tls.server-name to one of its subjectAltName"
            }
            _ => "its certificate is invalid",
        },
        rustls::Error::InvalidMessage(_) => "it does not speak TLS; use http:// in the route",
        rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol) => OTHER_PROTOCOL,
        _ => client_rejection(error).unwrap_or("it rejects the handshake"),
    })
}

/// Returns the cause if the server has rejected the node's certificate. In TLS 1.3 the node learns
/// that only after it has sent a request, which the server discards.
pub(super) fn late_handshake_failure(error: &(dyn Error + 'static)) -> Option<&'static str> {
    client_rejection(tls_error(error)?)
}

fn client_rejection(error: &rustls::Error) -> Option<&'static str> {
    use AlertDescription as Alert;
    match error {
        rustls::Error::AlertReceived(Alert::CertificateRequired) => {
            Some("it requires a client certificate; set tls.cert and tls.key")
        }
        rustls::Error::AlertReceived(Alert::HandshakeFailure) => Some(
            "it rejects the handshake; if it requires a client certificate, set tls.cert and tls.key",
        ),
        rustls::Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => Some("it rejects the node's client certificate; check tls.cert"),
        _ => None,
    }
}

fn tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    causes.find_map(|cause| cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref())
}

pub(super) const OTHER_PROTOCOL: &str =
    "it does not offer this version of HTTP; gRPC and a route with http2 need HTTP/2";

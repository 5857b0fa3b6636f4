//! The outer TLS of a tunnel.

use std::io;
use std::sync::Arc;

use cmtp_base::tls;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::connection::tunnel::Listener;

/// A verifier for a listener that needs no certificate. The QUIC handshake in the tunnel authenticates the node.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _own: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}

pub(super) async fn connect(
    stream: TcpStream,
    listener: &Listener<'_>,
) -> io::Result<TlsStream<TcpStream>> {
    let roots = if listener.needs_certificate { tls::system_roots() } else { Vec::new() };
    // [IDY-7] Each tunnel has its own configuration, so no ticket links two personas.
    let mut config = tls::client(roots).map_err(io::Error::other)?.with_no_client_auth();
    if !listener.needs_certificate {
        config.dangerous().set_certificate_verifier(Arc::new(AnyCertificate));
    }
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let name = ServerName::try_from(listener.host.to_owned()).map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

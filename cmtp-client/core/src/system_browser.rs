//! What a browser has in place of an operating system: its own cryptography, and no sockets or authorities.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use cmtp_codec::{Digest, PublicKey};
use quinn::Endpoint;
pub(crate) use ring::{aead, error, hmac, rand};
use rustls::SignatureScheme;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::ring::{cipher_suite, kx_group};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};

/// A mark that a page cannot set.
#[derive(Debug)]
pub(crate) enum LocalMark {}

impl LocalMark {
    pub(crate) fn set(_exporter_digest: &Digest) -> io::Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// Returns the call with which the user accepts the current log of `node`.
pub(crate) fn accept_command(node: &PublicKey) -> String {
    format!("acceptLog(\"{node}\")")
}

pub(crate) async fn lookup(_host: &str, _port: u16) -> io::Result<Vec<SocketAddr>> {
    Err(no_udp())
}

pub(crate) fn udp_endpoint(_local: SocketAddr) -> io::Result<Endpoint> {
    Err(no_udp())
}

fn no_udp() -> io::Error {
    io::Error::new(ErrorKind::Unsupported, "a browser has no UDP")
}

/// Returns the algorithms of TLS.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but AWS-LC does not build here"
)]
pub(crate) fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        // WebAssembly has no instructions for AES, which QUIC needs for its first packets.
        cipher_suites: vec![
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS13_AES_128_GCM_SHA256,
        ],
        kx_groups: vec![kx_group::X25519],
        signature_verification_algorithms: SIGNATURES,
        ..rustls::crypto::ring::default_provider()
    })
}

/// Returns `None`, because a browser does not reveal its authorities.
pub(crate) fn authorities(_provider: Arc<CryptoProvider>) -> Option<Arc<WebPkiServerVerifier>> {
    None
}

/// [QUI-3] Without authorities, only a certificate with an Ed25519 key can pass.
static SIGNATURES: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[webpki::ring::ED25519],
    mapping: &[(SignatureScheme::ED25519, &[webpki::ring::ED25519])],
};

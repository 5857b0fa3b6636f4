//! The sockets, cryptography and certificate authorities of an operating system.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;

pub(crate) use aws_lc_rs::{aead, error, hmac, rand};
pub(crate) use cmtp_base::LocalMark;
use cmtp_base::{enlarge_buffers, runtime};
use cmtp_codec::PublicKey;
use quinn::{Endpoint, EndpointConfig};
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::crypto::CryptoProvider;

/// Returns the command with which the user accepts the current log of `node`.
pub(crate) fn accept_command(node: &PublicKey) -> String {
    format!("cmtp audit accept {node}")
}

/// Resolves a host name.
pub(crate) async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host((host, port)).await?.collect())
}

/// Opens a UDP socket at `local`, for outgoing connections.
pub(crate) fn udp_endpoint(local: SocketAddr) -> io::Result<Endpoint> {
    let socket = UdpSocket::bind(local)?;
    enlarge_buffers(&socket);
    Endpoint::new(EndpointConfig::default(), None, socket, runtime::quic())
}

/// Returns the algorithms of TLS.
pub(crate) fn tls_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Loads the system's certificate authorities. Returns `None` if there are no usable ones.
pub(crate) fn authorities(provider: Arc<CryptoProvider>) -> Option<Arc<WebPkiServerVerifier>> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok()
}

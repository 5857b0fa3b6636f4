//! Connection setup for HTTP services: TCP, TLS and Unix sockets.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::config::HttpServer;

/// The sending half of one connection.
pub(super) type Sender = SendRequest<Full<Bytes>>;

/// An upstream server. Connections are direct; proxy variables are ignored.
pub(super) struct Server {
    address: ServerAddress,
    /// The value of the `host` header.
    pub(super) host: HeaderValue,
    /// The scheme and authority, such as `http://127.0.0.1:8080`.
    pub(super) origin: String,
}

enum ServerAddress {
    Tcp { host: String, port: u16, tls: Option<TlsConnector> },
    Unix(PathBuf),
}

impl Server {
    pub(super) fn new(server: &HttpServer) -> Result<Self, rustls::Error> {
        let (address, scheme, authority) = match server {
            HttpServer::Tcp { host, port, is_tls, authority } => {
                let (host, port) = (host.clone(), *port);
                let address = ServerAddress::Tcp { host, port, tls: is_tls.then(tls).transpose()? };
                (address, if *is_tls { "https" } else { "http" }, authority.as_str())
            }
            HttpServer::Unix(path) => (ServerAddress::Unix(path.clone()), "http", LOCALHOST),
        };
        // The authority was parsed from a URL, so it is a valid value.
        let host = authority.parse().unwrap_or(HeaderValue::from_static(LOCALHOST));
        Ok(Self { address, host, origin: format!("{scheme}://{authority}") })
    }

    pub(super) async fn connect(&self) -> io::Result<Sender> {
        match &self.address {
            ServerAddress::Tcp { host, port, tls } => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                stream.set_nodelay(true)?;
                let Some(tls) = tls else { return handshake(stream).await };
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                handshake(tls.connect(name, stream).await?).await
            }
            ServerAddress::Unix(path) => handshake(UnixStream::connect(path).await?).await,
        }
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Sender> {
    let result = http1::handshake(TokioIo::new(stream)).await;
    let (sender, connection) = result.map_err(io::Error::other)?;
    // The task exits when the sender is dropped or the server closes the connection. A pending
    // request receives the error.
    tokio::spawn(async move { connection.await.ok() });
    Ok(sender)
}

/// Builds a TLS connector that trusts the system's certificate authorities, or those in
/// `SSL_CERT_FILE`.
fn tls() -> Result<TlsConnector, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

const LOCALHOST: &str = "localhost";

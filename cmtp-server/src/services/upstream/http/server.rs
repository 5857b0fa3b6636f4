//! Connection setup for HTTP services: TCP, TLS and Unix sockets.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_spec::limits;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::Scheme;
use hyper::{Request, Response, Uri, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;

use crate::config::HttpServer;

pub(super) type HttpRequest = Request<Full<Bytes>>;

/// The sending half of one connection. It carries one request at a time, also with HTTP/2, so that
/// a slow reader or a server's stream limit cannot delay other callers.
pub(super) enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2 { sender: http2::SendRequest<Full<Bytes>>, scheme: Scheme },
}

impl Sender {
    pub(super) async fn send(
        &mut self,
        mut request: HttpRequest,
    ) -> Result<Response<Incoming>, TrySendError<HttpRequest>> {
        match self {
            Self::Http1(sender) => sender.try_send_request(request).await,
            Self::Http2 { sender, scheme } => {
                // RFC 9113 section 8.3.1: `:authority` replaces `host`.
                let host = request.headers_mut().remove(HOST);
                let mut parts = request.uri().clone().into_parts();
                parts.scheme = Some(scheme.clone());
                parts.authority = host.and_then(|host| host.as_bytes().try_into().ok());
                // Without an authority, the connection rejects the request.
                *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
                sender.try_send_request(request).await
            }
        }
    }

    pub(super) async fn ready(&mut self) -> hyper::Result<()> {
        match self {
            Self::Http1(sender) => sender.ready().await,
            Self::Http2 { sender, .. } => sender.ready().await,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Http1(sender) => sender.is_closed(),
            Self::Http2 { sender, .. } => sender.is_closed(),
        }
    }

    pub(super) const fn version(&self) -> Version {
        match self {
            Self::Http1(_) => Version::HTTP_11,
            Self::Http2 { .. } => Version::HTTP_2,
        }
    }
}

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

    /// Opens a connection. Without TLS, HTTP/2 starts with prior knowledge.
    pub(super) async fn connect(&self, version: Version) -> io::Result<Sender> {
        match &self.address {
            ServerAddress::Tcp { host, port, tls } => {
                let stream = TcpStream::connect((host.as_str(), *port)).await?;
                stream.set_nodelay(true)?;
                let Some(tls) = tls else { return handshake(stream, version, Scheme::HTTP).await };
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                let alpn: &[u8] = if version == Version::HTTP_2 { b"h2" } else { b"http/1.1" };
                let stream = tls.with_alpn(vec![alpn.to_vec()]).connect(name, stream).await?;
                handshake(stream, version, Scheme::HTTPS).await
            }
            ServerAddress::Unix(path) => {
                handshake(UnixStream::connect(path).await?, version, Scheme::HTTP).await
            }
        }
    }
}

/// Starts HTTP on `stream`. The connection's task exits when the sender is dropped or the server
/// closes the connection. A pending request receives the error.
async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    version: Version,
    scheme: Scheme,
) -> io::Result<Sender> {
    let stream = TokioIo::new(stream);
    if version != Version::HTTP_2 {
        let (sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        tokio::spawn(async move { connection.await.ok() });
        return Ok(Sender::Http1(sender));
    }
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.max_header_list_size(limits::LAYER_FRAME_MAX as u32);
    // [LIM-10] The window is memory that no budget covers.
    builder.initial_stream_window_size(limits::STREAM_WINDOW as u32);
    let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
    tokio::spawn(async move { connection.await.ok() });
    Ok(Sender::Http2 { sender, scheme })
}

/// Builds a TLS connector that trusts the system's certificate authorities, or those in
/// `SSL_CERT_FILE`.
fn tls() -> Result<TlsConnector, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(TlsConnector::from(Arc::new(config.with_root_certificates(roots).with_no_client_auth())))
}

const LOCALHOST: &str = "localhost";

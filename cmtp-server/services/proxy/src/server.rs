//! Connections to an HTTP service over TCP, TLS or a Unix socket, and the sending of a request on one.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::{Proxy, ProxyError, ProxyUse};
use cmtp_client_door::spell_handshake;
use cmtp_server_core::config::{HttpRoute, HttpRouteError, HttpServer};
use cmtp_server_store::proxy::optional_proxy;
use cmtp_spec::{BusAuth, limits};
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1, http2};
use hyper::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use hyper::http::uri::Scheme;
use hyper::rt::Executor;
use hyper::{Request, Response, Uri, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ProtocolVersion;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, join, split};
use tokio::net::UnixStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

use crate::cork::Corked;
use crate::duplex::RequestBody;
use crate::failure::HttpFailure;
use crate::gate::{self, Gate, Gated};
use crate::protocol::{Fallback, Protocol};
use crate::socket::{self, Endpoint, ReadAfterReset};
use crate::task::{self, OneTask, TaskGuard};
use crate::tls::{self, ResumingConnector};
use crate::upload::BodyEnd;

pub(super) type HttpRequest = Request<RequestBody>;

/// The sending half of one connection. It carries one request at a time, also with HTTP/2, so that
/// a slow reader, a server's stream limit or a request that ends the connection cannot harm other callers.
pub(super) enum Sender {
    Http1 {
        sender: http1::SendRequest<RequestBody>,
        guard: Option<TaskGuard>,
    },
    Http2 {
        sender: http2::SendRequest<RequestBody>,
        scheme: Scheme,
        guard: Option<TaskGuard>,
        /// Set if the server could have selected HTTP/1.1.
        fallback: Option<Arc<Fallback>>,
        gate: Option<Gate>,
    },
}

impl Sender {
    /// Starts HTTP/2 on `stream`.
    pub(super) async fn http2(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        scheme: Scheme,
        is_streamed: bool,
        fallback: Option<Arc<Fallback>>,
    ) -> io::Result<Self> {
        let (executor, guard) = OneTask::spawn(is_streamed);
        let mut builder = http2::Builder::new(executor.clone());
        builder.max_header_list_size(limits::LAYER_FRAME_MAX as u32);
        // With input, or a gRPC server's pings, the connection must be read while its response waits.
        let gate = fallback.is_some().then(Gate::default);
        if gate.is_some() {
            builder.initial_stream_window_size(gate::WINDOW);
            builder.initial_connection_window_size(gate::WINDOW);
        } else {
            builder.timer(TokioTimer::new()).keep_alive_interval(PING_INTERVAL);
            // A busy server may answer late, and TCP keepalive finds a dead host.
            builder.keep_alive_timeout(PING_INTERVAL);
            // [LIM-10] The window is memory that no budget covers.
            builder.initial_stream_window_size(STREAM_WINDOW);
            builder.initial_connection_window_size(CONNECTION_WINDOW);
        }
        let (reader, writer) = split(stream);
        let stream = TokioIo::new(join(Gated::new(reader, gate.as_ref()), Corked::new(writer)));
        let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
        let of_task = fallback.clone();
        executor.execute(async move {
            // A request that a GOAWAY includes does not get its error code.
            if let Err(error) = connection.await
                && let Some(fallback) = of_task
            {
                fallback.note(&error);
            }
        });
        Ok(Self::Http2 { sender, scheme, guard, fallback, gate })
    }

    pub(super) async fn send(
        &mut self,
        mut request: HttpRequest,
    ) -> Result<Response<Incoming>, TrySendError<HttpRequest>> {
        match self {
            Self::Http1 { sender, .. } => {
                if request.headers().contains_key(UPGRADE) {
                    spell_handshake(request.extensions_mut());
                }
                sender.try_send_request(request).await
            }
            Self::Http2 { sender, scheme, gate, .. } => {
                *request.version_mut() = Version::HTTP_2;
                request.headers_mut().remove(CONNECTION);
                // RFC 9113 section 8.3.1: `:authority` replaces `host`.
                let host = request.headers_mut().remove(HOST);
                let mut parts = request.uri().clone().into_parts();
                parts.scheme = Some(scheme.clone());
                parts.authority = host.and_then(|host| host.as_bytes().try_into().ok());
                // Without an authority, the connection rejects the request.
                *request.uri_mut() = Uri::from_parts(parts).unwrap_or_default();
                gate::head(gate.as_ref(), sender.try_send_request(request)).await
            }
        }
    }

    /// Returns the gate through which a response's body must be read.
    pub(super) const fn gate(&self) -> Option<&Gate> {
        match self {
            Self::Http1 { .. } => None,
            Self::Http2 { gate, .. } => gate.as_ref(),
        }
    }

    pub(super) async fn ready(&mut self) -> hyper::Result<()> {
        if let Some(gate) = self.gate() {
            gate.idle();
        }
        match self {
            Self::Http1 { sender, .. } => sender.ready().await,
            Self::Http2 { sender, .. } => sender.ready().await,
        }
    }

    /// Waits until the connection of a streamed body has written the bytes that it has taken.
    pub(super) async fn close(mut self) {
        let (Self::Http1 { guard, .. } | Self::Http2 { guard, .. }) = &mut self;
        let Some(guard) = guard.take() else { return };
        drop(self);
        guard.wait().await;
    }

    pub(super) fn is_closed(&self) -> bool {
        match self {
            Self::Http1 { sender, .. } => sender.is_closed(),
            Self::Http2 { sender, .. } => sender.is_closed(),
        }
    }

    /// Returns the protocol in use. [`Protocol::Negotiated`] means that the server has selected HTTP/2.
    pub(super) const fn protocol(&self) -> Protocol {
        match self {
            Self::Http1 { .. } => Protocol::Http1,
            Self::Http2 { fallback: None, .. } => Protocol::Http2,
            Self::Http2 { fallback: Some(_), .. } => Protocol::Negotiated,
        }
    }

    /// Classifies the failure of a request. `is_unconfirmed` is that of its [`NewConnection`], if it
    /// is the first one.
    pub(super) fn failure(&self, error: hyper::Error, is_unconfirmed: bool) -> HttpFailure {
        if let Self::Http2 { fallback: Some(fallback), .. } = self
            && let Some(failure) = fallback.note(&error)
        {
            return failure;
        }
        if is_unconfirmed && let Some(rejection) = tls::late_handshake_failure(&error) {
            return HttpFailure::Tls(rejection);
        }
        error.into()
    }
}

/// A connection that has carried no request.
pub(super) struct NewConnection {
    pub(super) sender: Sender,
    /// Whether the server may still reject the handshake, as in TLS 1.3. Otherwise the same alert may
    /// follow a request that was executed.
    pub(super) is_unconfirmed: bool,
}

/// The way in which a new connection will end.
#[derive(Clone)]
enum Ending {
    Plain,
    /// Its request has `connection: close`.
    ByServer,
    /// Its request has a streamed body.
    OfUpload(BodyEnd),
}

/// An upstream server.
#[derive(Clone)]
pub(super) struct Server {
    address: ServerAddress,
    /// Only an external route can have one. An unusable one fails each connection.
    proxy: Option<Result<Box<Proxy>, ProxyError>>,
    /// Set for one of the servers of a host name.
    pub(super) endpoint: Option<Endpoint>,
    /// The value of the `host` header.
    pub(super) host: HeaderValue,
    /// The scheme and authority, such as `http://127.0.0.1:8080`.
    pub(super) origin: String,
    /// The origin, or the path of a Unix socket, for logs and metrics.
    pub(super) name: String,
    /// The servers of a host name share it.
    pub(super) fallback: Arc<Fallback>,
}

#[derive(Clone)]
enum ServerAddress {
    Tcp { host: String, port: u16, tls: Option<(ResumingConnector, ServerName<'static>)> },
    Unix(PathBuf),
}

impl Server {
    /// Returns some upstreams of a route. Reads its certificates.
    pub(super) fn all_of(
        route: &HttpRoute,
        servers: &[HttpServer],
    ) -> Result<Vec<Self>, HttpRouteError> {
        let settings = &route.upstreams().tls;
        let is_tls = route.bus_auth() == BusAuth::HTTPS;
        let tls = if is_tls { Some(tls::connector(settings.read()?)?) } else { None };
        let is_external = route.api_settings().is_some_and(|api| api.is_external);
        let uses = if is_external { optional_proxy() } else { ProxyUse::Never };
        let open = |server| {
            let server = Self::new(server, tls.as_ref(), settings.server_name())?;
            let proxy = uses.proxy_for(&server.name).transpose().map(|it| it.map(Box::new));
            Ok(Self { proxy, ..server })
        };
        servers.iter().map(open).collect()
    }

    fn new(
        server: &HttpServer,
        tls: Option<&TlsConnector>,
        server_name: Option<&str>,
    ) -> Result<Self, HttpRouteError> {
        let (address, authority) = match server {
            HttpServer::Tcp { host, port, authority, .. } => {
                let name = ServerName::try_from(server_name.unwrap_or(host).to_owned());
                let tls = tls.map(|tls| Ok((ResumingConnector::new(tls), name?))).transpose();
                let tls = tls.map_err(|_: InvalidDnsNameError| HttpRouteError::Url)?;
                (ServerAddress::Tcp { host: host.clone(), port: *port, tls }, authority.as_str())
            }
            HttpServer::Unix(path) => (ServerAddress::Unix(path.clone()), LOCALHOST),
        };
        let scheme = if tls.is_some() { "https" } else { "http" };
        let name = match &address {
            ServerAddress::Tcp { .. } => format!("{scheme}://{authority}"),
            ServerAddress::Unix(path) => format!("unix:{}", path.display()),
        };
        // A server with several certificates rejects a `host` that differs from the requested name.
        let authority = match (server_name, &address) {
            (Some(name), ServerAddress::Tcp { port: 443, .. }) => name.to_owned(),
            (Some(name), ServerAddress::Tcp { port, .. }) => format!("{name}:{port}"),
            _ => authority.to_owned(),
        };
        // The authority was parsed from a URL, so it is a valid value.
        let host = authority.parse().unwrap_or(HeaderValue::from_static(LOCALHOST));
        Ok(Self {
            address,
            proxy: None,
            endpoint: None,
            host,
            origin: format!("{scheme}://{authority}"),
            fallback: Arc::new(Fallback::new(name.clone())),
            name,
        })
    }

    /// Returns the host name and the port, unless this is an IP address or a Unix socket, or a proxy looks it up.
    pub(super) fn host_name(&self) -> Option<(&str, u16)> {
        let ServerAddress::Tcp { host, port, .. } = &self.address else { return None };
        (self.proxy.is_none() && host.parse::<IpAddr>().is_err()).then_some((host, *port))
    }

    /// Returns one of the servers of this host name.
    pub(super) fn at(&self, endpoint: Option<Endpoint>) -> Self {
        Self { endpoint, ..self.clone() }
    }

    /// Gives the server a store of TLS sessions of its own. Servers with one name reject each other's tickets.
    pub(super) fn with_own_tickets(mut self) -> Self {
        if let ServerAddress::Tcp { tls: Some((connector, _)), .. } = &mut self.address {
            *connector = connector.with_new_tickets();
        }
        self
    }

    /// Opens a connection within `limit`. Without TLS, HTTP/2 starts with prior knowledge.
    pub(super) async fn connect(
        &self,
        protocol: Protocol,
        limit: Duration,
    ) -> io::Result<NewConnection> {
        self.open(protocol, limit, Ending::Plain).await
    }

    /// Like [`Self::connect`], for `request`.
    pub(super) fn connect_for(
        &self,
        request: &HttpRequest,
        protocol: Protocol,
        limit: Duration,
    ) -> impl Future<Output = io::Result<NewConnection>> + use<'_> {
        let ending = match request.body() {
            RequestBody::Streamed(body) => Ending::OfUpload(body.end.clone()),
            RequestBody::Whole(_)
                if request.headers().get(CONNECTION).is_some_and(|it| it == "close") =>
            {
                Ending::ByServer
            }
            RequestBody::Whole(_) => Ending::Plain,
        };
        self.open(protocol, limit, ending)
    }

    async fn open(
        &self,
        protocol: Protocol,
        limit: Duration,
        ending: Ending,
    ) -> io::Result<NewConnection> {
        let deadline = Instant::now() + limit;
        let offered = self.fallback.narrow(protocol);
        let other = match self.open_with(protocol, offered, deadline, ending.clone()).await {
            Err(error) if tls::handshake_failure(&error) == Some(tls::OTHER_PROTOCOL) => {
                protocol.instead_of(offered).ok_or(error)?
            }
            opened => return opened,
        };
        let connection = self.open_with(protocol, other, deadline, ending).await?;
        self.fallback.switch_from(offered);
        Ok(connection)
    }

    async fn open_with(
        &self,
        protocol: Protocol,
        offered: Protocol,
        deadline: Instant,
        ending: Ending,
    ) -> io::Result<NewConnection> {
        let is_streamed = matches!(ending, Ending::OfUpload(_));
        let mut is_unconfirmed = false;
        let connecting = async {
            match &self.address {
                ServerAddress::Tcp { host, port, tls } => {
                    let stream = match &self.proxy {
                        Some(Err(error)) => return Err(io::Error::other(error.clone())),
                        Some(Ok(proxy)) => {
                            let limit = deadline.saturating_duration_since(Instant::now());
                            let stream = Box::pin(proxy.connect(host, *port, limit)).await?;
                            socket::configure(&stream)?;
                            stream
                        }
                        None => {
                            socket::connect(host, *port, self.endpoint.as_ref(), deadline).await?
                        }
                    };
                    let stream = match ending {
                        Ending::OfUpload(end) if offered != Protocol::Http2 => {
                            ReadAfterReset::ending_with_reset(stream, end)?
                        }
                        Ending::ByServer => ReadAfterReset::closed_by_server(stream),
                        _ => ReadAfterReset::new(stream),
                    };
                    let Some((tls, name)) = tls else {
                        return self.handshake(stream, offered, Scheme::HTTP, is_streamed).await;
                    };
                    let stream = tls.connect(name.clone(), offered.alpn(), stream).await?;
                    let session = stream.get_ref().1;
                    is_unconfirmed = session.protocol_version() == Some(ProtocolVersion::TLSv1_3);
                    let Some(selected) = protocol.selected(offered, session.alpn_protocol()) else {
                        return Err(io::Error::other(rustls::Error::NoApplicationProtocol));
                    };
                    self.handshake(stream, selected, Scheme::HTTPS, is_streamed).await
                }
                ServerAddress::Unix(path) => {
                    let stream = ReadAfterReset::new(UnixStream::connect(path).await?);
                    self.handshake(stream, offered, Scheme::HTTP, is_streamed).await
                }
            }
        };
        let sender = timeout_at(deadline, connecting).await??;
        Ok(NewConnection { sender, is_unconfirmed })
    }

    /// Starts HTTP on `stream`. The connection's task exits when the sender is dropped or the server
    /// closes the connection. A pending request receives the error.
    async fn handshake(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        protocol: Protocol,
        scheme: Scheme,
        is_streamed: bool,
    ) -> io::Result<Sender> {
        if protocol == Protocol::Http1 {
            let stream = TokioIo::new(stream);
            let mut builder = http1::Builder::new();
            builder.max_headers(limits::FIELDS_MAX as usize);
            // [LIM-10] A download holds three such buffers, which would otherwise grow to 400 KiB each.
            builder.max_buf_size(limits::LAYER_FRAME_MAX as usize);
            // RFC 9112 section 5.1: a proxy removes such spaces.
            builder.allow_spaces_after_header_name_in_responses(true);
            let (sender, connection) = builder.handshake(stream).await.map_err(io::Error::other)?;
            let guard =
                task::spawn(async move { _ = connection.with_upgrades().await }, is_streamed);
            return Ok(Sender::Http1 { sender, guard });
        }
        let fallback = (protocol == Protocol::Negotiated).then(|| Arc::clone(&self.fallback));
        Sender::http2(stream, scheme, is_streamed, fallback).await
    }
}

/// [HTP-14] Returns a request that [`Sender::send`] has not sent, in the form that any connection accepts.
pub(super) fn restore(mut request: HttpRequest) -> HttpRequest {
    let parts = request.uri().clone().into_parts();
    if let (Some(authority), Some(path)) = (parts.authority, parts.path_and_query)
        && let Ok(host) = HeaderValue::from_str(authority.as_str())
    {
        request.headers_mut().insert(HOST, host);
        *request.uri_mut() = Uri::from(path);
    }
    *request.version_mut() = Version::HTTP_11;
    request
}

/// The bytes of a response that an HTTP/2 server may send ahead, on a connection without a gate.
const STREAM_WINDOW: u32 = 256 << 10;
/// h2 counts an unread frame as 256 bytes, and ends the connection at half of this window. That must
/// allow for a stream's window full of the shortest gRPC messages, which have 5 bytes.
const CONNECTION_WINDOW: u32 = 32 << 20;
const LOCALHOST: &str = "localhost";
/// Silence on an HTTP/2 request after which the server is pinged. By default, gRPC servers close a
/// connection that pings more often than every five minutes.
const PING_INTERVAL: Duration = Duration::from_secs(310);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use tokio::io::duplex;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_that_http2_returns_can_go_to_another_upstream() {
        // [HTP-14]
        let (near, far) = duplex(1024);
        let mut sender = Sender::http2(near, Scheme::HTTPS, false, None).await.unwrap();
        drop(far);
        sleep(Duration::from_secs(1)).await;
        assert!(sender.is_closed());
        let mut request = HttpRequest::default();
        *request.uri_mut() = Uri::from_static("/a?b");
        request.headers_mut().insert(HOST, HeaderValue::from_static("shop:8443"));
        let mut error = sender.send(request).await.err().unwrap();
        let request = restore(error.take_message().unwrap());
        assert_eq!(request.uri().to_string(), "/a?b");
        assert_eq!(request.headers()[HOST], "shop:8443");
        assert_eq!(request.version(), Version::HTTP_11);
    }
}

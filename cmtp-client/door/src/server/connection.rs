//! One HTTP/1.1 or HTTP/2 connection of a door, with its limits.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode, Version};
use bytes::Bytes;
use cmtp_base::tls::is_handshake;
use cmtp_client_core::in_process::ErrorLog;
use futures::TryFutureExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

use crate::gateway::Gateway;
use crate::server::authority::without_socket_path;
use crate::server::half_close::HalfClose;
use crate::server::http2::{self, HEAD_MAX, IDLE_TIMEOUT, PREFACE};
use crate::server::websocket::Tunnel;

/// The server side of one HTTP connection. It limits the size of request heads and the idle time.
#[derive(Debug)]
pub struct HttpConnection<'a> {
    errors: &'a ErrorLog,
    router: Router,
    stop: CancellationToken,
    is_unix_socket: bool,
    idle_timeout: Duration,
    address: Option<IpAddr>,
    invalid: Option<oneshot::Sender<StatusCode>>,
}

/// The way in which a connection must be closed. Exhaustive, like the ways that TCP has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionEnd {
    /// Drop the stream.
    Close,
    /// Reset the stream. HTTP/1.0 has no chunks, so an orderly close would make a response that was
    /// cut look complete.
    Reset,
}

impl<'a> HttpConnection<'a> {
    /// Creates a connection whose requests go to `router`. Invalid ones are logged by `gateway`.
    pub fn new(gateway: &'a Gateway, router: Router) -> Self {
        Self::logging_to(gateway.as_ref(), router)
    }

    /// Accepts a path as the authority of an HTTP/2 request, as gRPC clients send it on a Unix socket.
    #[must_use]
    pub fn on_unix_socket(self) -> Self {
        Self { is_unix_socket: true, ..self }
    }

    /// Closes the connection once `stop` is cancelled and the requests in flight have finished.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Serves HTTP/2 if the stream begins with its preface, and HTTP/1.1 otherwise.
    ///
    /// After a 101 without a body, it returns at once, and the caller can continue on the stream.
    pub async fn serve(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> ConnectionEnd {
        let reading = timeout(self.idle_timeout, read_start(&mut stream));
        let Some(Ok(Ok(start))) = self.stop.run_until_cancelled(reading).await else {
            return ConnectionEnd::Close;
        };
        if is_handshake(&start) {
            self.log("a client speaks TLS to a plain port; use http:// in its URL");
            return ConnectionEnd::Close;
        }
        let (reader, writer) = io::split(stream);
        let stream = io::join((&start[..]).chain(reader), writer);
        match start.starts_with(PREFACE) {
            true => self.serve_http2(stream).await,
            false => self.serve_http1(stream).await,
        }
    }

    /// Serves a stream on which TLS has negotiated HTTP/2.
    pub async fn serve_http2(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> ConnectionEnd {
        let router = self.router.clone();
        // One type for both, because each type of stream compiles the server again.
        let either = if self.is_unix_socket {
            let (reader, writer) = io::split(&mut stream);
            Either::Left(io::join(Box::pin(without_socket_path(reader)), writer))
        } else {
            Either::Right(&mut stream)
        };
        let is_dead = http2::serve(either, router, self.idle_timeout, &self.stop).await;
        if is_dead {
            self.log("cancelled the requests of an HTTP/2 client that does not respond to a ping");
        }
        self.stop.run_until_cancelled(Self::linger(stream)).await;
        ConnectionEnd::Close
    }

    /// Discards the rest of a request before closing. Otherwise a client that is still sending gets
    /// a reset instead of the response.
    pub async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let draining = async {
            stream.shutdown().await?;
            io::copy(&mut stream, &mut io::sink()).await
        };
        // The connection is closed whatever the result.
        let _drained = timeout(LINGER_TIMEOUT, draining).await;
    }

    async fn serve_http1(
        mut self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> ConnectionEnd {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(self.idle_timeout);
        http.max_buf_size(HEAD_MAX).max_header_size(HEAD_MAX).max_headers(HEADERS_MAX);
        let router = TowerToHyperService::new(self.router.clone());
        let is_http_10 = AtomicBool::new(false);
        let half_close = HalfClose::default();
        let tunnel = Tunnel::default();
        let service = service_fn(|request: Request<Incoming>| {
            is_http_10.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
            let responding = match Tunnel::is_handshake(&request) {
                true => router.call(tunnel.offer(request)),
                false => router.call(half_close.watch(request).map(Body::new)),
            };
            responding.map_ok(|mut response| {
                tunnel.take_output(&mut response);
                response
            })
        });
        let (result, early) = {
            let mut connection =
                http.serve_connection(TokioIo::new(half_close.wrap(&mut stream)), service);
            let result = match self.stop.run_until_cancelled(&mut connection).await {
                Some(result) => result,
                None => {
                    Pin::new(&mut connection).graceful_shutdown();
                    (&mut connection).await
                }
            };
            // A copy, so that an idle WebSocket does not keep the whole buffer.
            (result, Bytes::copy_from_slice(&connection.into_parts().read_buf))
        };
        // A client that has not waited for the 101 breaks RFC 6455, and its connection is closed.
        if tunnel.is_left_to_owner() && result.is_ok() && early.is_empty() {
            return ConnectionEnd::Close;
        }
        // Boxed, because few connections need it.
        Box::pin(tunnel.run(&mut stream, early)).await;
        match result {
            Err(error) if error.is_parse() => self.report_invalid(&error),
            Err(_cut) if is_http_10.load(Ordering::Relaxed) => return ConnectionEnd::Reset,
            // Other errors mean that the peer is gone or idle.
            _ => {}
        }
        self.stop.run_until_cancelled(Self::linger(stream)).await;
        ConnectionEnd::Close
    }

    /// Reports a request that hyper has rejected.
    fn report_invalid(&mut self, error: &hyper::Error) {
        let status = match error.is_parse_too_large() {
            true => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            false => StatusCode::BAD_REQUEST,
        };
        if let Some(invalid) = self.invalid.take() {
            let _unwanted = invalid.send(status);
        }
        self.log(&format!(
            "invalid HTTP request: {error}; percent-encode \", <, >, ` and spaces in the URL, \
             and send at most {HEADERS_MAX} headers and {HEAD_MAX} bytes before the body"
        ));
    }

    fn log(&self, message: &str) {
        self.errors.log(|| match self.address {
            Some(address) => format!("connection from {address}: {message}"),
            None => message.to_owned(),
        });
    }
}

#[doc(hidden)]
impl<'a> HttpConnection<'a> {
    /// Like [`HttpConnection::new`], for a listener with several gateways.
    pub fn logging_to(errors: &'a ErrorLog, router: Router) -> Self {
        Self {
            errors,
            router,
            stop: CancellationToken::new(),
            is_unix_socket: false,
            idle_timeout: IDLE_TIMEOUT,
            address: None,
            invalid: None,
        }
    }

    /// Names the client's `address` in the log. If a request is too malformed to reach the router,
    /// `invalid` gets the status of the response.
    #[must_use]
    pub fn with_client(self, address: IpAddr, invalid: oneshot::Sender<StatusCode>) -> Self {
        Self { address: Some(address), invalid: Some(invalid), ..self }
    }

    /// Closes the connection after this time without a request. `None` is the default, 75 seconds.
    #[must_use]
    pub fn with_idle_timeout(self, time: Option<Duration>) -> Self {
        Self { idle_timeout: time.unwrap_or(IDLE_TIMEOUT), ..self }
    }
}

/// Reads until the bytes begin with HTTP/2's preface, or cannot.
async fn read_start(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    // If hyper gets only a part of the first head, it doubles its buffer for good.
    let mut start = Vec::with_capacity(FIRST_READ);
    while start.len() < PREFACE.len() && PREFACE.starts_with(&start) {
        if stream.read_buf(&mut start).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    start.shrink_to_fit();
    Ok(start)
}

/// As many as a layer has fields, so that the gateway's own error explains its lower limit.
const HEADERS_MAX: usize = cmtp_spec::limits::FIELDS_MAX as usize;
/// Enough for the head of nearly any request.
const FIRST_READ: usize = 2048;
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

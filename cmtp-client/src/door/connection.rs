//! One HTTP/1.1 or HTTP/2 connection of a door, with its limits.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::{Request, Version};
use axum::response::Response;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::server::conn::{http1, http2};
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::door::discard::{DiscardOnDrop, Discards, Upload};
use crate::door::gateway::Gateway;
use crate::door::pacing::{Paced, in_turns};

/// The server side of one HTTP connection. It limits the size of request heads and the idle time.
#[derive(Debug)]
pub struct HttpConnection<'a> {
    gateway: &'a Gateway,
    router: Router,
    stop: CancellationToken,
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
        Self { gateway, router, stop: CancellationToken::new() }
    }

    /// Closes the connection once `stop` is cancelled and the requests in flight have finished.
    #[must_use]
    pub fn until(self, stop: CancellationToken) -> Self {
        Self { stop, ..self }
    }

    /// Serves HTTP/2 if the stream begins with its preface, and HTTP/1.1 otherwise.
    pub async fn serve(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> ConnectionEnd {
        let reading = timeout(IDLE_TIMEOUT, read_start(&mut stream));
        let Some(Ok(Ok(start))) = self.stop.run_until_cancelled(reading).await else {
            return ConnectionEnd::Close;
        };
        let (reader, writer) = io::split(stream);
        let stream = io::join((&start[..]).chain(reader), writer);
        match start == PREFACE {
            true => self.serve_http2(stream).await,
            false => self.serve_http1(stream).await,
        }
    }

    /// Serves a stream on which TLS has negotiated HTTP/2.
    pub async fn serve_http2(
        self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> ConnectionEnd {
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new()).keep_alive_interval(IDLE_TIMEOUT);
        http.max_header_list_size(HEAD_MAX as u32).max_concurrent_streams(STREAMS_MAX);
        // A client may cancel all of its calls at once.
        http.max_pending_accept_reset_streams(STREAMS_MAX as usize);
        let (router, activity) = (TowerToHyperService::new(self.router), Arc::new(Activity::new()));
        let discards = Discards::default();
        let service = service_fn(|request: Request<Incoming>| {
            let (head, body) = request.into_parts();
            let (body, upload) = DiscardOnDrop::new(body, &discards);
            let response = router.call(Request::from_parts(head, body));
            respond(response, upload, Activity::begin(&activity))
        });
        {
            let is_new_turn = AtomicBool::new(false);
            let paced = Paced::new(&mut stream, PREFACE.len(), &is_new_turn);
            let mut connection = pin!(http.serve_connection(TokioIo::new(paced), service));
            let is_open = tokio::select! {
                _closed = in_turns(&mut connection, &is_new_turn) => false,
                () = self.stop.cancelled() => true,
                () = Activity::idle_for(&activity, IDLE_TIMEOUT) => true,
            };
            if is_open && activity.was_used.load(Ordering::Relaxed) {
                connection.as_mut().graceful_shutdown();
                tokio::select! {
                    _closed = in_turns(connection, &is_new_turn) => {}
                    () = Activity::idle_for(&activity, FLUSH_TIMEOUT) => {}
                }
            }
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

    async fn serve_http1(self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> ConnectionEnd {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
        http.max_buf_size(HEAD_MAX).max_header_size(HEAD_MAX).max_headers(HEADERS_MAX);
        let (router, is_http_10) = (TowerToHyperService::new(self.router), AtomicBool::new(false));
        let service = service_fn(|request| {
            is_http_10.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
            router.call(request)
        });
        let result = {
            let mut connection = pin!(http.serve_connection(TokioIo::new(&mut stream), service));
            match self.stop.run_until_cancelled(&mut connection).await {
                Some(result) => result,
                None => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            }
        };
        match result {
            Err(error) if error.is_parse() => self.gateway.log_rejection(&format!(
                "invalid HTTP request: {error}; percent-encode \", <, >, ` and spaces in the URL, \
                 and send at most {HEADERS_MAX} headers and {HEAD_MAX} bytes before the body"
            )),
            Err(_cut) if is_http_10.load(Ordering::Relaxed) => return ConnectionEnd::Reset,
            // Other errors mean that the peer is gone or idle.
            _ => {}
        }
        self.stop.run_until_cancelled(Self::linger(stream)).await;
        ConnectionEnd::Close
    }
}

/// Returns an HTTP/2 response once it may be sent. Its body holds `active` until it is dropped.
async fn respond(
    response: impl Future<Output = Result<Response, Infallible>>,
    upload: Upload,
    active: Arc<Activity>,
) -> Result<Response<impl Body<Data = Bytes, Error = axum::Error> + Send>, Infallible> {
    let response = response.await?;
    upload.ready_for(response.status()).await;
    Ok(response.map(|body| body.map_err(move |error| (error, &active).0)))
}

/// Reads until the bytes are HTTP/2's preface, or cannot become it.
async fn read_start(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut start = Vec::with_capacity(PREFACE.len());
    while start.len() < PREFACE.len() && PREFACE.starts_with(&start) {
        let missing = (PREFACE.len() - start.len()) as u64;
        if stream.take(missing).read_buf(&mut start).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(start)
}

/// The use of an HTTP/2 connection. Each request in flight holds a reference.
struct Activity {
    was_used: AtomicBool,
    /// Whether a request has begun since the last check.
    is_recent: AtomicBool,
}

impl Activity {
    const fn new() -> Self {
        Self { was_used: AtomicBool::new(false), is_recent: AtomicBool::new(false) }
    }

    fn begin(this: &Arc<Self>) -> Arc<Self> {
        this.was_used.store(true, Ordering::Relaxed);
        this.is_recent.store(true, Ordering::Relaxed);
        Arc::clone(this)
    }

    /// Waits until there has been no request for `time`.
    async fn idle_for(this: &Arc<Self>, time: Duration) {
        let mut idle = Duration::ZERO;
        while idle < time {
            sleep(CHECK_INTERVAL).await;
            let is_busy =
                this.is_recent.swap(false, Ordering::Relaxed) || Arc::strong_count(this) > 1;
            idle = if is_busy { Duration::ZERO } else { idle + CHECK_INTERVAL };
        }
    }
}

/// RFC 9113 section 3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum size of a request head, in bytes.
const HEAD_MAX: usize = 64 << 10;
/// As many as a layer has fields, so that the gateway's own error explains its lower limit.
const HEADERS_MAX: usize = cmtp_spec::limits::FIELDS_MAX as usize;
/// Maximum concurrent requests on an HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// Time to wait for the next request's head, as in nginx.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
/// Time for a slow client to read the responses that an HTTP/2 connection still buffers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(300);
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

//! The door's HTTP connections.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::http::{StatusCode, Version};
use axum::serve::Listener;
use cmtp_client::door::Gateway;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use serde_json::json;
use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// An accepted connection.
pub(super) trait Connection: AsyncRead + AsyncWrite + Unpin + Sized {
    /// Closes the connection with an error, if the transport has one.
    fn reset(self) {}
}

impl Connection for UnixStream {}

impl Connection for TcpStream {
    fn reset(self) {
        // If this fails, the connection is already broken.
        let _broken = self.set_zero_linger();
    }
}

/// Serves requests until the future is dropped. A connection for which `check_peer` returns an
/// error gets 403.
pub(super) async fn serve<L: Listener>(
    mut listener: L,
    router: Router,
    gateway: Arc<Gateway>,
    check_peer: impl Fn(&L::Addr) -> Result<(), String>,
) -> Infallible
where
    L::Io: Connection,
{
    let (permits, rejections) =
        (Arc::new(Semaphore::new(CONNECTIONS)), Arc::new(Semaphore::new(REJECTIONS)));
    loop {
        let (stream, peer) = listener.accept().await;
        let permit =
            check_peer(&peer).map_err(|cause| (StatusCode::FORBIDDEN, cause)).and_then(|()| {
                Arc::clone(&permits).try_acquire_owned().map_err(|_full| {
                    let cause = format!(
                        "the door has its limit of {CONNECTIONS} open connections; close idle ones"
                    );
                    (StatusCode::SERVICE_UNAVAILABLE, cause)
                })
            });
        match permit {
            Ok(permit) => {
                let (router, gateway) = (router.clone(), Arc::clone(&gateway));
                tokio::spawn(async move {
                    serve_connection(stream, router, &gateway).await;
                    drop(permit);
                });
            }
            Err((status, cause)) => {
                gateway.log_rejection(&format!("{} for a connection: {cause}", status.as_u16()));
                // Without a permit, the connection is closed at once.
                if let Ok(permit) = Arc::clone(&rejections).try_acquire_owned() {
                    tokio::spawn(async move {
                        reject(stream, status, &cause).await;
                        drop(permit);
                    });
                }
            }
        }
    }
}

async fn serve_connection(mut stream: impl Connection, router: Router, gateway: &Gateway) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    http.max_buf_size(HEAD_MAX).max_header_size(HEAD_MAX).max_headers(HEADERS_MAX);
    let (router, is_http_10) = (TowerToHyperService::new(router), AtomicBool::new(false));
    let service = service_fn(|request| {
        is_http_10.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
        router.call(request)
    });
    match http.serve_connection(TokioIo::new(&mut stream), service).await {
        Err(error) if error.is_parse() => gateway.log_rejection(&format!(
            "invalid HTTP request: {error}; percent-encode \", <, >, ` and spaces in the URL, and \
             send at most {HEADERS_MAX} headers and {HEAD_MAX} bytes before the body"
        )),
        // HTTP/1.0 has no chunks, so an orderly close would make a cut stream look complete.
        Err(_cut) if is_http_10.load(Ordering::Relaxed) => return stream.reset(),
        // Other errors mean that the peer is gone or idle.
        _ => {}
    }
    linger(stream).await;
}

/// Responds to a connection without reading its request.
async fn reject(mut stream: impl AsyncRead + AsyncWrite + Unpin, status: StatusCode, detail: &str) {
    let title = status.canonical_reason();
    let body =
        format!("{:#}\n", json!({ "title": title, "status": status.as_u16(), "detail": detail }));
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/problem+json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n{body}",
        body.len()
    );
    if stream.write_all(response.as_bytes()).await.is_ok() {
        linger(stream).await;
    }
}

/// Discards the rest of a request before closing. Otherwise a client that is still sending gets a
/// reset instead of the response.
async fn linger(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let draining = async {
        stream.shutdown().await?;
        io::copy(&mut stream, &mut io::sink()).await
    };
    // The connection is closed whatever the result.
    let _drained = timeout(LINGER_TIMEOUT, draining).await;
}

/// Maximum open connections of a listener. The gateway bounds the memory of their bodies.
const CONNECTIONS: usize = 1024;
/// Maximum connections that are being rejected at a time.
const REJECTIONS: usize = 256;
/// Maximum size of a request head, in bytes.
const HEAD_MAX: usize = 64 << 10;
/// As many as a layer has fields, so that the gateway's own error explains its lower limit.
const HEADERS_MAX: usize = cmtp_spec::limits::FIELDS_MAX as usize;
/// Time to wait for the next request's head, as in nginx.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
const LINGER_TIMEOUT: Duration = Duration::from_secs(10);

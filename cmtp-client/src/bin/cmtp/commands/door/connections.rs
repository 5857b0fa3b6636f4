//! The door's HTTP connections.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use cmtp_base::accept::{Accepted, AtLimit, accept_loop};
use cmtp_client::door::{ConnectionEnd, Gateway, HttpConnection};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;

/// An accepted connection.
pub(super) trait Connection:
    AsyncRead + AsyncWrite + Unpin + Send + Sized + 'static
{
    const IS_UNIX_SOCKET: bool = false;

    /// Closes the connection with an error, if the transport has one.
    fn reset(self) {}
}

impl Connection for UnixStream {
    const IS_UNIX_SOCKET: bool = true;
}

impl Connection for TcpStream {
    fn reset(self) {
        // If this fails, the connection is already broken.
        let _broken = self.set_zero_linger();
    }
}

/// Serves requests until the future is dropped. A connection for which `check_peer` returns an
/// error gets 403. It returns `false` for one that is already closed.
pub(super) async fn serve<S: Connection, P, A: Future<Output = io::Result<(S, P)>>>(
    accept: impl Fn() -> A,
    router: Router,
    gateway: Arc<Gateway>,
    check_peer: impl Fn(&P) -> Result<bool, String>,
) -> Infallible {
    let rejections = Arc::new(Semaphore::new(REJECTIONS));
    let start = move |Accepted { stream, peer, is_over_limit, .. }: Accepted<S, P>| {
        let (status, cause) = match check_peer(&peer) {
            Ok(false) => return None,
            Ok(true) if is_over_limit => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!(
                    "the door has its limit of {CONNECTIONS} open connections; close idle ones"
                ),
            ),
            Ok(true) => {
                return Some(serve_connection(stream, router.clone(), Arc::clone(&gateway)));
            }
            Err(cause) => (StatusCode::FORBIDDEN, cause),
        };
        gateway.log_rejection(&format!("{} for a connection: {cause}", status.as_u16()));
        // Without a permit, the connection is closed at once.
        let permit = Arc::clone(&rejections).try_acquire_owned().ok()?;
        tokio::spawn(async move {
            reject(stream, status, &cause).await;
            drop(permit);
        });
        None
    };
    accept_loop(accept, CONNECTIONS, AtLimit::Reject, start).await
}

async fn serve_connection<S: Connection>(mut stream: S, router: Router, gateway: Arc<Gateway>) {
    let http = HttpConnection::new(&gateway, router);
    let http = if S::IS_UNIX_SOCKET { http.on_unix_socket() } else { http };
    if http.serve(&mut stream).await == ConnectionEnd::Reset {
        stream.reset();
    }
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
        HttpConnection::linger(stream).await;
    }
}

/// Maximum open connections of a listener. The gateway bounds the memory of their bodies.
const CONNECTIONS: usize = 1024;
/// Maximum connections that are being rejected at a time.
const REJECTIONS: usize = 256;

//! WebSockets on an HTTP/1.1 connection (RFC 6455).
//!
//! The router sees a WebSocket as one request and one response, whose bodies are the two directions.
//! Every limit and check of a body thus applies to it.

mod spelling;

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::{
    Extensions, HeaderMap, HeaderValue, Method, Request, StatusCode, Version, header,
};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

pub use self::spelling::spell_handshake;
use crate::problem::Problem;
use crate::server::hop::SHORT_LIST_MAX;

/// The mark of a request whose body is the client's side of a WebSocket. It is an extension, because only the
/// request itself passes from the connection through a router.
#[derive(Clone, Copy, Debug)]
struct WebSocket;

/// The WebSocket of one connection.
#[derive(Default)]
pub(crate) struct Tunnel {
    /// An empty part is the end. A channel that closes without one has broken.
    input: Mutex<Option<mpsc::Sender<Bytes>>>,
    output: Mutex<Option<Body>>,
}

/// Returns whether the body of the request with these `extensions` is the client's side of a WebSocket.
pub fn is_websocket(extensions: &Extensions) -> bool {
    extensions.get::<WebSocket>().is_some()
}

/// Returns whether a request asks for a WebSocket. Other upgrades, such as `h2c`, are optional and
/// ignored.
pub(crate) fn is_requested(headers: &HeaderMap) -> bool {
    let offers = headers.get_all(header::UPGRADE).iter().filter_map(|it| it.to_str().ok());
    // This runs before the check that rejects a longer list.
    offers
        .flat_map(|it| it.split(','))
        .take(SHORT_LIST_MAX)
        .any(|it| it.trim().eq_ignore_ascii_case("websocket"))
}

/// Returns the error for a WebSocket that would otherwise reach the service as a plain request.
pub(crate) fn unsupported() -> Problem {
    Problem::new(StatusCode::NOT_IMPLEMENTED, "WebSockets cannot pass here")
}

/// Adds the headers of a 101, which belong to the connection.
pub(crate) fn accept(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

impl Tunnel {
    /// Returns whether a request is a handshake.
    pub(crate) fn is_handshake(request: &Request<Incoming>) -> bool {
        is_requested(request.headers())
            && request.method() == Method::GET
            && request.version() == Version::HTTP_11
            && request.body().is_end_stream()
    }

    /// Gives a handshake the bytes that follow its 101 as its body.
    pub(crate) fn offer(&self, mut request: Request<Incoming>) -> Request<Body> {
        let (sender, receiver) = mpsc::channel::<Bytes>(1);
        *self.input.lock() = Some(sender);
        let parts = stream::try_unfold(receiver, |mut receiver| async {
            let part = receiver.recv().await.ok_or(io::Error::other("the connection broke"))?;
            Ok::<_, io::Error>((!part.is_empty()).then_some((part, receiver)))
        });
        request.extensions_mut().insert(WebSocket);
        request.map(|_| Body::from_stream(parts))
    }

    /// Takes the body of a 101, which [`Self::run`] sends.
    pub(crate) fn take_output(&self, response: &mut Response) {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            spell_handshake(response.extensions_mut());
            *self.output.lock() = Some(std::mem::take(response.body_mut()));
        }
    }

    /// Returns whether there was a 101 without a body, which leaves both directions to the stream's owner.
    pub(crate) fn is_left_to_owner(&self) -> bool {
        self.output.lock().as_ref().is_some_and(Body::is_end_stream)
    }

    /// Passes both directions until the response ends, if there was a 101. `early` was read after the
    /// handshake.
    pub(crate) async fn run(self, stream: impl AsyncRead + AsyncWrite, early: Bytes) {
        let (Some(input), Some(output)) = (self.input.into_inner(), self.output.into_inner())
        else {
            return;
        };
        let (reader, writer) = tokio::io::split(stream);
        let gone = CancellationToken::new();
        let reading = async {
            read(reader, early, input, &gone).await;
            pending().await
        };
        // The last bytes of a client that is gone are still on their way to the service.
        let lingering = async {
            gone.cancelled().await;
            sleep(LINGER).await;
        };
        // [DUP-19] Nothing is added to a response that was cut, so the client gets no Close frame.
        tokio::select! {
            () = write(writer, output, &gone) => {}
            () = reading => {}
            () = lingering => {}
        }
    }
}

/// Passes the client's bytes and their end. A client that closes with unread bytes ends with a reset.
async fn read(
    mut reader: impl AsyncRead + Unpin,
    early: Bytes,
    input: mpsc::Sender<Bytes>,
    gone: &CancellationToken,
) {
    // A call that takes no more input ends by its response.
    if !early.is_empty() && input.send(early).await.is_err() {
        return;
    }
    let mut size = READ_MIN;
    loop {
        let mut part = BytesMut::with_capacity(size);
        // Most clients close TLS without `close_notify`, and their Close frame has marked the end.
        if reader.read_buf(&mut part).await.is_err_and(|it| it.kind() != ErrorKind::UnexpectedEof) {
            gone.cancel();
        }
        let length = part.len();
        size = (2 * length).clamp(READ_MIN, READ_MAX);
        if input.send(part.freeze()).await.is_err() || length == 0 {
            return;
        }
    }
}

/// Sends the response until it ends or the client stalls, and discards it once the client is gone.
async fn write(mut writer: impl AsyncWrite + Unpin, mut output: Body, gone: &CancellationToken) {
    while let Some(Ok(frame)) = output.frame().await {
        let Some(data) = frame.data_ref().filter(|_| !gone.is_cancelled()) else { continue };
        let writing = async {
            writer.write_all(data).await?;
            writer.flush().await
        };
        match timeout(WRITE_TIMEOUT, writing).await {
            Ok(Ok(())) => {}
            Ok(Err(_reset)) => gone.cancel(),
            Err(_stalled) => return,
        }
    }
}

/// Time for which the call of a client that is gone may continue.
const LINGER: Duration = Duration::from_secs(5);
/// The buffer of an idle WebSocket, and of a busy one.
const READ_MIN: usize = 2 << 10;
const READ_MAX: usize = 128 << 10;
/// The response is cut before this, once its client has read nothing for 50 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(cmtp_spec::limits::ANSWER_TIMEOUT);

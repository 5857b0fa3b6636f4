//! WebSockets on an HTTP/1.1 connection (RFC 6455).
//!
//! The router sees a WebSocket as one request and one response, whose bodies are the two directions.
//! Every limit and check of a body thus applies to it.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version, header};
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::door::problem::Problem;

/// The extension of a request whose body is the client's side of a WebSocket.
#[derive(Clone, Copy, Debug)]
pub struct WebSocket;

/// The WebSocket of one connection.
#[derive(Default)]
pub(super) struct Tunnel {
    /// An empty part is the end. A channel that closes without one has broken.
    input: Mutex<Option<mpsc::Sender<Bytes>>>,
    output: Mutex<Option<Body>>,
}

/// Returns whether a request asks for a WebSocket. Other upgrades, such as `h2c`, are optional and
/// ignored.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    let offers = headers.get_all(header::UPGRADE).iter().filter_map(|it| it.to_str().ok());
    offers.flat_map(|it| it.split(',')).any(|it| it.trim().eq_ignore_ascii_case("websocket"))
}

/// Returns the error for a WebSocket that would otherwise reach the service as a plain request.
pub(super) fn unsupported() -> Problem {
    Problem::new(StatusCode::NOT_IMPLEMENTED, "WebSockets cannot pass here")
}

/// Adds the headers of a 101, which belong to the connection.
pub(super) fn accept(headers: &mut HeaderMap) {
    headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

impl Tunnel {
    /// Returns whether a request is a handshake.
    pub(super) fn is_handshake(request: &Request<Incoming>) -> bool {
        is_requested(request.headers())
            && request.method() == Method::GET
            && request.version() == Version::HTTP_11
            && hyper::body::Body::is_end_stream(request.body())
    }

    /// Gives a handshake the bytes that follow its 101 as its body.
    pub(super) fn offer(&self, mut request: Request<Incoming>) -> Request<Body> {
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
    pub(super) fn take_output(&self, response: &mut Response) {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            *self.output.lock() = Some(std::mem::take(response.body_mut()));
        }
    }

    /// Passes both directions until the response ends, if there was a 101. `early` was read after the
    /// handshake.
    pub(super) async fn run(self, stream: impl AsyncRead + AsyncWrite, early: Bytes) {
        let (Some(input), Some(output)) = (self.input.into_inner(), self.output.into_inner())
        else {
            return;
        };
        let (reader, writer) = tokio::io::split(stream);
        // [DUP-19] Nothing is added to a response that was cut, so the client gets no Close frame.
        tokio::select! {
            _ended = write(writer, output) => {}
            Err(_broken) = read(reader, early, input) => {}
        }
    }
}

async fn read(
    mut reader: impl AsyncRead + Unpin,
    early: Bytes,
    input: mpsc::Sender<Bytes>,
) -> io::Result<()> {
    // A call that takes no more input ends by its response.
    if !early.is_empty() && input.send(early).await.is_err() {
        return Ok(());
    }
    let mut size = READ_MIN;
    loop {
        let mut part = BytesMut::with_capacity(size);
        let length = match reader.read_buf(&mut part).await {
            // Most clients close TLS without `close_notify`, and their Close frame has marked the end.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => 0,
            read => read?,
        };
        size = (2 * length).clamp(READ_MIN, READ_MAX);
        if input.send(part.freeze()).await.is_err() || length == 0 {
            return Ok(());
        }
    }
}

async fn write(mut writer: impl AsyncWrite + Unpin, mut output: Body) -> io::Result<()> {
    while let Some(frame) = output.frame().await {
        let Ok(data) = frame.map_err(io::Error::other)?.into_data() else { continue };
        let writing = async {
            writer.write_all(&data).await?;
            writer.flush().await
        };
        timeout(WRITE_TIMEOUT, writing).await??;
    }
    Ok(())
}

/// The buffer of an idle WebSocket, and of a busy one.
const READ_MIN: usize = 2 << 10;
const READ_MAX: usize = 128 << 10;
/// The response is cut before this, once its client has read nothing for 50 seconds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(cmtp_spec::limits::ANSWER_TIMEOUT);

//! [LIM-10] Backpressure on an HTTP/2 connection through its socket, as with HTTP/1.1.
//!
//! h2 buffers a stream's whole window, so a window that suits a distant server is too large for a slow reader.
//! The connection has one request at a time. It can thus have a huge window, and read only when that request waits.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Frame, Incoming};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, ReadBuf};

/// Lets a [`Gated`] socket be read. Dropping it ends the limit, so that the connection can finish.
#[derive(Default)]
pub(super) struct Gate(Arc<Mutex<State>>);

/// The reading half of a socket, which is read only as far as its [`Gate`] allows.
pub(super) struct Gated<S> {
    socket: S,
    state: Option<Arc<Mutex<State>>>,
}

#[derive(Default)]
struct State {
    /// The bytes that may still be read. The last read may exceed them.
    allowed: usize,
    /// The connection's task, if it waits for the gate.
    connection: Option<Waker>,
    /// The task that last waited for the response.
    request: Option<Waker>,
}

impl Gate {
    /// Lets an idle connection notice that the server ends it.
    pub(super) fn idle(&self) {
        self.allow(HEAD_BYTES, None);
    }

    fn allow(&self, bytes: usize, request: Option<Waker>) {
        let mut state = self.0.lock();
        (state.allowed, state.request) = (bytes, request);
        if let Some(connection) = state.connection.take() {
            connection.wake();
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.allow(usize::MAX, None);
    }
}

impl<S> Gated<S> {
    pub(super) fn new(socket: S, gate: Option<&Gate>) -> Self {
        Self { socket, state: gate.map(|it| Arc::clone(&it.0)) }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gated<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, state } = self.get_mut();
        let Some(state) = state else { return Pin::new(socket).poll_read(context, buffer) };
        let mut state = state.lock();
        if state.allowed == 0 {
            state.connection = Some(context.waker().clone());
            // The bytes may have held nothing for the request, which then allows more.
            if let Some(request) = state.request.take() {
                request.wake();
            }
            return Poll::Pending;
        }
        let space = buffer.remaining();
        ready!(Pin::new(socket).poll_read(context, buffer))?;
        state.allowed = state.allowed.saturating_sub(space - buffer.remaining());
        Poll::Ready(Ok(()))
    }
}

/// Waits for the head of a response.
pub(super) async fn head<F: Future>(gate: Option<&Gate>, response: F) -> F::Output {
    wait(gate, HEAD_BYTES, response).await
}

/// Waits for the next frame of a response. Cancel safe.
pub(super) async fn frame(
    gate: Option<&Gate>,
    body: &mut Incoming,
) -> Option<hyper::Result<Frame<Bytes>>> {
    wait(gate, BODY_BYTES, body.frame()).await
}

/// Lets the connection read `bytes` whenever it has nothing for `future`.
async fn wait<F: Future>(gate: Option<&Gate>, bytes: usize, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let polled = future.as_mut().poll(context);
        if let (Poll::Pending, Some(gate)) = (&polled, gate) {
            gate.allow(bytes, Some(context.waker().clone()));
        }
        polled
    })
    .await
}

/// The windows of a connection with a gate. Hardly any response needs an update, which would reset the socket of a
/// server that has written everything and closed.
pub(super) const WINDOW: u32 = 1 << 30;
/// It is small, because the body may have to wait for memory.
const HEAD_BYTES: usize = 8 << 10;
/// The size of a read over HTTP/1.1.
const BODY_BYTES: usize = 64 << 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::FutureExt;
    use hyper::header::{HOST, HeaderValue};
    use hyper::http::uri::Scheme;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::protocol::Fallback;
    use crate::server::{HttpRequest, Sender};

    /// Sends a download without reading meanwhile, and counts the bytes of its body in `sent`.
    async fn serve(mut socket: DuplexStream, sent: Arc<AtomicUsize>) -> DuplexStream {
        socket.write_all(SETTINGS).await.unwrap();
        sleep(SETTLED).await;
        assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
        socket.write_all(SETTINGS_ACK).await.unwrap();
        // These frames use up several allowances, and wake no request.
        socket.write_all(&UNKNOWN.repeat(HEAD_BYTES)).await.unwrap();
        socket.write_all(HEADERS).await.unwrap();
        let data = [DATA, &vec![0; FRAME]].concat();
        for _ in 0..LENGTH / FRAME {
            socket.write_all(&data).await.unwrap();
            sent.fetch_add(FRAME, Ordering::Relaxed);
        }
        socket.write_all(END).await.unwrap();
        socket
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_needs_no_round_trip_and_a_slow_reader_little_memory() {
        // [LIM-10]
        let (near, far) = duplex(FRAME);
        let sent = Arc::new(AtomicUsize::new(0));
        let server = tokio::spawn(serve(far, Arc::clone(&sent)));
        let fallback = Some(Arc::new(Fallback::new(String::new())));
        let mut sender = Sender::http2(near, Scheme::HTTPS, false, fallback).await.unwrap();
        let mut request = HttpRequest::default();
        request.headers_mut().insert(HOST, HeaderValue::from_static("a"));
        let response = timeout(10 * SETTLED, sender.send(request)).await.unwrap();
        let mut body = response.map_err(drop).unwrap().into_body();
        let mut read = 0;
        loop {
            sleep(SETTLED).await;
            let ahead = sent.load(Ordering::Relaxed).saturating_sub(read);
            assert!(ahead <= 2 * BODY_BYTES, "{ahead} bytes after {read}");
            let next = timeout(SETTLED, frame(sender.gate(), &mut body)).await.unwrap();
            let Some(next) = next else { break };
            read += next.unwrap().into_data().unwrap().len();
        }
        assert_eq!(read, LENGTH);
        let mut far = server.await.unwrap();
        assert!(far.read_u8().now_or_never().is_none(), "the server got a window update");

        // The idle connection notices its end, even if the response has used up its allowance.
        sender.gate().unwrap().allow(0, None);
        drop(body);
        sender.ready().await.unwrap();
        drop(far);
        sleep(SETTLED).await;
        assert!(sender.is_closed());
    }

    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    const SETTINGS_ACK: &[u8] = b"\0\0\0\x04\x01\0\0\0\0";
    const UNKNOWN: &[u8] = b"\0\0\0\xf0\0\0\0\0\0";
    /// The status 200.
    const HEADERS: &[u8] = b"\0\0\x01\x01\x04\0\0\0\x01\x88";
    /// The header of a frame with [`FRAME`] bytes.
    const DATA: &[u8] = b"\0\x40\0\0\0\0\0\0\x01";
    const END: &[u8] = b"\0\0\0\0\x01\0\0\0\x01";
    const FRAME: usize = 16 << 10;
    const LENGTH: usize = 8 << 20;
    /// The paused clock advances only once no task can run.
    const SETTLED: Duration = Duration::from_millis(10);
}

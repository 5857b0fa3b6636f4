//! One write for the head of an HTTP/2 request and the start of its body, as with HTTP/1.1.
//!
//! hyper passes a body to h2 only once the stream is open, and h2 writes the head as soon as it opens the stream.
//! Both sides would pay for a second packet.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;
use tokio::task::yield_now;

/// The writing half of a socket, which yields once before it writes a head whose body is missing.
pub(super) struct Corked<S> {
    socket: S,
    has_yielded: bool,
}

impl<S> Corked<S> {
    pub(super) const fn new(socket: S) -> Self {
        Self { socket, has_yielded: false }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // RFC 9113 section 4.1: the type and the flags follow the length. A mistake costs only a yield.
        let kind = slices.first().and_then(|it| it.get(3..5));
        self.has_yielded = !self.has_yielded && kind == Some(HEAD_BEFORE_BODY);
        if self.has_yielded {
            // It does not wait for the body, because the server may open its window only after the head.
            ready!(pin!(yield_now()).poll(context));
        }
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

/// The type `HEADERS`, and the flag `END_HEADERS` without `END_STREAM`.
const HEAD_BEFORE_BODY: &[u8] = &[0x01, 0x04];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use hyper::Method;
    use hyper::header::{HOST, HeaderValue};
    use hyper::http::uri::Scheme;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::{sleep, timeout};

    use super::HEAD_BEFORE_BODY;
    use crate::duplex::RequestBody;
    use crate::server::{HttpRequest, Sender};

    /// Returns the first write of a `POST` to a server whose streams have this `window`.
    async fn first_write(window: u32) -> Vec<u8> {
        let (near, mut far) = duplex(ROOM);
        let mut sender = Sender::http2(near, Scheme::HTTPS, false, None).await.unwrap();
        far.write_all(SETTINGS_WITH_WINDOW).await.unwrap();
        far.write_u32(window).await.unwrap();
        sleep(SETTLED).await;
        let mut bytes = vec![0; ROOM];
        assert!(far.read(&mut bytes).await.unwrap() > 0, "the preface is missing");

        let mut request = HttpRequest::new(RequestBody::Whole(Bytes::from_static(BODY)));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(HOST, HeaderValue::from_static("a"));
        tokio::spawn(async move { sender.send(request).await.is_ok() });
        // The first write wakes this task, which then runs before the connection's.
        let reading = tokio::spawn(async move {
            let length = far.read(&mut bytes).await.unwrap();
            bytes.truncate(length);
            bytes
        });
        timeout(SETTLED, reading).await.unwrap().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_leaves_with_its_body_or_without_a_window_alone() {
        for (window, has_body) in [(0xffff, true), (0, false)] {
            let written = first_write(window).await;
            assert_eq!(&written[3..5], HEAD_BEFORE_BODY, "{window}");
            assert_eq!(written.ends_with(BODY), has_body, "{window}");
        }
    }

    /// A frame with `SETTINGS_INITIAL_WINDOW_SIZE`, up to the value.
    const SETTINGS_WITH_WINDOW: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x04";
    const BODY: &[u8] = &[b'x'; 2000];
    const ROOM: usize = 16 << 10;
    /// The paused clock advances only once no task can run.
    const SETTLED: Duration = Duration::from_millis(10);
}

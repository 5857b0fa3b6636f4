//! Clients that close their sending side after the request, and wait for the response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::{Request, Version, header};
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Tells a half-close from a departure, which looks the same in TCP.
///
/// It is a half-close if it directly follows a complete request that was announced as the last one.
#[derive(Default)]
pub(super) struct HalfClose {
    /// Set by the last request. The value lives for as long as its body is being read.
    unread_body: OnceLock<Weak<()>>,
    /// Whether the last request has waited before its body was read. An end that was sent long ago then
    /// seems to follow it directly.
    has_waited: Arc<AtomicBool>,
}

/// The body of a request.
struct Watched {
    body: Incoming,
    _reading: Option<Arc<()>>,
    /// The time of the head and the place for [`HalfClose::has_waited`], until the first read.
    unpolled: Option<(Instant, Arc<AtomicBool>)>,
}

/// A stream that does not report a half-close.
pub(super) struct HalfClosable<'a, S> {
    stream: S,
    request: &'a HalfClose,
    /// The time of the last read, unless a response has begun since.
    last_read: Option<Instant>,
    last_write: Instant,
    /// Set after a half-close: the time of the next check.
    check: Option<Pin<Box<Sleep>>>,
}

impl HalfClose {
    pub(super) fn wrap<S>(&self, stream: S) -> HalfClosable<'_, S> {
        HalfClosable {
            stream,
            request: self,
            last_read: None,
            last_write: Instant::now(),
            check: None,
        }
    }

    /// Notes a request on the connection.
    pub(super) fn watch(
        &self,
        request: Request<Incoming>,
    ) -> Request<impl Body<Data = Bytes, Error = hyper::Error> + Send + use<>> {
        let is_last = match request.headers().get(header::CONNECTION) {
            Some(value) => value.as_bytes().eq_ignore_ascii_case(b"close"),
            None => request.version() == Version::HTTP_10,
        };
        let reading = (is_last && !request.body().is_end_stream()).then(|| Arc::new(()));
        if is_last {
            self.unread_body
                .get_or_init(|| reading.as_ref().map(Arc::downgrade).unwrap_or_default());
        }
        let unpolled = reading.as_ref().map(|_| (Instant::now(), Arc::clone(&self.has_waited)));
        request.map(|body| Watched { body, _reading: reading, unpolled })
    }
}

impl Body for Watched {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some((arrived, has_waited)) = self.unpolled.take() {
            has_waited.store(arrived.elapsed() > DIRECTLY, Ordering::Relaxed);
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClosable<'_, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.check.is_none() {
            let space = buffer.remaining();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            if buffer.remaining() < space {
                this.last_read = Some(Instant::now());
                return Poll::Ready(Ok(()));
            }
            if this.request.unread_body.get().is_none()
                || this.request.has_waited.load(Ordering::Relaxed)
                || this.last_read.is_none_or(|it| it.elapsed() > DIRECTLY)
            {
                return Poll::Ready(Ok(()));
            }
            this.last_write = Instant::now();
        }
        let check = this.check.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
        loop {
            ready!(check.as_mut().poll(context));
            let is_truncated =
                this.request.unread_body.get().is_some_and(|it| it.strong_count() > 0);
            if is_truncated || this.last_write.elapsed() > SILENCE_MAX {
                return Poll::Ready(Ok(()));
            }
            check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClosable<'_, S> {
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
        self.last_read = None;
        self.last_write = Instant::now();
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Shorter than any timeout of a client.
const DIRECTLY: Duration = Duration::from_millis(250);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Silence after which the client counts as gone. Only a write could tell otherwise.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, join, sink};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_end_is_delayed_only_before_a_response_and_not_for_ever() {
        for has_responded in [false, true] {
            let half_close = HalfClose { unread_body: Weak::new().into(), ..HalfClose::default() };
            let mut stream = half_close.wrap(join(&b"x"[..], sink()));
            stream.read_u8().await.unwrap();
            if has_responded {
                stream.write_all(b"head").await.unwrap();
            }
            let start = Instant::now();
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
            assert_eq!(start.elapsed() < SILENCE_MAX, has_responded);
        }
    }
}

//! Clients that close their sending side after the request, and wait for the response.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::http::{Request, Version, header};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Tells a half-close from a departure, which looks the same in TCP.
///
/// It is a half-close if it directly follows a complete request that was announced as the last one.
#[derive(Default)]
pub(super) struct HalfClose {
    /// Set by the last request. The value lives for as long as its body is being read.
    unread_body: OnceLock<Weak<()>>,
}

/// A stream that does not report a half-close.
pub(super) struct HalfClosable<'a, S> {
    stream: S,
    request: &'a HalfClose,
    last_read: Instant,
    /// Set after a half-close: the time for the body to turn out complete.
    grace: Option<Pin<Box<Sleep>>>,
}

impl HalfClose {
    pub(super) fn wrap<S>(&self, stream: S) -> HalfClosable<'_, S> {
        HalfClosable { stream, request: self, last_read: Instant::now(), grace: None }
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
        request.map(|body| body.map_err(move |error| (error, &reading).0))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClosable<'_, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.grace.is_none() {
            let space = buffer.remaining();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            if buffer.remaining() < space {
                this.last_read = Instant::now();
                return Poll::Ready(Ok(()));
            }
            if this.request.unread_body.get().is_none() || this.last_read.elapsed() > DIRECTLY {
                return Poll::Ready(Ok(()));
            }
        }
        ready!(this.grace.get_or_insert_with(|| Box::pin(sleep(GRACE))).as_mut().poll(context));
        let is_truncated = this.request.unread_body.get().is_some_and(|it| it.strong_count() > 0);
        // Otherwise the server closes the connection after the response.
        if is_truncated { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClosable<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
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
const GRACE: Duration = Duration::from_secs(5);

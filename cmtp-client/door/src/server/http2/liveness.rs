//! Detection of an HTTP/2 client that is gone.
//!
//! A ping waits behind the data that the client has not read yet, which may take minutes. So any other
//! traffic is a sign of life too.

use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{sleep, timeout};

/// A measure of a connection's traffic: the bytes that it has sent, and a few for each read. It wraps around.
#[derive(Default)]
pub(super) struct Liveness(AtomicUsize);

/// A stream that reports to a [`Liveness`].
pub(super) struct Watched<'a, S> {
    stream: S,
    liveness: &'a Liveness,
}

impl Liveness {
    pub(super) const fn watch<S>(&self, stream: S) -> Watched<'_, S> {
        Watched { stream, liveness: self }
    }

    /// Pings at each `interval`, and returns if neither a response nor other traffic follows for as long.
    /// If the client may have much to read before the ping, it gets `reading_time` instead.
    pub(super) async fn until_dead(
        &self,
        pings: Option<PingPong>,
        interval: Duration,
        reading_time: Duration,
    ) {
        let Some(mut pings) = pings else { return pending().await };
        let mut confirmed = 0;
        loop {
            sleep(interval).await;
            let pinged = self.moved_since(0);
            let mut pong = pin!(pings.ping(Ping::opaque()));
            loop {
                let before = self.moved_since(0);
                let has_backlog = self.moved_since(confirmed) > QUICKLY_READ;
                let patience = if has_backlog { reading_time } else { interval };
                match timeout(patience, &mut pong).await {
                    Ok(Ok(_pong)) => break,
                    // The connection has ended, which its own future reports.
                    Ok(Err(_closed)) => return pending().await,
                    Err(_elapsed) if self.moved_since(before) > PING_SIZE => {}
                    Err(_elapsed) => return,
                }
            }
            confirmed = pinged;
        }
    }

    fn moved_since(&self, count: usize) -> usize {
        self.0.load(Ordering::Relaxed).wrapping_sub(count)
    }

    fn add(&self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            // Even the shortest frame counts for more than the ping that was sent.
            self.liveness.add(PING_SIZE + 1);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.liveness.add(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices))?;
        self.liveness.add(written);
        Poll::Ready(Ok(written))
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

/// The bytes of a PING frame.
const PING_SIZE: usize = 17;
/// Bytes that even a client with 1 kB/s reads within the default interval.
const QUICKLY_READ: usize = 64 << 10;

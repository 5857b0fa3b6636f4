//! The receive windows of an HTTP/2 connection's streams.
//!
//! h2 has one size for all streams. It grows for a large upload, and shrinks while many bodies are open, so that
//! those which wait for memory do not fill the connection's window.

use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use cmtp_spec::limits;
use h2::server::Connection;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::server::http2::STREAMS_MAX;
use crate::server::http2::frames::OpenBodies;

/// The size that was last announced, in bytes.
pub(super) struct StreamWindow(AtomicU32);

impl StreamWindow {
    pub(super) const fn new() -> Self {
        Self(AtomicU32::new(INITIAL))
    }

    /// Announces the size that suits `bodies`, and returns whether that has queued a frame.
    pub(super) fn adjust(
        &self,
        connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
        bodies: &OpenBodies,
    ) -> bool {
        let is_wide = self.0.load(Ordering::Relaxed) == WIDE;
        let is_crowded = bodies.are_more_than(WIDE_STREAMS_MAX as usize);
        let size = match (is_wide, is_crowded) {
            (true, true) => NARROW,
            (false, false) if bodies.any_has_read(LARGE) => WIDE,
            _ => return false,
        };
        // It fails until the client has acknowledged the previous size, which wakes the connection.
        let is_queued = connection.set_initial_window_size(size).is_ok();
        if is_queued {
            self.0.store(size, Ordering::Relaxed);
        }
        is_queued
    }
}

/// The first window of a stream, and that of a stranger's whole connection: 2.6 MB/s at a round trip of 100 ms.
pub(super) const INITIAL: u32 = 256 << 10;
/// The unread bytes of a connection on which a handler has read a body.
pub(super) const CONNECTION: u32 = STREAMS_MAX * INITIAL;
/// The bytes of one body that a handler must have read before the windows grow.
const LARGE: usize = INITIAL as usize / 2;
const WIDE: u32 = limits::STREAM_WINDOW as u32;
const WIDE_STREAMS_MAX: u32 = 4;
/// It leaves room for the streams that have filled a wide window.
const NARROW: u32 = (CONNECTION - WIDE_STREAMS_MAX * WIDE) / STREAMS_MAX;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::future::{pending, poll_fn};
    use std::time::Duration;

    use axum::Router;
    use axum::body::Body;
    use axum::http::Request;
    use h2::SendStream;
    use h2::client::{ResponseFuture, SendRequest};
    use http_body_util::BodyExt;
    use tokio::time::{sleep, timeout};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::server::http2::{IDLE_TIMEOUT, serve};

    struct Client {
        requests: SendRequest<Bytes>,
        open: Vec<(ResponseFuture, SendStream<Bytes>)>,
    }

    impl Client {
        async fn connect() -> Self {
            let (near, far) = tokio::io::duplex(64 << 10);
            tokio::spawn(async move {
                let router = Router::new().fallback(read_and_stall);
                serve(far, router, IDLE_TIMEOUT, &CancellationToken::new()).await
            });
            let (requests, connection) = h2::client::handshake(near).await.unwrap();
            tokio::spawn(connection);
            Self { requests, open: Vec::new() }
        }

        /// Returns the bytes that the server takes of an endless body, if its handler reads `read` of them.
        async fn upload(&mut self, read: usize) -> u32 {
            let request = Request::put(format!("http://a/{read}")).body(()).unwrap();
            let mut requests = self.requests.clone().ready().await.unwrap();
            let (response, mut body) = requests.send_request(request, false).unwrap();
            sleep(SETTLED).await;
            let mut sent = 0;
            loop {
                body.reserve_capacity(64 << 10);
                if body.capacity() == 0
                    && timeout(SETTLED, poll_fn(|it| body.poll_capacity(it))).await.is_err()
                {
                    break;
                }
                let length = body.capacity();
                body.send_data(vec![0; length].into(), false).unwrap();
                sent += length;
            }
            self.open.push((response, body));
            u32::try_from(sent).unwrap()
        }
    }

    async fn read_and_stall(request: Request<Body>) {
        let mut left: usize = request.uri().path()[1..].parse().unwrap();
        let mut body = request.into_body();
        while left > 0 {
            let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
            left = left.saturating_sub(data.len());
        }
        pending::<()>().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_stranger_gets_one_small_window() {
        let mut client = Client::connect().await;
        assert_eq!([client.upload(0).await, client.upload(0).await], [INITIAL, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn windows_grow_for_a_large_upload_and_never_fill_the_connection() {
        let mut client = Client::connect().await;
        assert!(client.upload(1).await < 2 * INITIAL);
        assert!(client.upload(LARGE).await >= WIDE);
        for number in 2..STREAMS_MAX {
            let expected = if number < WIDE_STREAMS_MAX { WIDE } else { NARROW };
            assert_eq!(client.upload(0).await, expected, "upload {number}");
        }
    }

    /// The paused clock advances only once no task can run.
    const SETTLED: Duration = Duration::from_millis(10);
}

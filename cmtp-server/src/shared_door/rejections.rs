//! The limit on the rejections that wait for a client which does not read them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::{Body, HttpBody};
use axum::http::header;
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::Notify;

/// The rejections of one connection.
#[derive(Clone, Default)]
pub(super) struct Rejections(Arc<Counts>);

#[derive(Default)]
struct Counts {
    /// Rejections whose bodies have not been sent.
    unsent: AtomicUsize,
    /// Rejections in a row that got no body.
    dropped: AtomicUsize,
    has_accepted: AtomicBool,
    stalled: Notify,
}

struct Unsent {
    body: Bytes,
    counts: Arc<Counts>,
}

impl Rejections {
    /// Notes that the connection has carried a request that was not rejected.
    pub(super) fn accept(&self) {
        self.0.has_accepted.store(true, Ordering::Relaxed);
    }

    /// Waits until a client without an accepted request has left many rejections unread.
    pub(super) async fn stalled(&self) {
        self.0.stalled.notified().await;
    }

    /// Counts a rejection until its body is sent, or drops the body if too many are waiting.
    ///
    /// HTTP/2's flow control applies only to bodies, so a response without one holds no memory.
    pub(super) fn limit(&self, response: Response) -> Response {
        let (mut head, body) = response.into_parts();
        if body.is_end_stream() {
            return Response::from_parts(head, body);
        }
        let body = axum::body::to_bytes(body, usize::MAX).now_or_never().and_then(Result::ok);
        let Some(body) = body.filter(|_| self.0.unsent.load(Ordering::Relaxed) < UNSENT_MAX) else {
            if self.0.dropped.fetch_add(1, Ordering::Relaxed) >= DROPPED_MAX
                && !self.0.has_accepted.load(Ordering::Relaxed)
            {
                self.0.stalled.notify_one();
            }
            head.headers.remove(header::CONTENT_TYPE);
            return Response::from_parts(head, Body::empty());
        };
        self.0.dropped.store(0, Ordering::Relaxed);
        self.0.unsent.fetch_add(1, Ordering::Relaxed);
        let unsent = Unsent { body, counts: Arc::clone(&self.0) };
        Response::from_parts(head, Bytes::from_owner(unsent).into())
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.counts.unsent.fetch_sub(1, Ordering::Relaxed);
    }
}

const UNSENT_MAX: usize = 8;
/// More than clients send at once, which is at most 100 by default.
const DROPPED_MAX: usize = 128;

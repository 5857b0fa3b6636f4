//! The limit on the responses to strangers, and other rejections, that wait for a client which does not read them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::{Body, HttpBody};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::Notify;

/// The rejections of one connection.
#[derive(Clone, Default)]
pub(crate) struct Rejections(Arc<Counts>);

#[derive(Default)]
struct Counts {
    /// Responses that have not been sent.
    unsent: AtomicUsize,
    /// Responses in a row that found too many waiting.
    dropped: AtomicUsize,
    has_accepted: AtomicBool,
    stalled: Notify,
}

struct Unsent {
    bytes: Bytes,
    counts: Arc<Counts>,
}

impl Rejections {
    /// Notes that the connection has carried a request that was not rejected.
    pub(crate) fn accept(&self) {
        self.0.has_accepted.store(true, Ordering::Relaxed);
    }

    /// Waits until a client without an accepted request has left many rejections unread.
    pub(crate) async fn stalled(&self) {
        self.0.stalled.notified().await;
    }

    /// Counts a rejection until its body is sent, or drops the body if too many are waiting.
    ///
    /// HTTP/2's flow control applies only to bodies. A response without one waits only for the socket, and
    /// counts until its headers are encoded.
    pub(crate) fn limit(&self, response: Response) -> Response {
        let (mut head, body) = response.into_parts();
        if body.is_end_stream() {
            if let Some(value) = head.headers.values_mut().next()
                && let Some(bytes) = self.count(Bytes::copy_from_slice(value.as_bytes()))
                && let Ok(counted) = HeaderValue::from_maybe_shared(bytes)
            {
                *value = counted;
                // Header compression would keep any other value.
                value.set_sensitive(true);
            }
            return Response::from_parts(head, body);
        }
        let body = axum::body::to_bytes(body, usize::MAX).now_or_never().and_then(Result::ok);
        let body = body.and_then(|body| self.count(body));
        if body.is_none() {
            head.headers.remove(header::CONTENT_TYPE);
        }
        Response::from_parts(head, body.map_or_else(Body::empty, Body::from))
    }

    /// Returns `bytes`, which count until they are dropped, unless too many responses are waiting.
    fn count(&self, bytes: Bytes) -> Option<Bytes> {
        if self.0.unsent.load(Ordering::Relaxed) >= UNSENT_MAX {
            if self.0.dropped.fetch_add(1, Ordering::Relaxed) >= DROPPED_MAX
                && !self.0.has_accepted.load(Ordering::Relaxed)
            {
                self.0.stalled.notify_one();
            }
            return None;
        }
        self.0.dropped.store(0, Ordering::Relaxed);
        self.0.unsent.fetch_add(1, Ordering::Relaxed);
        Some(Bytes::from_owner(Unsent { bytes, counts: Arc::clone(&self.0) }))
    }
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Unsent {
    fn drop(&mut self) {
        self.counts.unsent.fetch_sub(1, Ordering::Relaxed);
    }
}

const UNSENT_MAX: usize = 8;
/// More than clients send at once, which is at most 100 by default. h2 keeps each stream that it has
/// reset for five seconds, in a table that doubles beyond 128.
const DROPPED_MAX: usize = 112;

//! The DATA frames of request bodies, and the limit on the memory of unread ones.
//!
//! Flow control counts only a frame's payload, but h2 needs hundreds of bytes for each unread frame, and
//! grpc-go sends one for each message. h2's own limit ends the whole connection, and also counts the frames
//! of rejected requests. So the connection joins the unread frames instead, whenever many have arrived.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use hyper::HeaderMap;
use parking_lot::Mutex;

use crate::server::pacing::SHORT_FRAME;

/// The source of one body's bytes.
pub(super) struct Frames(Arc<Mutex<Unread>>);

/// The bodies of one connection that have not ended.
#[derive(Default)]
pub(super) struct OpenBodies(Mutex<Vec<Weak<Mutex<Unread>>>>);

struct Unread {
    stream: RecvStream,
    /// The bytes that were taken from `stream`. They still count for flow control.
    joined: BytesMut,
    /// The task that last waited for `stream`.
    reader: Waker,
}

impl Frames {
    /// Returns the next bytes, or `None` at the end of the body.
    pub(super) fn poll_next(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let mut unread = self.0.lock();
        unread.reader.clone_from(context.waker());
        let data = match unread.joined.is_empty() {
            true => match unread.stream.poll_data(context) {
                Poll::Ready(Some(Ok(data))) if data.len() < SHORT_FRAME => unread.join_after(data),
                Poll::Ready(Some(Ok(data))) => data,
                other => return other,
            },
            false => std::mem::take(&mut unread.joined).freeze(),
        };
        Poll::Ready(Some(unread.stream.flow_control().release_capacity(data.len()).map(|()| data)))
    }

    /// Returns the trailers, once [`Self::poll_next`] has returned `None`.
    pub(super) fn poll_trailers(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<HeaderMap>, h2::Error>> {
        self.0.lock().stream.poll_trailers(context)
    }

    pub(super) fn is_end_stream(&self) -> bool {
        let unread = self.0.lock();
        unread.joined.is_empty() && unread.stream.is_end_stream()
    }
}

impl OpenBodies {
    pub(super) fn add(&self, stream: RecvStream) -> Frames {
        let is_open = !stream.is_end_stream();
        let unread = Unread { stream, joined: BytesMut::new(), reader: Waker::noop().clone() };
        let unread = Arc::new(Mutex::new(unread));
        if is_open {
            let mut all = self.0.lock();
            all.retain(|it| it.strong_count() > 0);
            all.push(Arc::downgrade(&unread));
        }
        Frames(unread)
    }

    /// Joins the unread frames of each body.
    pub(super) fn join(&self) {
        for unread in self.0.lock().iter().filter_map(Weak::upgrade) {
            unread.lock().join();
        }
    }
}

impl Unread {
    /// Moves the frames that have arrived to `joined`. h2 reports an end or an error again later.
    fn join(&mut self) {
        let mut context = Context::from_waker(&self.reader);
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut context) {
            self.joined.extend_from_slice(&data);
        }
    }

    /// Returns `first` and the frames that have arrived after it.
    fn join_after(&mut self, first: Bytes) -> Bytes {
        self.joined.extend_from_slice(&first);
        self.join();
        std::mem::take(&mut self.joined).freeze()
    }
}

//! The DATA frames of request bodies, and the limit on the memory of unread ones.
//!
//! Flow control counts only a frame's payload, but h2 needs hundreds of bytes for each unread frame, and
//! grpc-go sends one for each message. h2's own limit ends the whole connection, and also counts the frames
//! of rejected requests. So the connection joins the unread frames instead, whenever many have arrived.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http::Extensions;
use hyper::HeaderMap;
use parking_lot::Mutex;

use crate::server::http2::permits::Permit;
use crate::server::http2::sizes::STREAM_WINDOW;
use crate::server::pacing::SHORT_FRAME;

/// Lets the HTTP/2 window of the request with these `extensions` grow, within the share of `address`.
///
/// Call it only for a user, and only once the request has left the queue.
pub fn allow_wide_window(extensions: &Extensions, address: IpAddr) {
    if let Some(unread) = extensions.get::<LargeBody>().and_then(|it| it.0.upgrade()) {
        unread.lock().sender = Some(address);
    }
}

/// The source of one body's bytes.
pub(super) struct Frames(Arc<Mutex<Unread>>);

/// The bodies of one connection that have not ended.
#[derive(Default)]
pub(super) struct OpenBodies {
    all: Mutex<Vec<Weak<Mutex<Unread>>>>,
    permit: Arc<Mutex<Option<Permit>>>,
}

/// The extension of a request whose body may exceed a narrow window.
#[derive(Clone)]
struct LargeBody(Weak<Mutex<Unread>>);

struct Unread {
    stream: RecvStream,
    /// The bytes that were taken from `stream`. They still count for flow control.
    joined: BytesMut,
    /// The task that last waited for `stream`.
    reader: Waker,
    /// The bytes that were read so far.
    read: usize,
    /// The address whose share pays for a wide window, if the body may have one.
    sender: Option<IpAddr>,
    /// Keeps the connection's permit while the bytes outlive the connection.
    _permit: Arc<Mutex<Option<Permit>>>,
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
        unread.read = unread.read.saturating_add(data.len());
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

    /// Prepares the request's `extensions` for [`allow_wide_window`].
    pub(super) fn offer_wide_window(&self, extensions: &mut Extensions) {
        extensions.insert(LargeBody(Arc::downgrade(&self.0)));
    }

    /// Undoes [`allow_wide_window`].
    pub(super) fn keep_narrow(&self) {
        self.0.lock().sender = None;
    }
}

impl OpenBodies {
    pub(super) fn add(&self, stream: RecvStream) -> Frames {
        let is_open = !stream.is_end_stream();
        let unread = Unread {
            stream,
            joined: BytesMut::new(),
            reader: Waker::noop().clone(),
            read: 0,
            sender: None,
            _permit: Arc::clone(&self.permit),
        };
        let unread = Arc::new(Mutex::new(unread));
        if is_open {
            let mut all = self.all.lock();
            all.retain(|it| it.strong_count() > 0);
            all.push(Arc::downgrade(&unread));
        }
        Frames(unread)
    }

    /// Returns the address of the only body, if that may have a wide window and a handler has read much of it.
    pub(super) fn single_upload(&self) -> Option<IpAddr> {
        if self.are_more_than(1) {
            return None;
        }
        let only = self.all.lock().iter().find_map(Weak::upgrade)?;
        let only = only.lock();
        only.sender.filter(|_| only.read >= LARGE && !only.stream.is_end_stream())
    }

    pub(super) fn are_more_than(&self, count: usize) -> bool {
        self.all.lock().iter().filter(|it| it.strong_count() > 0).nth(count).is_some()
    }

    /// Returns whether a body has more than `bytes` unread.
    pub(super) fn any_holds_more_than(&self, bytes: u32) -> bool {
        let held = |body: &Mutex<Unread>| body.lock().stream.flow_control().used_capacity();
        self.all.lock().iter().filter_map(Weak::upgrade).any(|it| held(&it) > bytes as usize)
    }

    /// Keeps `permit` until it is replaced, or until the connection and all of its bodies are gone.
    pub(super) fn set_permit(&self, permit: Option<Permit>) {
        *self.permit.lock() = permit;
    }

    /// Joins the unread frames of each body.
    pub(super) fn join(&self) {
        for unread in self.all.lock().iter().filter_map(Weak::upgrade) {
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

impl Drop for Unread {
    fn drop(&mut self) {
        // h2 would count these bytes against the connection's window until the response ends.
        if !self.joined.is_empty() {
            let _released = self.stream.flow_control().release_capacity(self.joined.len());
        }
    }
}

/// The bytes of a body that a handler must have read before its window grows.
const LARGE: usize = STREAM_WINDOW as usize / 2;

//! The body of an HTTP/2 request.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::server::http2::frames::Frames;

/// The body of a request. A reset is an error, so that a part of an upload never looks complete.
pub(super) struct RequestBody {
    pub(super) frames: Frames,
    /// The rest of `content-length`, which h2 enforces.
    pub(super) remaining: Option<u64>,
    /// Signals the first read, if the client waits for `100 Continue`.
    pub(super) wanted: Option<oneshot::Sender<()>>,
    /// Tells the connection of the first read.
    pub(super) reading: Option<CancellationToken>,
}

impl RequestBody {
    /// Keeps further reads from inviting the client to send more.
    pub(super) fn unwanted(self) -> Self {
        self.frames.keep_narrow();
        Self { wanted: None, reading: None, ..self }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let this = self.get_mut();
        if let Some(wanted) = this.wanted.take() {
            let _already_responded = wanted.send(());
        }
        if let Some(reading) = this.reading.take() {
            reading.cancel();
        }
        let Some(data) = ready!(this.frames.poll_next(context)?) else {
            let trailers = ready!(this.frames.poll_trailers(context))?;
            return Poll::Ready(trailers.map(|it| Ok(Frame::trailers(it))));
        };
        this.remaining = this.remaining.map(|it| it.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}

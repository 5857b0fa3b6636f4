//! The body of an HTTP/2 request.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{Reason, RecvStream};
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::door::http2::joined::{Part, join_frames};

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

/// The source of a body's bytes.
pub(super) enum Frames {
    Direct { stream: RecvStream, short_frames: u8 },
    Joined(mpsc::Receiver<Part>),
    Ended,
}

impl Frames {
    pub(super) const fn new(stream: RecvStream) -> Self {
        Self::Direct { stream, short_frames: 0 }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Part> {
        if matches!(self, Self::Direct { short_frames: JOIN_AFTER.., .. })
            && let Self::Direct { stream, .. } = std::mem::replace(self, Self::Ended)
        {
            *self = Self::Joined(join_frames(stream));
        }
        match self {
            Self::Direct { stream, short_frames } => {
                let Some(data) = ready!(stream.poll_data(context)?) else {
                    return Poll::Ready(None);
                };
                stream.flow_control().release_capacity(data.len())?;
                *short_frames += u8::from(data.len() < SHORT_FRAME);
                Poll::Ready(Some(Ok(data)))
            }
            Self::Joined(parts) => {
                let part =
                    ready!(parts.poll_recv(context)).unwrap_or(Some(Err(Reason::CANCEL.into())));
                if part.is_none() {
                    *self = Self::Ended;
                }
                Poll::Ready(part)
            }
            Self::Ended => Poll::Ready(None),
        }
    }
}

impl RequestBody {
    /// Keeps further reads from inviting the client to send more.
    pub(super) fn unwanted(self) -> Self {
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
        let Some(data) = ready!(this.frames.poll_next(context)?) else { return Poll::Ready(None) };
        this.remaining = this.remaining.map(|it| it.saturating_sub(data.len() as u64));
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        match &self.frames {
            Frames::Direct { stream, .. } => stream.is_end_stream(),
            Frames::Joined(_) => false,
            Frames::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map(SizeHint::with_exact).unwrap_or_default()
    }
}

/// h2 limits the unread frames below this size, in bytes.
const SHORT_FRAME: usize = 256;
/// A unary call has fewer short frames, and needs no task.
const JOIN_AFTER: u8 = 8;

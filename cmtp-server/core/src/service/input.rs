//! The input of a duplex call, as a service gets it. See `cmtp-spec/spec/35-duplex.md`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use tokio::sync::{mpsc, oneshot};

use crate::config::{ApiSettings, Destination, RouteConfig};

/// How a duplex call runs.
#[derive(Clone, Copy)]
pub struct DuplexSettings {
    pub kind: DuplexKind,
    /// Time without a byte in either direction after which the call is cut.
    pub idle: Duration,
    /// The bytes of input that the journal stores. It has hashes of the rest.
    pub store_max: u64,
    pub input_max: Option<u64>,
}

/// The kind of a duplex call.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DuplexKind {
    Upload,
    Grpc,
    WebSocket,
}

impl DuplexKind {
    /// Returns the kinds that a route's settings allow.
    pub(crate) fn of(route: &RouteConfig) -> Vec<Self> {
        let Destination::Http(http) = route.service() else { return Vec::new() };
        let kinds = [
            (Self::Upload, http.takes_uploads()),
            (Self::Grpc, http.api.as_ref().is_some_and(ApiSettings::takes_duplex)),
            (Self::WebSocket, http.takes_websockets()),
        ];
        kinds.into_iter().filter_map(|(kind, is_taken)| is_taken.then_some(kind)).collect()
    }
}

/// The journalled bytes of a call. The caller gets no credit until this is first polled.
///
/// It ends only after the last piece was verified, and fails if the call is cut before that.
pub struct Input {
    pieces: mpsc::UnboundedReceiver<(Bytes, bool)>,
    wanted: Option<oneshot::Sender<()>>,
    has_ended: bool,
}

/// The pipeline's end of an [`Input`].
pub(crate) struct InputFeed {
    /// Takes bytes, and whether they are the last. Credit bounds what waits here.
    pub(crate) pieces: mpsc::UnboundedSender<(Bytes, bool)>,
    pub(crate) wanted: oneshot::Receiver<()>,
}

impl Input {
    pub(crate) fn new() -> (InputFeed, Self) {
        let (sender, pieces) = mpsc::unbounded_channel();
        let (want, wanted) = oneshot::channel();
        (
            InputFeed { pieces: sender, wanted },
            Self { pieces, wanted: Some(want), has_ended: false },
        )
    }

    /// Returns whether the last byte has been taken.
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }
}

impl Stream for Input {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(wanted) = self.wanted.take() {
            let _call_is_over = wanted.send(());
        }
        while !self.has_ended {
            let Some((bytes, is_last)) = ready!(self.pieces.poll_recv(context)) else {
                return Poll::Ready(Some(Err(io::Error::other("the call was cut"))));
            };
            self.has_ended = is_last;
            if !bytes.is_empty() {
                return Poll::Ready(Some(Ok(bytes)));
            }
        }
        Poll::Ready(None)
    }
}

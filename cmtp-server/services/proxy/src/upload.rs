//! A streamed request body, and the check that the service's connection has taken all of it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cmtp_server_core::service::input::Input;
use futures::{Stream, StreamExt};
use hyper::StatusCode;
use tokio::sync::oneshot;

use crate::failure::HttpFailure;

/// The input of a call, as a request body. Dropping it passes the rest to its [`UnsentInput`].
pub(super) struct StreamedBody {
    parts: Option<(Input, oneshot::Sender<Input>)>,
    pub(super) length: Option<u64>,
    pub(super) end: BodyEnd,
}

/// The input that a connection has not taken when it drops its [`StreamedBody`].
pub(super) struct UnsentInput {
    rest: oneshot::Receiver<Input>,
    /// [DUP-6] Whether the last piece has a byte, because the input has a length.
    ends_with_byte: bool,
}

/// Tells a socket whether its connection has taken the last byte of a [`StreamedBody`].
#[derive(Clone, Default)]
pub(super) struct BodyEnd(Arc<AtomicBool>);

/// A response that is valid only if the service gets the whole upload.
pub(super) struct PendingSuccess {
    status: StatusCode,
    unsent: UnsentInput,
}

impl StreamedBody {
    pub(super) fn new(input: Input, length: Option<u64>) -> (Self, UnsentInput) {
        let (sender, receiver) = oneshot::channel();
        let body = Self { parts: Some((input, sender)), length, end: BodyEnd::default() };
        (body, UnsentInput { rest: receiver, ends_with_byte: length > Some(0) })
    }
}

impl Stream for StreamedBody {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some((input, _)) = &mut self.parts else { return Poll::Ready(None) };
        let bytes = ready!(input.poll_next_unpin(context));
        if input.has_ended() {
            self.end.0.store(true, Ordering::Relaxed);
        }
        Poll::Ready(bytes)
    }
}

impl Drop for StreamedBody {
    fn drop(&mut self) {
        if let Some((input, sender)) = self.parts.take() {
            let _not_awaited = sender.send(input);
        }
    }
}

impl UnsentInput {
    /// [DUP-23] Returns the check for a response after which a client does not send its body again.
    pub(super) fn check_for(self, status: StatusCode) -> Option<PendingSuccess> {
        let resends = [StatusCode::TEMPORARY_REDIRECT, StatusCode::PERMANENT_REDIRECT];
        (status < StatusCode::BAD_REQUEST && !resends.contains(&status))
            .then_some(PendingSuccess { status, unsent: self })
    }
}

impl BodyEnd {
    pub(super) fn is_reached(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl PendingSuccess {
    /// Waits until the connection takes no more input, and fails if a byte is left.
    pub(super) async fn confirm(self) -> Result<(), HttpFailure> {
        let early = HttpFailure::EarlySuccess(self.status);
        let mut rest = self.unsent.rest.await.map_err(|_not_returned| early)?;
        if self.unsent.ends_with_byte && !rest.has_ended() {
            return Err(early);
        }
        // A service need not wait for the last chunk, which is empty.
        if rest.next().await.is_some() { Err(early) } else { Ok(()) }
    }
}

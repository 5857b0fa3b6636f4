//! Disposal of the unread rest of an HTTP/2 request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::StatusCode;
use bytes::Bytes;
use futures::FutureExt;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Body, Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::server::http2::body::RequestBody;

/// A request body whose short rest is read and discarded when it is dropped.
///
/// Otherwise a rejection is followed by a reset of the stream, and some clients, such as curl 7,
/// report that instead of the response.
pub(super) struct DiscardOnDrop {
    body: Option<RequestBody>,
    /// Hands the discarding task to the [`Upload`].
    task: Option<oneshot::Sender<JoinHandle<()>>>,
    discards: Discards,
}

/// The limit on the bodies that one connection discards at a time. Further streams are reset.
#[derive(Clone)]
pub(super) struct Discards(Arc<Semaphore>);

/// A handle with which a response waits for the rest of its request.
pub(super) struct Upload(Option<oneshot::Receiver<JoinHandle<()>>>);

impl DiscardOnDrop {
    pub(super) fn new(body: RequestBody, discards: &Discards) -> (Self, Upload) {
        // A streaming client declares no length, and may wait for the response before it sends more.
        let is_short = body.size_hint().exact().is_some_and(|it| it <= BYTES_MAX as u64);
        let (task, upload) = (is_short && !body.is_end_stream()).then(oneshot::channel).unzip();
        (Self { body: Some(body), task, discards: discards.clone() }, Upload(upload))
    }
}

impl Upload {
    /// Waits until a response with this status may be sent, for at most [`TIMEOUT`].
    ///
    /// A gRPC error has status 200, so curl 7 continues its upload. It then hangs if the response
    /// has already ended.
    pub(super) async fn ready_for(self, status: StatusCode) {
        if status.is_success()
            && let Some(task) = self.0.and_then(|mut task| task.try_recv().ok())
        {
            let _cancelled = task.await;
        }
    }
}

impl Default for Discards {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(DISCARDS_MAX)))
    }
}

impl Body for DiscardOnDrop {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let body = self.get_mut().body.as_mut();
        body.map_or(Poll::Ready(None), |it| Pin::new(it).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
            && let Ok(slot) = Arc::clone(&self.discards.0).try_acquire_owned()
        {
            let mut rest = Limited::new(body.unwanted(), BYTES_MAX);
            let discarding = async move { while let Some(Ok(_)) = rest.frame().await {} };
            let task = runtime.spawn(timeout(TIMEOUT, discarding).map(|_| drop(slot)));
            if let Some(sender) = self.task.take() {
                let _already_responded = sender.send(task);
            }
        }
    }
}

const BYTES_MAX: usize = 1 << 20;
const DISCARDS_MAX: usize = 16;
const TIMEOUT: Duration = Duration::from_secs(5);

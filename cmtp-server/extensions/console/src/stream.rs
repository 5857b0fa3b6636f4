//! A response that a task writes. It ends with an error unless that task has finished its work.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use cmtp_client_door::Problem;
use cmtp_server_gateway::users::limits::Account;
use futures::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::lookup::CallLookup;

/// The writing end of a response.
pub(super) struct Sink {
    chunks: mpsc::Sender<Bytes>,
    account: Arc<Account>,
}

impl Sink {
    /// Sends a chunk, and waits until the client has taken it. So nothing is read long before it is sent.
    pub(super) async fn send(&self, chunk: impl Into<Bytes>) -> Result<(), Problem> {
        let chunk = chunk.into();
        if chunk.is_empty() {
            return Ok(());
        }
        let left = || Problem::unavailable("the client has left");
        self.chunks.send(self.account.share.charge(chunk)).await.map_err(|_closed| left())?;
        self.chunks.reserve().await.map(drop).map_err(|_closed| left())
    }
}

/// [LOK-8] Returns the body that `write` sends. A client can't take a part of it for the whole.
pub(super) fn body<F>(lookup: &CallLookup, write: impl FnOnce(CallLookup, Sink) -> F) -> Body
where
    F: Future<Output = Result<(), Problem>> + Send + 'static,
{
    let (chunks, mut receiver) = mpsc::channel(1);
    let sink = Sink { chunks, account: Arc::clone(lookup.entry.account()) };
    let task = AbortOnDropHandle::new(tokio::spawn(write(lookup.clone(), sink)));
    let failure = stream::once(task).filter_map(async |ended| {
        let ended = ended.unwrap_or_else(|panic| Err(Problem::unavailable(panic.to_string())));
        ended
            .err()
            .inspect(|problem| tracing::warn!("a download from the console ended early: {problem}"))
            .map(Err)
    });
    let chunks = stream::poll_fn(move |context| receiver.poll_recv(context));
    Body::from_stream(chunks.map(Ok::<_, Problem>).chain(failure))
}

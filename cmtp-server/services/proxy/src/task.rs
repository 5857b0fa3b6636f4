//! The task that drives one connection to an upstream.

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use hyper::rt::Executor;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Ends a connection's task when it is dropped, even if the service has stopped reading (DUP-8).
pub(super) struct TaskGuard {
    _cancel: DropGuard,
    task: JoinHandle<Option<()>>,
}

/// Runs all futures of an HTTP/2 connection in one task.
///
/// [HTP-9] hyper queues a request, then checks the connection, and gives any error to that request. If another
/// thread could send the request in between, a `GOAWAY` that accepts it would pass for one that rejects it.
#[derive(Clone)]
pub(super) struct OneTask(UnboundedSender<BoxFuture<'static, ()>>);

impl TaskGuard {
    /// Waits until the task ends by itself.
    pub(super) async fn wait(mut self) {
        let _or_panicked = (&mut self.task).await;
    }
}

impl OneTask {
    /// Starts the task, which ends once all clones are dropped and all futures are complete.
    pub(super) fn spawn(is_streamed: bool) -> (Self, Option<TaskGuard>) {
        let (sender, mut receiver) = unbounded_channel::<BoxFuture<'static, ()>>();
        let queued = stream::poll_fn(move |context| receiver.poll_recv(context));
        (Self(sender), spawn(queued.for_each_concurrent(None, |future| future), is_streamed))
    }
}

impl<F: Future<Output: Send> + Send + 'static> Executor<F> for OneTask {
    fn execute(&self, future: F) {
        let _or_cancelled = self.0.send(future.map(drop).boxed());
    }
}

/// Starts a connection's task. It has a guard if the connection is for a streamed body.
pub(super) fn spawn(
    future: impl Future<Output = ()> + Send + 'static,
    is_streamed: bool,
) -> Option<TaskGuard> {
    if !is_streamed {
        tokio::spawn(future);
        return None;
    }
    let token = CancellationToken::new();
    let task = tokio::spawn(token.clone().run_until_cancelled_owned(future));
    Some(TaskGuard { _cancel: token.drop_guard(), task })
}

//! Tasks in a browser.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::oneshot;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

/// Runs `future` in the background.
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let (future, abort) = abortable(future);
    let (sender, output) = oneshot::channel();
    // Boxed, so that the program has one copy of `spawn_local`.
    wasm_bindgen_futures::spawn_local(
        future.map(|ended| _ = ended.map(|output| sender.send(output))).boxed_local(),
    );
    JoinHandle { abort, output }
}

/// Runs `work` as a task. A page has no other thread.
pub fn spawn_blocking<T: 'static>(work: impl FnOnce() -> T + 'static) -> JoinHandle<T> {
    spawn(async { work() })
}

/// Lets the tasks that are ready run first.
pub async fn yield_now() {
    let _never_aborted = spawn(async {}).await;
}

/// A task's output. Dropping it leaves the task running.
#[derive(Debug)]
pub struct JoinHandle<T> {
    abort: AbortHandle,
    output: oneshot::Receiver<T>,
}

impl<T> JoinHandle<T> {
    /// Ends the task at its next `await`.
    pub fn abort(&self) {
        self.abort.abort();
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.output.poll_unpin(context).map_err(|oneshot::Canceled| JoinError)
    }
}

/// A task's output. Dropping it aborts the task.
#[derive(Debug)]
pub struct AbortOnDropHandle<T>(JoinHandle<T>);

impl<T> AbortOnDropHandle<T> {
    /// Takes over the task of `handle`.
    pub const fn new(handle: JoinHandle<T>) -> Self {
        Self(handle)
    }
}

impl<T> Future for AbortOnDropHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context)
    }
}

impl<T> Drop for AbortOnDropHandle<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Tasks whose outputs are taken as they finish. Dropping it aborts them.
#[derive(Debug)]
pub struct JoinSet<T>(FuturesUnordered<AbortOnDropHandle<T>>);

impl<T: 'static> JoinSet<T> {
    /// Creates an empty set.
    #[expect(clippy::new_without_default, reason = "it has only the calls that the client makes")]
    pub fn new() -> Self {
        Self(FuturesUnordered::new())
    }

    /// Runs `future` in the background.
    pub fn spawn(&mut self, future: impl Future<Output = T> + 'static) {
        self.0.push(AbortOnDropHandle::new(spawn(future)));
    }

    /// Waits for a task to finish. Returns `None` if the set is empty.
    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        self.0.next().await
    }
}

/// A task was aborted.
#[derive(Debug, thiserror::Error)]
#[error("the task was cancelled")]
pub struct JoinError;

//! A stream that several tasks can read and close.

use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::sync::CancellationToken;

use crate::error::Error;

/// Shares a reader `T`, and drops it when it is closed, has ended or has failed.
#[derive(Debug)]
pub(crate) struct Feed<T> {
    reader: Arc<Mutex<Option<T>>>,
    closed: CancellationToken,
}

/// Exclusive access to the reader of a [`Feed`].
pub(crate) struct Turn<T> {
    reader: OwnedMutexGuard<Option<T>>,
    closed: CancellationToken,
}

impl<T> Feed<T> {
    /// Creates a feed that is closed together with `parent`.
    pub(crate) fn new(reader: T, parent: &CancellationToken) -> Self {
        Self { reader: Arc::new(Mutex::new(Some(reader))), closed: parent.child_token() }
    }

    /// Runs `read` on the reader. Returns `None` if the feed is closed before or meanwhile.
    ///
    /// The future owns its [`Turn`], because the compiler can't prove a borrowing one to be `Send`.
    pub(crate) async fn read<R, F>(
        &self,
        read: impl FnOnce(Turn<T>) -> F,
    ) -> Result<Option<R>, Error>
    where
        F: Future<Output = Result<Option<R>, Error>>,
    {
        let reading = async {
            let reader = Arc::clone(&self.reader).lock_owned().await;
            read(Turn { reader, closed: self.closed.clone() }).await
        };
        let result = tokio::select! {
            biased;
            () = self.closed.cancelled() => Ok(None),
            result = reading => result,
        };
        if !matches!(result, Ok(Some(_))) {
            self.close();
        }
        result
    }

    /// Runs `next` on this thread if its item `is_buffered`, and otherwise returns `None`.
    pub(crate) fn take_buffered<R>(
        &self,
        is_buffered: impl FnOnce(&T) -> bool,
        next: impl Future<Output = Result<Option<R>, Error>>,
    ) -> Result<Option<R>, Error> {
        let is_ready = self.reader.try_lock().is_ok_and(|it| it.as_ref().is_some_and(is_buffered));
        if is_ready { next.now_or_never().unwrap_or(Ok(None)) } else { Ok(None) }
    }

    pub(crate) fn close(&self) {
        self.closed.cancel();
        // Otherwise the current turn drops it.
        if let Ok(mut reader) = self.reader.try_lock() {
            *reader = None;
        }
    }
}

impl<T> Turn<T> {
    /// Returns the reader, unless the feed was closed.
    pub(crate) fn reader(&mut self) -> Option<&mut T> {
        self.reader.as_mut()
    }
}

impl<T> Clone for Feed<T> {
    fn clone(&self) -> Self {
        Self { reader: Arc::clone(&self.reader), closed: self.closed.clone() }
    }
}

impl<T> Drop for Turn<T> {
    fn drop(&mut self) {
        if self.closed.is_cancelled() {
            *self.reader = None;
        }
    }
}

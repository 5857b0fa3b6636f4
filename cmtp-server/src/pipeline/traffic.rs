//! Whether requests are taken, and how many are being answered.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The requests of all doors.
#[derive(Debug)]
pub(crate) struct Traffic {
    /// Set once: from then on no new request is taken.
    drain: CancellationToken,
    /// Those that are being answered.
    pub(crate) exchanges: TaskTracker,
    /// Unset while the node has nothing but IAM.
    serves: AtomicBool,
}

impl Default for Traffic {
    fn default() -> Self {
        let serves = AtomicBool::new(true);
        Self { drain: CancellationToken::new(), exchanges: TaskTracker::new(), serves }
    }
}

impl Traffic {
    /// Sets whether other services than IAM answer.
    pub(crate) fn serve(&self, serves: bool) {
        self.serves.store(serves, Ordering::Release);
    }

    /// Whether they do.
    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Ordering::Acquire)
    }

    /// Takes no more requests, and waits until those that came are answered, `patience` at most; the number that were not is given
    /// back.
    pub(crate) async fn drain(&self, timeout: Duration) -> usize {
        self.drain.cancel();
        self.exchanges.close();
        // What is not done by then is cut off, and counted.
        let _elapsed = tokio::time::timeout(timeout, self.exchanges.wait()).await;
        self.exchanges.len()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.is_cancelled()
    }

    /// Waits until no more requests are taken.
    pub(crate) async fn draining(&self) {
        self.drain.cancelled().await;
    }
}

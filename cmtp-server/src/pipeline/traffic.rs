//! Tracking of requests in progress, for startup and graceful shutdown.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The requests of all doors.
#[derive(Debug)]
pub(crate) struct Traffic {
    /// Cancelled when the node stops accepting requests.
    drain: CancellationToken,
    /// The requests in progress.
    pub(crate) exchanges: TaskTracker,
    /// False while only IAM is available.
    serves: AtomicBool,
}

impl Default for Traffic {
    fn default() -> Self {
        let serves = AtomicBool::new(true);
        Self { drain: CancellationToken::new(), exchanges: TaskTracker::new(), serves }
    }
}

impl Traffic {
    /// Enables or disables the services other than IAM.
    pub(crate) fn serve(&self, serves: bool) {
        self.serves.store(serves, Ordering::Release);
    }

    /// Whether the services other than IAM are enabled.
    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Ordering::Acquire)
    }

    /// Stops accepting requests, and waits up to `timeout` for those in progress.
    ///
    /// Returns the number that did not finish.
    pub(crate) async fn drain(&self, timeout: Duration) -> usize {
        self.drain.cancel();
        self.exchanges.close();
        // Requests that outlast the timeout are counted, and cut off by the shutdown.
        let _elapsed = tokio::time::timeout(timeout, self.exchanges.wait()).await;
        self.exchanges.len()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.is_cancelled()
    }

    /// Waits until the node stops accepting requests.
    pub(crate) async fn draining(&self) {
        self.drain.cancelled().await;
    }
}

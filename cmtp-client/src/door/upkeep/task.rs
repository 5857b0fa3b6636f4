//! The parts that all background tasks of a door have.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::door::proofs::{Amender, Backlog, ProofFile};

/// The surroundings of one task.
pub(super) struct Task {
    pub(super) store: Amender,
    pub(super) backlog: Arc<Backlog>,
    /// Cancelled when no more proofs will come. The task then makes one last attempt.
    pub(super) finishing: CancellationToken,
}

impl Task {
    /// Queues the proofs that exist already.
    pub(super) async fn add_existing(&self) {
        let store = self.store.clone();
        match blocking(move || ProofFile::list(store.path())).await {
            Ok(files) => {
                self.backlog.push_older(files.into_iter().filter(|it| it.is_complete).collect())
            }
            Err(error) => self.store.warn(format!("can't read the directory: {error}")),
        }
    }

    /// Waits for `time`, or until the door stops.
    pub(super) async fn pause(&self, time: Duration) {
        let _elapsed = timeout(time, self.finishing.cancelled()).await;
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

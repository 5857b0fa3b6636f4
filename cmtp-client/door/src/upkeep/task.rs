//! The parts that all background tasks of a door have.

use std::cmp::Reverse;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::proofs::{Amender, Backlog, ProofFile};

/// The surroundings of one task.
pub(super) struct Task {
    pub(super) store: Amender,
    pub(super) backlog: Arc<Backlog>,
    /// The bytes that all tasks together may add to the proofs from before the start.
    pub(super) room: Arc<AtomicU64>,
    /// Cancelled when no more proofs will come. The task then makes one last attempt.
    pub(super) finishing: CancellationToken,
}

impl Task {
    /// Returns the proofs that exist already, oldest first. `space` gives the bytes that a proof would gain, or
    /// `None` if it has the evidence.
    ///
    /// Old proofs must not be removed to make room for a new option, so those that do not fit are left out.
    pub(super) async fn existing(
        &self,
        evidence: &'static str,
        space: impl Fn(&Path, &ProofFile) -> Option<u64> + Send + 'static,
    ) -> Vec<ProofFile> {
        let (store, room) = (self.store.clone(), Arc::clone(&self.room));
        let listing = blocking(move || {
            let mut files = ProofFile::list(store.path())?;
            files.sort_by_key(|it| Reverse(it.time));
            let spaces: Vec<_> = files.iter().map(|file| space(store.path(), file)).collect();
            // The option was on already for the proofs after one that has its evidence.
            let (count, new) = (files.len(), spaces.iter().position(Option::is_none).unwrap_or(0));
            let fits =
                |bytes| room.fetch_update(Relaxed, Relaxed, |room| room.checked_sub(bytes)).is_ok();
            let mut is_kept = spaces
                .into_iter()
                .enumerate()
                .map(|(at, bytes)| bytes.is_none_or(fits) || at < new);
            files.retain(|_| is_kept.next().unwrap_or_default());
            if files.len() < count {
                let left = count - files.len();
                store.warn(format!("{left} older proofs get no {evidence}, because --keep-max has no room; raise it"));
            }
            files.reverse();
            Ok(files)
        });
        listing.await.unwrap_or_else(|error| {
            self.store.warn(format!("can't read the directory: {error}"));
            Vec::new()
        })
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

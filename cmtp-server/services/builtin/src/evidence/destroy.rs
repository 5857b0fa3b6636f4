//! Key destruction, shared by erasure and retention. See `cmtp-spec/spec/17-journal.md`, section
//! Erasure.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cmtp_codec::journal::Degree;
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::{DestroyError, Journal};

/// Destroys the keys of entries that are no longer in a log file. Blocks on the disk.
///
/// `pieces` are in ascending order, and their rows are already removed from the index.
pub fn destroy_keys(
    journal: &Journal,
    index: &Index,
    pieces: &[u64],
    degree: Degree,
) -> Result<(), DestroyError> {
    // [ERA-9] The index goes first. Without the keys, a restart cannot tell which rows to remove.
    index.purge()?;
    journal.destroy_moved(pieces, degree)
}

/// Moves entries out of their log files, then calls [`destroy_keys`]. Returns the entries that
/// still had a key.
pub async fn move_and_destroy(
    journal: &Arc<Journal>,
    index: &Arc<Index>,
    pieces: Vec<u64>,
    degree: Degree,
) -> Result<Vec<u64>, DestroyError> {
    let keyed = blocking(journal, move |journal| journal.with_keys(&pieces, degree)).await??;
    // [ERA-3] A commit's checksum covers its keys, so a log that holds one is moved first.
    if let Some(&last) = keyed.last() {
        journal.move_to_segment(last).await?;
    }
    let index = Arc::clone(index);
    let destroy = move |journal: &Journal| {
        let destroyed = destroy_keys(journal, &index, &keyed, degree);
        journal.erasure_mark.fetch_add(u64::from(!keyed.is_empty()), Ordering::Release);
        destroyed.map(|()| keyed)
    };
    blocking(journal, destroy).await?
}

/// Runs `work` on a thread that may wait for the disk. A panic becomes an error.
pub(super) async fn blocking<T: Send + 'static>(
    journal: &Arc<Journal>,
    work: impl FnOnce(&Journal) -> T + Send + 'static,
) -> io::Result<T> {
    let journal = Arc::clone(journal);
    tokio::task::spawn_blocking(move || work(&journal)).await.map_err(io::Error::other)
}

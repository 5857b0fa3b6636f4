//! Thread pool that reads records for requests.
//!
//! Each thread holds a whole commit in memory, so the number of threads bounds that memory.

use std::io;
use std::sync::{Arc, LazyLock};

use crate::pool::Pool;
use crate::share::pool::{Account, Kind, ResourcePool};

/// [LIM-10] Runs a read once the address of `reader` has a share of the threads. The node's own
/// reads have no address.
pub(super) async fn run<T: Send + 'static>(
    reader: Option<&Arc<Account>>,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let slot = match reader {
        Some(account) => Some(SLOTS.acquire_slot(account).await),
        None => None,
    };
    // The job owns the slot, because it runs to completion even if the request is cancelled.
    let job = move || {
        let _slot = slot;
        read()
    };
    READERS.run(job).await?
}

static READERS: Pool = Pool::new(|it| it.max_blocking_threads(THREADS).thread_name("journal-read"));
static SLOTS: LazyLock<ResourcePool> =
    LazyLock::new(|| ResourcePool::new(Kind::Service, THREADS as u64));

/// Number of reader threads. One address can use half of them.
const THREADS: usize = 6;

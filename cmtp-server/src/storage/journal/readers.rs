//! The threads that read records for requests. Each holds a whole commit while it works, so their number bounds that memory.

use std::io;
use std::sync::{Arc, LazyLock};

use crate::pool::Pool;
use crate::share::pot::{Account, Kind, Pot};

/// [LIM-10] Runs a read once the address of `reader` has a share of the threads. The node's own reads have no address.
pub(super) async fn run<T: Send + 'static>(
    reader: Option<&Arc<Account>>,
    read: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let place = match reader {
        Some(account) => Some(PLACES.place(account).await),
        None => None,
    };
    // The job keeps the place, because it runs to its end even if the request is cancelled.
    let job = move || {
        let _place = place;
        read()
    };
    READERS.run(job).await?
}

static READERS: Pool = Pool::new(|it| it.max_blocking_threads(THREADS).thread_name("journal-read"));
static PLACES: LazyLock<Pot> = LazyLock::new(|| Pot::new(Kind::Service, THREADS as u64));

/// One address can use half of them.
const THREADS: usize = 6;

//! Thread pools for blocking work that would stall the threads that serve connections.

use std::io;
use std::num::NonZeroUsize;
use std::sync::{LazyLock, OnceLock};

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;

/// A pool for one kind of work. Threads start on demand and exit when idle.
pub struct Pool {
    configure: fn(&mut Builder) -> &mut Builder,
    runtime: OnceLock<io::Result<Runtime>>,
}

impl Pool {
    /// Creates a pool. `configure` sets the thread name and `max_blocking_threads`.
    pub const fn new(configure: fn(&mut Builder) -> &mut Builder) -> Self {
        Self { configure, runtime: OnceLock::new() }
    }

    /// Runs `work` on the pool. Once queued, it runs even if the future is dropped.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let running = self.spawn(work)?;
        Ok(running.await?)
    }

    /// Queues `work` at once. It runs even if the handle is dropped.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<T>> {
        let build = || (self.configure)(&mut Builder::new_current_thread()).build();
        match self.runtime.get_or_init(build) {
            Ok(runtime) => Ok(runtime.spawn_blocking(work)),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }
}

/// Number of cores that the process may use.
pub(crate) static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZeroUsize::get));

/// Number of workers for CPU-bound jobs. One core is left for connections and the journal.
pub static SPARE_CORES: LazyLock<usize> = LazyLock::new(|| (*CORES - 1).max(1));

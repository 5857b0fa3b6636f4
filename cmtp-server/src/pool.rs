//! Threads for one kind of work that would hold up those that serve connections.

use std::io;
use std::sync::OnceLock;

use tokio::runtime::{Builder, Runtime};

/// Threads come when they are needed, and go.
pub(crate) struct Pool {
    configure: fn(&mut Builder) -> &mut Builder,
    runtime: OnceLock<io::Result<Runtime>>,
}

impl Pool {
    /// `configure` gives the threads their name, and their number as `max_blocking_threads`.
    pub(crate) const fn new(configure: fn(&mut Builder) -> &mut Builder) -> Self {
        Self { configure, runtime: OnceLock::new() }
    }

    /// Waits for a thread to do it. Once queued it is done, also where nobody waits any more.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let build = || (self.configure)(&mut Builder::new_current_thread()).build();
        match self.runtime.get_or_init(build) {
            Ok(runtime) => Ok(runtime.spawn_blocking(work).await?),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }
}

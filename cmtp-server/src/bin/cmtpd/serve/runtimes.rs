//! The threads on which a node runs.
//!
//! The tasks for NATS and the journal run on the main runtime. A call costs much more if they are on another thread
//! than its connection, so that runtime is the one of the callers.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};

pub(super) enum Runtimes {
    /// One thread, which also serves QUIC.
    Quic(Runtime),
    /// The same, and a worker for each core for the console.
    WithConsole { quic: Runtime, console: Runtime },
    /// A worker for each core. QUIC then gets threads of its own.
    Https(Runtime),
}

impl Runtimes {
    pub(super) fn new(has_gateway: bool, has_listener: bool) -> io::Result<Self> {
        let workers =
            || Builder::new_multi_thread().thread_name("cmtpd-https").enable_all().build();
        Ok(match (has_gateway, has_listener) {
            (_, true) => Self::Https(workers()?),
            (true, false) => Self::WithConsole { quic: runtime()?, console: workers()? },
            (false, false) => Self::Quic(runtime()?),
        })
    }

    pub(super) const fn main(&self) -> &Runtime {
        let (Self::Quic(main) | Self::WithConsole { quic: main, .. } | Self::Https(main)) = self;
        main
    }

    /// Returns the runtime for the connections of the gateway and the console.
    pub(super) fn gateway(&self) -> &Handle {
        match self {
            Self::WithConsole { console, .. } => console.handle(),
            _ => self.main().handle(),
        }
    }

    pub(super) fn shut_down(self) {
        // A search, or a request to a certificate authority, must not delay the exit.
        if let Self::WithConsole { console: workers, .. } | Self::Https(workers) = self {
            workers.shutdown_timeout(Duration::from_secs(1));
        }
    }
}

/// Builds a single-threaded runtime, so that a connection and its requests stay on one thread.
pub(super) fn runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}

//! Tasks and timers: Tokio's here, and the event loop's in a browser.
//!
//! Code that also runs in a browser takes them from this module, because Tokio's panic there.

use std::sync::Arc;

pub use tokio::task::{JoinError, JoinHandle, JoinSet, spawn, spawn_blocking, yield_now};
pub use tokio::time::error::Elapsed;
pub use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
pub use tokio_util::task::AbortOnDropHandle;

/// Returns the runtime for a QUIC endpoint.
pub fn quic() -> Arc<dyn quinn::Runtime> {
    Arc::new(quinn::TokioRuntime)
}

//! Tasks and timers on a browser's event loop, with Tokio's signatures.
//!
//! The crate n0-future has the same aim, but it panics if a task aborts itself, and its timers fire early.

mod task;
mod time;

use std::pin::Pin;
use std::sync::Arc;

pub use web_time::Instant;

pub use self::task::{
    AbortOnDropHandle, JoinError, JoinHandle, JoinSet, spawn, spawn_blocking, yield_now,
};
pub use self::time::{Elapsed, Sleep, sleep, sleep_until, timeout, timeout_at};

/// Returns the runtime for a QUIC endpoint.
pub fn quic() -> Arc<dyn quinn::Runtime> {
    Arc::new(EventLoop)
}

#[derive(Debug)]
struct EventLoop;

impl quinn::Runtime for EventLoop {
    fn new_timer(&self, deadline: Instant) -> Pin<Box<dyn quinn::AsyncTimer>> {
        Box::pin(sleep_until(deadline))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        wasm_bindgen_futures::spawn_local(future);
    }
}

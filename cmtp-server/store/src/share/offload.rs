//! Worker threads that hash and encrypt large bodies, so that connections are not stalled.

use std::io;

use tokio::sync::Semaphore;

use crate::pool::{Pool, SPARE_CORES};

/// One address's access to the workers.
///
/// Only a window of its work is in the shared queue at a time, so addresses take turns.
#[derive(Debug)]
pub struct Offload {
    /// One permit per byte.
    window: Semaphore,
}

impl Offload {
    /// Whether work on `bytes` bytes is worth moving to another thread.
    pub const fn is_for(bytes: usize) -> bool {
        bytes >= LARGE
    }

    /// Runs `work`, which processes `bytes` bytes, once it fits in the window.
    pub async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.run_on(&WORKERS, bytes, work).await
    }

    /// Like [`Self::run`], for work that a caller can make costly. It delays no other caller's hashing.
    pub async fn run_apart<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        self.run_on(&SEARCHERS, bytes, work).await
    }

    async fn run_on<T: Send + 'static>(
        &self,
        pool: &'static Pool,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let bytes = u32::try_from(bytes).map_or(WINDOW, |bytes| bytes.min(WINDOW));
        let _queued = self.window.acquire_many(bytes).await.map_err(io::Error::other)?;
        pool.run(work).await
    }
}

impl Default for Offload {
    fn default() -> Self {
        Self { window: Semaphore::new(*SPARE_CORES * WINDOW as usize) }
    }
}

/// Shared by the whole process, like the cores.
static WORKERS: Pool = Pool::new(|it| it.max_blocking_threads(*SPARE_CORES).thread_name("bodies"));
static SEARCHERS: Pool =
    Pool::new(|it| it.max_blocking_threads(*SPARE_CORES).thread_name("searches"));

/// Hashing this many bytes takes 20 to 100 µs, depending on hardware support.
const LARGE: usize = 32 << 10;
/// Bytes per thread: a few milliseconds of work, to keep it busy while the serving thread is.
const WINDOW: u32 = 1 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::thread;

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_busy_address_does_not_delay_a_light_one() {
        let (busy, light) = (Offload::default(), Offload::default());
        let (done, many) = (Arc::new(Mutex::new(0)), 20 * *SPARE_CORES);
        let count = || {
            let done = Arc::clone(&done);
            move || *done.lock().unwrap() += 1
        };
        let mut all = join_all((0..many).map(|_| busy.run(16 << 20, count())));
        {
            // Queue all jobs before any can finish.
            let _held = done.lock().unwrap();
            assert!((&mut all).now_or_never().is_none());
        }
        let worker = light.run(LARGE, || thread::current().id()).await.unwrap();
        assert_ne!(worker, thread::current().id());
        assert!(*done.lock().unwrap() <= *SPARE_CORES);
        assert!(all.await.iter().all(Result::is_ok));
        assert_eq!(*done.lock().unwrap(), many);
    }
}

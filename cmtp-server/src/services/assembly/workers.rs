//! The threads on which contracts run.

use cmtp_spec::{Status, limits};

use crate::pool::Pool;
use crate::refusal::Refusal;

/// Waits for a thread to do it.
pub(super) async fn work<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    WORKERS.run(work).await.map_err(|error| {
        tracing::error!(%error, "a worker for contracts failed");
        Refusal::new(Status::INTERNAL_ERROR, "the node could not run the contract")
    })
}

/// Of the process, as the pool of instances is.
static WORKERS: Pool = Pool::new(|threads| {
    threads
        .max_blocking_threads(limits::CONTRACT_WORKERS as usize)
        .thread_name("contract")
        .thread_stack_size(cmtp_contract::STACK)
        .on_thread_start(lower_priority)
});

/// Callers and journal come first. Compilers inherit it; only Linux has it for a single thread.
fn lower_priority() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(10)
        .map_err(std::io::Error::from)
        .and_then(cmtp_contract::scheduling::be_preemptible)
    {
        tracing::debug!(%error, "others may have to wait for contracts");
    }
}

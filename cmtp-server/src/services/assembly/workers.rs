//! The threads on which contracts run.

use std::io;
use std::sync::LazyLock;

use cmtp_spec::{Status, limits};
use tokio::runtime::{Builder, Runtime};

use crate::refusal::Refusal;

/// Waits for a thread to do it.
pub(super) async fn work<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    let failed = |error: &dyn std::error::Error| {
        tracing::error!(%error, "a worker for contracts failed");
        Refusal::new(Status::INTERNAL_ERROR, "the node could not run the contract")
    };
    let workers = WORKERS.as_ref().map_err(|error| failed(error))?;
    workers.spawn_blocking(work).await.map_err(|error| failed(&error))
}

/// Of the process, as the pool of instances is. Threads come when they are needed, and go.
static WORKERS: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_current_thread()
        .max_blocking_threads(limits::CONTRACT_WORKERS as usize)
        .thread_name("contract")
        .thread_stack_size(cmtp_contract::STACK)
        .on_thread_start(give_way)
        .build()
});

/// Callers and journal come first. Compilers inherit it; only Linux has it for a single thread.
fn give_way() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(10)
        .map_err(io::Error::from)
        .and_then(cmtp_contract::scheduling::be_preemptible)
    {
        tracing::debug!(%error, "others may have to wait for contracts");
    }
}

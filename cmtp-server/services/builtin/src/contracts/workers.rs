//! The threads on which contracts run.

use cmtp_server_store::pool::Pool;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::limits;

/// Runs `work` on a contract thread and waits for the result.
pub(super) async fn work<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Refusal> {
    WORKERS.run(work).await.map_err(|error| {
        tracing::error!(%error, "contract worker failed");
        Refusal::internal("the node could not run the contract")
    })
}

/// The worker threads. Like the instance pool, they are shared by the whole process.
static WORKERS: Pool = Pool::new(|threads| {
    threads
        .max_blocking_threads(limits::CONTRACT_WORKERS as usize)
        .thread_name("contract")
        .thread_stack_size(cmtp_contract::STACK)
        .on_thread_start(lower_priority)
});

/// Lowers the thread's priority, so that requests and the journal run first. Compilers inherit the
/// priority. Only Linux can set it per thread.
fn lower_priority() {
    let nice = cmtp_base::platform::lower_priority(10);
    if let Err(error) = nice.and_then(cmtp_contract::scheduling::be_preemptible) {
        tracing::debug!(%error, "cannot lower the priority of a contract thread; contracts may delay other work");
    }
}

//! The threads on which searches run, at a low priority, so that they leave the cores to calls.
//!
//! A viewer has one job at a time, and all share a few threads, so one slow call delays no other viewer. A fleet's
//! searches mostly wait for the storage, so they have threads of their own.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use cmtp_client_door::Problem;
use cmtp_server_gateway::site::SiteEntry;
use cmtp_server_node::own_thread::on_own_thread;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::lookup::CallLookup;

type Job = Box<dyn FnOnce() + Send>;

/// Sets its flag when it is dropped, if it still has one.
struct StopOnDrop<'a>(Option<&'a AtomicBool>);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(is_stopped) = self.0 {
            is_stopped.store(true, Ordering::Relaxed);
        }
    }
}

/// Runs a short `job` that reads journals, in its user's turn. If the viewer leaves, the look's search stops.
pub(super) async fn run<T: Send + 'static>(
    lookup: &CallLookup,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let mut stop = StopOnDrop(Some(&lookup.selection.is_stopped));
    let result = match lookup.fleet {
        Some(_) => run_with_storage(lookup, job).await?,
        None => run_locally(&lookup.entry, job).await?,
    };
    stop.0 = None;
    Ok(result)
}

async fn run_with_storage<T: Send + 'static>(
    lookup: &CallLookup,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    static READERS: Semaphore = Semaphore::const_new(THREADS);
    let running = async {
        let turn = lookup.entry.account().take_turn().await?;
        let reader = READERS.acquire().await;
        let job = move || {
            lower_priority();
            Ok::<_, io::Error>((job(), turn, reader).0)
        };
        on_own_thread(job).await.map_err(|_panicked| failed())
    };
    let result = timeout(STORAGE_TIME, running).await;
    let result = result.map_err(|_elapsed| {
        Problem::unavailable("the fleet's archive is too slow, or unreachable")
    })?;
    lookup.charge_downloads().and(result)
}

/// Runs a short `job` that needs no archive, in its user's turn. Each user has one job in the queue at most.
pub(super) async fn run_locally<T: Send + 'static>(
    entry: &SiteEntry,
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let turn = entry.account().take_turn().await?;
    // The job keeps the turn after its client has left.
    run_for_node(move || (job(), turn).0).await
}

/// Runs a short `job` after those that wait.
pub(super) async fn run_for_node<T: Send + 'static>(
    job: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let (sender, result) = oneshot::channel();
    submit(Box::new(move || drop(sender.send(job()))))?;
    result.await.map_err(|_panicked| failed())
}

fn failed() -> Problem {
    Problem::unavailable("the search has failed; see the node's log")
}

fn submit(job: Job) -> Result<(), Problem> {
    static QUEUE: Mutex<Option<mpsc::Sender<Job>>> = Mutex::new(None);
    let mut queue = QUEUE.lock();
    let queue = match &mut *queue {
        Some(queue) => queue,
        None => {
            let (sender, jobs) = mpsc::channel();
            for jobs in std::iter::repeat_n(Arc::new(Mutex::new(jobs)), THREADS) {
                let thread = thread::Builder::new()
                    .name("cmtpd-search".to_owned())
                    .spawn(move || serve(&jobs));
                thread.map_err(|error| {
                    Problem::unavailable(format!("can't start a search: {error}"))
                })?;
            }
            queue.insert(sender)
        }
    };
    // The caller notices a job that is dropped.
    let _dropped = queue.send(job);
    Ok(())
}

fn serve(jobs: &Mutex<mpsc::Receiver<Job>>) {
    lower_priority();
    loop {
        let Ok(job) = jobs.lock().recv() else { return };
        // The panic hook has logged the cause.
        let _panicked = catch_unwind(AssertUnwindSafe(job));
    }
}

fn lower_priority() {
    let _optional = cmtp_base::platform::lower_priority(NICENESS);
}

const THREADS: usize = 4;
/// Less than the 30 s after which many clients give up.
const STORAGE_TIME: Duration = Duration::from_secs(20);
/// Beside one busy thread, it gets a tenth of a core.
const NICENESS: i32 = 10;

//! A queue that sends short jobs, such as signatures, to a pool in batches.
//!
//! Waking a worker costs a good part of one job, so the jobs of requests that are ready together share a wake-up.

use std::future::poll_fn;
use std::mem;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::pool::Pool;

/// The jobs of type `J` that wait for their batch. Each has a result of type `T`.
pub struct Batches<J, T> {
    pool: &'static Pool,
    work: fn(J) -> T,
    waiting: Mutex<Vec<(J, oneshot::Sender<T>)>>,
}

/// Starts the waiting jobs on drop, so that a cancelled request leaves none of them behind.
struct Flush<'a, J: Send + 'static, T: Send + 'static>(&'a Batches<J, T>);

impl<J: Send + 'static, T: Send + 'static> Batches<J, T> {
    /// Creates a queue that does `work` for each job.
    pub const fn new(pool: &'static Pool, work: fn(J) -> T) -> Self {
        Self { pool, work, waiting: Mutex::new(Vec::new()) }
    }

    /// Runs `job`: on the pool if several jobs are ready together, and on this thread otherwise.
    ///
    /// Returns `None` if the pool has failed. Dropping the future does not affect the other jobs.
    pub async fn run(&self, job: J) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let count = {
            let mut waiting = self.waiting.lock();
            waiting.push((job, sender));
            waiting.len()
        };
        if count == 1 {
            let _flush = Flush(self);
            after_ready_requests().await;
        } else if count == BATCH {
            self.flush();
        }
        result.await.ok()
    }

    /// Starts the waiting jobs.
    fn flush(&self) {
        let batch = mem::take(&mut *self.waiting.lock());
        let is_small = batch.len() <= IN_PLACE_MAX;
        let work = self.work;
        let run = move || {
            // The results are sent together, so that they wake their thread once.
            let done = Vec::from_iter(batch.into_iter().map(|(job, sender)| (sender, work(job))));
            for (sender, result) in done {
                let _gone = sender.send(result);
            }
        };
        if is_small {
            return run();
        }
        match self.pool.runtime() {
            Ok(runtime) => drop(runtime.spawn_blocking(run)),
            Err(error) => tracing::error!(%error, "cannot start a pool of threads"),
        }
    }
}

impl<J: Send + 'static, T: Send + 'static> Drop for Flush<'_, J, T> {
    fn drop(&mut self) {
        self.0.flush();
    }
}

/// Lets the thread's other requests run, as far as they are ready.
///
/// Unlike Tokio's `yield_now`, this polls no sockets, which would delay a single call.
async fn after_ready_requests() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Jobs in a full batch: about a quarter of a millisecond of work.
const BATCH: usize = 8;
/// This many jobs take less time than the way to a worker and back.
const IN_PLACE_MAX: usize = 2;

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::thread::{self, ThreadId};
    use std::time::Duration;

    use futures::future::join_all;
    use futures::poll;
    use tokio::time::Instant;

    use super::*;
    use crate::clock::in_time;

    static POOL: Pool = Pool::new(|it| it.max_blocking_threads(1));

    /// Returns a queue whose results are the job and its thread.
    fn batches() -> Batches<usize, (usize, ThreadId)> {
        Batches::new(&POOL, |job| (job, thread::current().id()))
    }

    #[tokio::test]
    async fn only_several_jobs_leave_their_thread() {
        let batches = batches();
        let ends = || Instant::now() + Duration::from_secs(3600);
        for (jobs, in_place) in [(1, 1), (2, 2), (3, 0), (BATCH, 0), (BATCH + 1, 1), (BATCH + 3, 0)]
        {
            let results = join_all((0..jobs).map(|job| in_time(ends, batches.run(job)))).await;
            let (numbers, threads): (Vec<_>, Vec<_>) =
                results.into_iter().flatten().flatten().unzip();
            assert_eq!(numbers, Vec::from_iter(0..jobs));
            let own = threads.iter().filter(|it| **it == thread::current().id());
            assert_eq!(own.count(), in_place, "{jobs}");
        }
    }

    #[tokio::test]
    async fn the_first_job_of_a_batch_may_be_cancelled() {
        let batches = batches();
        let mut first = Box::pin(batches.run(0));
        let mut second = pin!(batches.run(1));
        assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
        drop(first);
        assert!(matches!(poll!(second), Poll::Ready(Some((1, _)))));
    }
}

//! Requests to the storage that overlap.

use std::{iter, panic, thread};

use parking_lot::Mutex;

/// Applies `work` to all `items` on several threads, and returns the results in order.
pub fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let items = Vec::from_iter(items);
    let count = items.len();
    let queue = Mutex::new(items.into_iter().enumerate());
    let serve = || {
        let next = || queue.lock().next();
        Vec::from_iter(iter::from_fn(next).map(|(at, item)| (at, work(item))))
    };
    let mut results = thread::scope(|scope| {
        // Without further threads, this one does all the work.
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, serve).ok();
        let others = Vec::from_iter((1..count.min(PARALLEL_MAX)).map_while(spawn));
        let mut results = serve();
        for other in others {
            results.extend(other.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
        }
        results
    });
    results.sort_unstable_by_key(|it| it.0);
    results.into_iter().map(|it| it.1).collect()
}

const PARALLEL_MAX: usize = 16;

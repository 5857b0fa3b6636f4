//! Work on all cores, with the results in order.

use std::num::NonZeroUsize;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{panic, thread};

/// Returns the number of threads for reading one journal. More would only wait for the one that reads the files.
pub fn threads() -> usize {
    static THREADS: LazyLock<usize> =
        LazyLock::new(|| thread::available_parallelism().map_or(1, NonZeroUsize::get).min(8));
    *THREADS
}

/// Applies `work` to each item, on this thread and on others. Earlier items start first.
///
/// On Linux, the other threads have the priority of this one. If none can be started, this one does all the work.
pub fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let run = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        Vec::from_iter(numbers.map_while(|number| Some((number, work(items.get(number)?)))))
    };
    let mut results = thread::scope(|scope| {
        let spawn = |_| thread::Builder::new().spawn_scoped(scope, run).ok();
        let others = Vec::from_iter((1..threads().min(items.len())).filter_map(spawn));
        let mut results = run();
        for other in others {
            results.extend(other.join().unwrap_or_else(|cause| panic::resume_unwind(cause)));
        }
        results
    });
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_have_the_order_of_their_items() {
        for count in [0, 1, 2, 10_000] {
            let items = Vec::from_iter(0..count);
            assert_eq!(super::map(&items, |it| *it), items);
        }
    }
}

//! The places for a user's requests in flight, whose number may change.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// A semaphore that can shrink. [DOR-42] The requests in flight count against a new limit.
#[derive(Debug)]
pub(super) struct Slots {
    semaphore: Arc<Semaphore>,
    /// The permits above the limit. They were in use when it was lowered, and nobody gets them again.
    surplus: AtomicUsize,
}

impl Slots {
    pub(super) fn new(limit: NonZeroU32) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(permits(limit))), surplus: AtomicUsize::new(0) }
    }

    /// Waits for a slot, which is free again on drop.
    pub(super) async fn acquire(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        loop {
            let permit = Arc::clone(&self.semaphore).acquire_owned().await?;
            if self.reduce_surplus(1) == 0 {
                return Ok(permit);
            }
            permit.forget();
        }
    }

    /// Changes the limit from `old` to `new`. Two changes must not overlap.
    pub(super) fn resize(&self, old: NonZeroU32, new: NonZeroU32) {
        let difference = permits(old).abs_diff(permits(new));
        if new > old {
            self.semaphore.add_permits(difference - self.reduce_surplus(difference));
        } else {
            let in_use = difference - self.semaphore.forget_permits(difference);
            self.surplus.fetch_add(in_use, Ordering::Relaxed);
        }
    }

    /// Reduces the surplus by up to `count`, and returns by how much.
    fn reduce_surplus(&self, count: usize) -> usize {
        let reduce = |surplus: usize| (surplus > 0).then(|| surplus.saturating_sub(count));
        let before = self.surplus.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reduce);
        before.unwrap_or(0).min(count)
    }
}

fn permits(limit: NonZeroU32) -> usize {
    Semaphore::MAX_PERMITS.min(limit.get() as usize)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn take_all(slots: &Slots) -> Vec<OwnedSemaphorePermit> {
        std::iter::from_fn(|| slots.acquire().now_or_never()?.ok()).collect()
    }

    #[test]
    fn requests_in_flight_count_against_every_later_limit() {
        // [DOR-42]
        for (in_flight, limits) in [
            (4, &[4, 1, 4, 1, 4][..]),
            (4, &[4, 1]),
            (2, &[4, 3]),
            (3, &[4, 1, 2]),
            (3, &[4, 1, 9]),
            (0, &[4, 1]),
        ] {
            let limits = Vec::from_iter(limits.iter().map(|it| NonZeroU32::new(*it).unwrap()));
            let slots = Slots::new(limits[0]);
            let mut held = take_all(&slots);
            held.truncate(in_flight);
            for pair in limits.windows(2) {
                slots.resize(pair[0], pair[1]);
            }
            let last = permits(*limits.last().unwrap());
            assert_eq!(take_all(&slots).len(), last.saturating_sub(in_flight), "{limits:?}");
            drop(held);
            assert_eq!(take_all(&slots).len(), last, "{limits:?}");
        }
    }
}

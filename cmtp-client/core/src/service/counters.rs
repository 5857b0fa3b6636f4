//! Request counters of an instance.

use std::sync::atomic::{AtomicU64, Ordering};

use super::rejection::Rejection;

/// Request counts since the instance started.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Requests that got a status below 400.
    pub answered: u64,
    /// Requests that got an error, from the handler or because too many were in flight.
    pub refused: u64,
    /// Requests that were cancelled.
    pub cancelled: u64,
    /// Requests stopped because their deadline passed.
    pub late: u64,
    /// Requests currently in flight.
    pub in_progress: u64,
    /// Requests rejected at admission, by reason.
    pub rejected: [(Rejection, u64); Rejection::ALL.len()],
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) answered: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) cancelled: AtomicU64,
    pub(crate) late: AtomicU64,
    rejected: [AtomicU64; Rejection::ALL.len()],
}

impl Counters {
    pub(crate) fn reject(&self, reason: Rejection) {
        let index = Rejection::ALL.iter().position(|rejection| *rejection == reason);
        if let Some(count) = index.and_then(|index| self.rejected.get(index)) {
            add(count);
        }
    }

    pub(crate) fn read(&self, in_progress: usize) -> Counts {
        let mut rejected = Rejection::ALL.map(|rejection| (rejection, 0));
        for ((_, count), counter) in rejected.iter_mut().zip(&self.rejected) {
            *count = counter.load(Ordering::Relaxed);
        }
        Counts {
            answered: self.answered.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
            cancelled: self.cancelled.load(Ordering::Relaxed),
            late: self.late.load(Ordering::Relaxed),
            in_progress: in_progress as u64,
            rejected,
        }
    }
}

pub(crate) fn add(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

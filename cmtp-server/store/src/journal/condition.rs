//! Health of the journal's disk. The writer updates it, and any thread can read it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::journal::JournalError;

/// The state of the disk as the writer last saw it.
#[derive(Debug)]
pub struct Condition {
    is_full: AtomicBool,
    lacks_descriptors: AtomicBool,
    /// The reference point for `busy_since`.
    opened: Instant,
    /// Start of the writer's current work, in milliseconds after `opened`, or [`IDLE`].
    busy_since: AtomicU64,
}

impl Default for Condition {
    fn default() -> Self {
        Self {
            is_full: AtomicBool::default(),
            lacks_descriptors: AtomicBool::default(),
            opened: Instant::now(),
            busy_since: AtomicU64::new(IDLE),
        }
    }
}

impl Condition {
    /// Marks the writer as busy.
    pub(super) fn set_busy(&self) {
        self.busy_since.store(self.now(), Ordering::Relaxed);
    }

    /// Marks the writer as idle.
    pub(super) fn set_idle(&self) {
        self.busy_since.store(IDLE, Ordering::Relaxed);
    }

    /// Records a shortage. Returns `true` if it is new.
    pub(super) fn set_shortage(&self, shortage: JournalError) -> bool {
        !self.flag(shortage).swap(true, Ordering::Relaxed)
    }

    /// Clears a shortage. Returns `true` if it was set.
    pub(super) fn clear_shortage(&self, shortage: JournalError) -> bool {
        // This runs for every commit, and a load is cheaper than a swap.
        self.flag(shortage).load(Ordering::Relaxed)
            && self.flag(shortage).swap(false, Ordering::Relaxed)
    }

    /// Returns the current shortage, if any.
    pub fn shortage(&self) -> Option<JournalError> {
        let shortages = [JournalError::Full, JournalError::NoDescriptor];
        shortages.into_iter().find(|&it| self.flag(it).load(Ordering::Relaxed))
    }

    /// Returns how long the writer has been blocked on the disk, if that is unusually long.
    pub fn stall(&self) -> Option<Duration> {
        let since = self.busy_since.load(Ordering::Relaxed);
        let stall = Duration::from_millis(self.now().checked_sub(since)?);
        (stall >= STALL).then_some(stall)
    }

    const fn flag(&self, shortage: JournalError) -> &AtomicBool {
        match shortage {
            JournalError::NoDescriptor => &self.lacks_descriptors,
            _ => &self.is_full,
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(IDLE)
    }
}

/// Later than any time.
const IDLE: u64 = u64::MAX;
/// Stall threshold: longer than even a busy disk takes.
const STALL: Duration = Duration::from_secs(5);

//! A limit on the work of a search.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// The decoded bytes that the searches through one call may compare with their texts. Clones share them.
///
/// A few compressed bytes can decode to thousands of times as many, so the size of a call does not limit its cost.
#[derive(Clone, Debug)]
pub struct SearchBudget {
    left: Arc<AtomicI64>,
    is_stopped: Arc<AtomicBool>,
}

impl SearchBudget {
    /// Creates a budget of `bytes`. Once `is_stopped` is set, nothing is left.
    pub fn new(bytes: usize, is_stopped: Arc<AtomicBool>) -> Self {
        Self { left: Arc::new(signed(bytes).into()), is_stopped }
    }

    /// Adds enough to search `bytes` that are not compressed, unless the budget is spent.
    pub fn add_for_stored(&self, bytes: usize) {
        if !self.is_spent() {
            self.left.fetch_add(READINGS * signed(bytes), Ordering::Relaxed);
        }
    }

    /// Returns whether `bytes` were left.
    pub(super) fn take(&self, bytes: usize) -> bool {
        self.left.fetch_sub(signed(bytes), Ordering::Relaxed);
        !self.is_spent()
    }

    /// Returns whether a search has stopped decoding.
    pub fn is_spent(&self) -> bool {
        self.left.load(Ordering::Relaxed) < 0 || self.is_stopped.load(Ordering::Relaxed)
    }
}

fn signed(bytes: usize) -> i64 {
    u32::try_from(bytes).unwrap_or(u32::MAX).into()
}

/// A body is searched as it is, and after each step that removes escapes.
const READINGS: i64 = 4;

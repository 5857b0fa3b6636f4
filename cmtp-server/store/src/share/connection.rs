//! The memory that the streams of one connection share.

use tokio::sync::{Semaphore, SemaphorePermit};

/// A bounded number of bytes that the streams of one connection share.
#[derive(Debug)]
pub struct ConnectionMemory {
    free: Semaphore,
    total: usize,
}

/// One stream's part of a [`ConnectionMemory`], released on drop.
#[derive(Debug)]
pub struct MemoryPermit<'a> {
    memory: &'a ConnectionMemory,
    permit: Option<SemaphorePermit<'a>>,
}

impl ConnectionMemory {
    pub fn new(total: u64) -> Self {
        let total = usize::try_from(total).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self { free: Semaphore::new(total), total }
    }

    /// Returns an empty permit.
    pub const fn hold(&self) -> MemoryPermit<'_> {
        MemoryPermit { memory: self, permit: None }
    }
}

impl MemoryPermit<'_> {
    /// Returns the number of bytes held.
    pub fn bytes(&self) -> usize {
        self.permit.as_ref().map_or(0, SemaphorePermit::num_permits)
    }

    /// Grows the permit to `bytes` in total, waiting if necessary.
    ///
    /// The amount is capped at the connection's total.
    pub async fn reserve(&mut self, bytes: usize) {
        let wanted = bytes.min(self.memory.total).saturating_sub(self.bytes());
        if wanted == 0 {
            return;
        }
        let Ok(wanted) = u32::try_from(wanted) else { return };
        // The semaphore is never closed.
        let Ok(more) = self.memory.free.acquire_many(wanted).await else { return };
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            none => *none = Some(more),
        }
    }

    /// Releases all bytes.
    pub fn clear(&mut self) {
        self.permit = None;
    }
}

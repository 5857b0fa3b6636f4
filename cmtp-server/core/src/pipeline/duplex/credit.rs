//! The credit of one duplex call, and the memory that backs it.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_server_store::share::pool::{Account, Portion};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::pipeline::budget::Budget;

/// The pieces that a call may have between its caller and its service.
pub(super) struct Credits<'a> {
    budget: &'a Budget,
    account: Arc<Account>,
    free: Arc<Semaphore>,
    /// A place for which no CREDIT has been sent yet.
    next: Option<OwnedSemaphorePermit>,
    granted: VecDeque<Credit>,
    /// The size of the next credit, if there is memory for it.
    size: u64,
}

/// The permission for one piece. Its place is free again once the service has the bytes.
pub(super) struct Credit {
    pub(super) size: u64,
    data: Bytes,
    _memory: Option<[Portion<'static>; 2]>,
    _place: OwnedSemaphorePermit,
}

impl<'a> Credits<'a> {
    pub(super) fn new(budget: &'a Budget, account: &Arc<Account>) -> Self {
        Self {
            budget,
            account: Arc::clone(account),
            free: Arc::new(Semaphore::new(PLACES)),
            next: None,
            granted: VecDeque::new(),
            size: SIZE_MIN,
        }
    }

    /// Waits until there is a place for another piece. Cancel safe.
    pub(super) async fn wait(&mut self) {
        if self.next.is_none() {
            self.next = Arc::clone(&self.free).acquire_owned().await.ok();
        }
    }

    /// Gives up the unused credits, and waits for the others.
    pub(super) async fn returned(&mut self) {
        self.next = None;
        self.granted.clear();
        let _all = self.free.acquire_many(PLACES as u32).await;
    }

    /// Grants a credit if there is a place, and returns its size.
    pub(super) fn grant(&mut self) -> Option<u64> {
        let place = self.next.take().or_else(|| Arc::clone(&self.free).try_acquire_owned().ok())?;
        // [LIM-10] A call never waits for memory. Without any, it continues in small pieces.
        let mut memory = None;
        while self.size > SIZE_MIN && memory.is_none() {
            memory = self.budget.input_memory(&self.account, self.size);
            self.size = if memory.is_some() { self.size } else { self.size / 2 };
        }
        let size = self.size;
        self.granted.push_back(Credit { size, data: Bytes::new(), _memory: memory, _place: place });
        Some(size)
    }

    /// [DUP-5] Returns the credit for a piece of `length` bytes, if it has one.
    pub(super) fn spend(&mut self, length: u64) -> Option<Credit> {
        let credit = self.granted.pop_front().filter(|credit| length <= credit.size)?;
        // A full piece suggests that more is waiting.
        let wanted = if length == credit.size { 4 * length } else { length.next_power_of_two() };
        self.size = wanted.clamp(SIZE_MIN, SIZE_MAX);
        Some(credit)
    }
}

impl Credit {
    /// Keeps the credit until the last copy of `data` is dropped.
    pub(super) fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(Self { data, ..self })
    }
}

impl AsRef<[u8]> for Credit {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// One piece each for the caller, the network, the journal and the service.
const PLACES: usize = 4;
/// Needs no reservation: all of `waiting-max` calls hold 128 MiB at most.
const SIZE_MIN: u64 = 4 << 10;
const SIZE_MAX: u64 = 512 << 10;

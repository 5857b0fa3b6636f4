//! Durable storage: the journal, and the index and transparency log that are derived from it.

pub(crate) mod cluster;
pub(crate) mod index;
pub(crate) mod journal;
pub(crate) mod ledger;
pub(crate) mod log;
pub(crate) mod quota;
pub(crate) mod writes;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poisoning.
///
/// Only for data such as queues and tables, where each update is a single step. Such data is still
/// consistent after a thread panics.
pub(crate) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

//! A queue for each contract: a slow one delays its own callers.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Those in which somebody stands, by address and by how many have their turn at once.
#[derive(Default)]
pub(super) struct Queues(Mutex<HashMap<(String, usize), Weak<Semaphore>>>);

/// Dropping it lets the next one in.
pub(super) type Turn = Option<OwnedSemaphorePermit>;

impl Queues {
    pub(super) async fn read(&self, address: &str) -> Turn {
        self.queue(address, READERS).acquire_owned().await.ok()
    }

    /// In the order of the addresses, so that no two wait for each other.
    pub(super) async fn write(&self, addresses: &BTreeSet<String>) -> Vec<Turn> {
        let mut turns = Vec::new();
        for address in addresses {
            turns.push(self.queue(address, 1).acquire_owned().await.ok());
        }
        turns
    }

    fn queue(&self, address: &str, at_once: usize) -> Arc<Semaphore> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (address.to_owned(), at_once);
        all.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            if all.len() == all.capacity() {
                all.retain(|_, queue| queue.strong_count() > 0);
            }
            let queue = Arc::new(Semaphore::new(at_once));
            all.insert(key, Arc::downgrade(&queue));
            queue
        })
    }
}

/// Queries of one contract that run at a time: an eighth of the workers.
const READERS: usize = 4;

//! A queue for each contract, so that a slow contract delays only its own callers.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::share::pot::Account;
use crate::weak_map::WeakMap;

/// The queues that are in use.
#[derive(Default)]
pub(super) struct Queues(WeakMap<QueueId, Semaphore>);

#[derive(PartialEq, Eq, Hash)]
struct QueueId {
    contract: String,
    /// How many requests run at once.
    width: usize,
    /// The address whose requests wait here before they enter the shared queue.
    entrance: Option<IpAddr>,
}

/// Dropping it lets the next request in.
pub(super) type Turn = [Option<OwnedSemaphorePermit>; 2];

impl Queues {
    pub(super) async fn read(&self, contract: &str, account: &Account) -> Turn {
        self.turn(contract, READERS, account).await
    }

    /// Takes the turns in the order of the contracts' addresses, which rules out a deadlock.
    pub(super) async fn write(&self, contracts: &BTreeSet<String>, account: &Account) -> Vec<Turn> {
        let mut turns = Vec::new();
        for contract in contracts {
            turns.push(self.turn(contract, 1, account).await);
        }
        turns
    }

    /// [LIM-15] Each address has at most `width` requests in the shared queue, so addresses take turns.
    async fn turn(&self, contract: &str, width: usize, account: &Account) -> Turn {
        let enter = async |entrance| {
            let id = QueueId { contract: contract.to_owned(), width, entrance };
            self.0.get_or_insert_with(id, || Semaphore::new(width)).acquire_owned().await.ok()
        };
        [enter(Some(account.address())).await, enter(None).await]
    }
}

/// Queries of one contract that run at a time: an eighth of the workers.
const READERS: usize = 4;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_long_queue_of_one_address_does_not_delay_another() {
        // [LIM-15]
        let [busy, modest] = [1, 2].map(|it| Account::new([192, 0, 2, it].into(), Arc::default()));
        let (queues, contract) = (Queues::default(), BTreeSet::from(["0x1".to_owned()]));
        let running = queues.write(&contract, &busy).now_or_never();
        let mut backlog: Vec<_> = (0..8).map(|_| queues.write(&contract, &busy).boxed()).collect();
        assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
        let mut other = queues.write(&contract, &modest).boxed();
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(other.now_or_never().is_some());
    }
}

//! A queue for each contract, so that a slow contract delays only its own callers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use cmtp_server_store::share::pool::{Account, Kind, Portion, ResourcePool};
use cmtp_server_store::weak_map::WeakMap;
use cmtp_spec::limits;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The active contract queues and the workers that serve them.
pub(super) struct Queues {
    queues: WeakMap<QueueId, Semaphore>,
    workers: ResourcePool,
}

#[derive(PartialEq, Eq, Hash)]
struct QueueId {
    contract: String,
    /// Maximum number of concurrent requests.
    width: usize,
    /// The address whose requests wait here before they enter the shared queue.
    entrance: Option<IpAddr>,
}

/// Permits for a worker and for each contract of a request. Dropping them admits the next requests.
pub(super) struct Permits {
    _worker: Portion<'static>,
    _permits: Vec<OwnedSemaphorePermit>,
}

impl Queues {
    /// Waits for a worker, a query permit for `read`, and exclusive use of `written`.
    ///
    /// [LIM-15] A request waits in its own address's queue first, and joins a shared queue only
    /// when it can run, so addresses take turns. All requests acquire their permits in the same
    /// order, which rules out a deadlock.
    pub(super) async fn enter(
        &self,
        read: Option<&str>,
        written: &BTreeSet<String>,
        account: &Arc<Account>,
    ) -> Permits {
        let written = written.iter().map(|contract| (contract.as_str(), 1));
        let wanted: Vec<_> =
            read.map(|it| (it, MAX_CONCURRENT_QUERIES)).into_iter().chain(written).collect();
        let mut permits = self.take(&wanted, Some(account.address())).await;
        let worker = self.workers.acquire_slot(account).await;
        permits.extend(self.take(&wanted, None).await);
        Permits { _worker: worker, _permits: permits }
    }

    async fn take(
        &self,
        wanted: &[(&str, usize)],
        entrance: Option<IpAddr>,
    ) -> Vec<OwnedSemaphorePermit> {
        let mut permits = Vec::new();
        for &(contract, width) in wanted {
            let id = QueueId { contract: contract.to_owned(), width, entrance };
            let queue = self.queues.get_or_insert_with(id, || Semaphore::new(width));
            // The semaphore is never closed.
            permits.extend(queue.acquire_owned().await.ok());
        }
        permits
    }
}

impl Default for Queues {
    fn default() -> Self {
        let workers = ResourcePool::new(Kind::Service, limits::CONTRACT_WORKERS);
        Self { queues: WeakMap::default(), workers }
    }
}

/// Maximum number of concurrent queries of one contract: an eighth of the workers.
const MAX_CONCURRENT_QUERIES: usize = 4;

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn accounts() -> [Arc<Account>; 2] {
        [1, 2].map(|it| Arc::new(Account::new([192, 0, 2, it].into(), Arc::default())))
    }

    #[test]
    fn a_long_queue_of_one_address_does_not_delay_another() {
        // [LIM-15]
        let [busy, quiet] = accounts();
        let (queues, contract) = (Queues::default(), BTreeSet::from(["0x1".to_owned()]));
        let write = |account| queues.enter(None, &contract, account).boxed();
        let running = write(&busy).now_or_never();
        let mut backlog: Vec<_> = (0..8).map(|_| write(&busy)).collect();
        assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
        let mut other = write(&quiet);
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(other.now_or_never().is_some());
    }

    #[test]
    fn an_address_that_has_its_share_of_workers_blocks_no_contract() {
        // [LIM-15]
        let ([busy, quiet], queues, none) = (accounts(), Queues::default(), BTreeSet::new());
        let query = |it: u64| queues.enter(Some(&it.to_string()), &none, &busy).now_or_never();
        let running: Vec<_> = (0..limits::CONTRACT_WORKERS).filter_map(query).collect();
        assert_eq!(running.len() as u64, limits::CONTRACT_WORKERS / 2);
        let shared = BTreeSet::from(["0x1".to_owned()]);
        let mut waiting = queues.enter(None, &shared, &busy).boxed();
        assert!((&mut waiting).now_or_never().is_none());
        assert!(queues.enter(None, &shared, &quiet).now_or_never().is_some());
    }
}

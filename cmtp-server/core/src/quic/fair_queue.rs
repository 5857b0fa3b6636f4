//! Fair queueing of requests by address: `cmtp-spec/spec/15-limits.md`.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use cmtp_server_store::share::pool::Account;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::yield_now;

/// A round-robin queue for requests whose heads have arrived. Each listener, and so each runtime,
/// has one.
#[derive(Debug, Default)]
pub struct FairQueue(Mutex<Queues>);

/// The addresses that had a turn in this round or wait for a later one. Empty between rounds.
type Queues = BTreeMap<IpAddr, AddressQueue>;

#[derive(Debug, Default)]
struct AddressQueue {
    /// The cost of the address's recent requests, minus the credit of the rounds since.
    debt: usize,
    waiting: VecDeque<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    cost: usize,
    turn: oneshot::Sender<()>,
}

impl FairQueue {
    /// [LIM-14] Waits for the turn of a request whose head is `bytes` long.
    pub(crate) async fn take(self: &Arc<Self>, account: &Account, bytes: usize) {
        if account.is_alone() {
            return;
        }
        if let Some(receiver) = self.go_or_queue(account.address(), bytes.max(QUANTUM)) {
            // The sender is never dropped before it sends.
            let _granted = receiver.await;
        }
    }

    /// Queues the request, or returns `None` if it may proceed at once.
    fn go_or_queue(
        self: &Arc<Self>,
        address: IpAddr,
        cost: usize,
    ) -> Option<oneshot::Receiver<()>> {
        let mut queues = self.0.lock();
        if queues.is_empty() {
            tokio::spawn(Arc::clone(self).run_rounds());
        }
        match queues.get_mut(&address) {
            None => {
                queues.insert(address, AddressQueue { debt: cost, waiting: VecDeque::new() });
                None
            }
            Some(queue) => {
                let (turn, receiver) = oneshot::channel();
                queue.waiting.push_back(Waiter { cost, turn });
                Some(receiver)
            }
        }
    }

    /// Gives each address a turn per round until the queues are empty, and yields between rounds.
    async fn run_rounds(self: Arc<Self>) {
        let workers = tokio::runtime::Handle::current().metrics().num_workers();
        loop {
            yield_now().await;
            let mut queues = self.0.lock();
            queues.retain(|_, queue| queue.take_turn(workers * QUANTUM));
            if queues.is_empty() {
                return;
            }
        }
    }
}

impl AddressQueue {
    /// Releases requests up to a cost of `share`. Returns whether the address must stay in the map.
    fn take_turn(&mut self, share: usize) -> bool {
        let mut left = share.saturating_sub(self.debt);
        self.debt = self.debt.saturating_sub(share);
        while self.debt == 0
            && let Some(next) = self.waiting.pop_front()
        {
            // A cancelled request costs nothing.
            if next.turn.send(()).is_ok() {
                self.debt = next.cost.saturating_sub(left);
                left = left.saturating_sub(next.cost);
            }
        }
        self.debt > 0 || !self.waiting.is_empty()
    }
}

/// The minimum cost of a request, and an address's credit per thread and round. Most heads are
/// smaller, and a larger one costs its length in bytes.
const QUANTUM: usize = 4 * 1024;

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;
    use crate::limits::Limits;
    use crate::pipeline::budget::Budget;

    fn accounts() -> [Arc<Account>; 2] {
        let budget = Budget::new(&Limits::default());
        [1, 2].map(|last| budget.account([192, 0, 2, last].into()))
    }

    /// Returns the order in which requests are served. Each is an address and the length of its
    /// head.
    async fn order(requests: &[(u8, usize)]) -> Vec<u8> {
        order_in(&Arc::default(), &accounts(), requests).await
    }

    async fn order_in(
        fair: &Arc<FairQueue>,
        accounts: &[Arc<Account>],
        requests: &[(u8, usize)],
    ) -> Vec<u8> {
        let served = Mutex::new(Vec::new());
        join_all(requests.iter().map(async |&(sender, bytes)| {
            fair.take(&accounts[usize::from(sender)], bytes).await;
            served.lock().push(sender);
        }))
        .await;
        served.into_inner()
    }

    #[tokio::test]
    async fn a_busy_address_does_not_delay_a_light_one() {
        // [LIM-14]
        let requests = [vec![(0, 100); 50], vec![(1, 100); 5]].concat();
        let order = order(&requests).await;
        assert_eq!(order.len(), 55);
        let last = order.iter().rposition(|&sender| sender == 1);
        assert!(last.is_some_and(|last| last < 12), "{order:?}");
    }

    #[tokio::test]
    async fn a_long_head_counts_as_several() {
        // [LIM-14]
        let requests = [vec![(0, 16 * QUANTUM); 5], vec![(1, 100); 30]].concat();
        let order = order(&requests).await;
        let third = order.iter().enumerate().filter(|(_, sender)| **sender == 0).nth(2);
        assert!(third.is_some_and(|(at, _)| at >= 30), "{order:?}");
    }

    #[tokio::test]
    async fn a_cancelled_request_takes_no_turn() {
        // [LIM-14]
        let fair = Arc::new(FairQueue::default());
        let accounts = accounts();
        fair.take(&accounts[0], 1).await;
        for _ in 0..8 {
            assert!(fair.take(&accounts[0], 1).now_or_never().is_none(), "it must wait");
        }
        // The first address has the next turn after the second one's first.
        let order = order_in(&fair, &accounts, &[(0, 1), (1, 1), (1, 1), (1, 1)]).await;
        assert_eq!(order, [1, 0, 1, 1]);
        for _round in 0..10 {
            yield_now().await;
        }
        assert_eq!(Arc::strong_count(&fair), 1, "the background task has not exited");
    }
}

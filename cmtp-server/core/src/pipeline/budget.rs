//! The slots and memory that requests share: `cmtp-spec/spec/15-limits.md`.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::networks::address_key;
use cmtp_server_store::share::pool::{Account, Exhausted, Kind, Portion, ResourcePool};
use cmtp_server_store::share::response::{Arrival, ResponseMemory};
use cmtp_server_store::share::routes::{NodeCapacity, RouteBody, RouteShares, RouteSlot};
use cmtp_server_store::weak_map::WeakMap;

use crate::limits::Limits;

/// The node-wide pools of slots and memory.
#[derive(Debug)]
pub(crate) struct Budget {
    in_flight: ResourcePool,
    waiting: ResourcePool,
    bodies: ResourcePool,
    /// The part of `bodies` that duplex calls may reserve.
    inputs: ResourcePool,
    responses: ResourcePool,
    /// The part of `responses` that streams may reserve for groups of segments.
    groups: ResourcePool,
    /// The memory of responses that have no room in `responses` yet.
    spare: ResourcePool,
    pub(crate) routes: RouteShares,
    /// The growth of QUIC windows.
    pub(crate) windows: ResourcePool,
    accounts: WeakMap<IpAddr, Account>,
    connected: Arc<AtomicU64>,
}

/// One request's part of the [`Budget`], released on drop.
#[derive(Debug)]
pub(crate) struct RequestBudget<'a> {
    budget: &'a Budget,
    account: &'a Arc<Account>,
    pub(crate) body: Portion<'a>,
    route_body: Option<Box<RouteBody>>,
    /// From a different pool than `body`, so that requests and responses cannot deadlock.
    pub(crate) response: Portion<'a>,
    slot: Portion<'a>,
    route_slot: Option<RouteSlot>,
    /// Whether `slot` is from the waiting pool instead of the in-flight pool.
    pub(crate) is_waiting: bool,
}

impl Budget {
    pub(crate) fn new(limits: &Limits) -> Self {
        let in_flight = ResourcePool::new(Kind::InFlight, limits.in_flight_max);
        let waiting = ResourcePool::new(Kind::Waiting, limits.waiting_max);
        Self {
            routes: RouteShares::new(NodeCapacity {
                in_flight: in_flight.clone(),
                waiting: waiting.clone(),
                body_memory_max: limits.body_memory_max,
                answer_memory_max: limits.answer_memory_max,
            }),
            in_flight,
            waiting,
            bodies: ResourcePool::new(Kind::Bodies, limits.body_memory_max),
            inputs: ResourcePool::new(Kind::Service, limits.body_memory_max / 2),
            responses: ResourcePool::new(Kind::Responses, limits.answer_memory_max),
            groups: ResourcePool::new(Kind::Service, limits.answer_memory_max / 4),
            spare: ResourcePool::new(Kind::Service, limits.answer_memory_max.div_ceil(2)),
            windows: ResourcePool::new(Kind::Service, limits.window_memory_max),
            accounts: WeakMap::default(),
            connected: Arc::default(),
        }
    }

    /// Returns the account that all connections from `address` share.
    pub(crate) fn account(&self, address: IpAddr) -> Arc<Account> {
        let address = address_key(address);
        let new = || Account::new(address, Arc::clone(&self.connected));
        self.accounts.get_or_insert_with(address, new)
    }

    /// [LIM-10] Reserves `bytes` for a piece of input, if they are free.
    pub(crate) fn input_memory(
        &self,
        account: &Arc<Account>,
        bytes: u64,
    ) -> Option<[Portion<'static>; 2]> {
        take_from([&self.inputs, &self.bodies], account, bytes)
    }

    /// [LIM-10] Reserves `bytes` for the groups of segments of one stream, if they are free.
    pub(crate) fn group_memory(
        &self,
        account: &Arc<Account>,
        bytes: u64,
    ) -> Option<[Portion<'static>; 2]> {
        take_from([&self.groups, &self.responses], account, bytes)
    }

    /// Returns an empty share for a new request.
    pub(crate) const fn share<'a>(&'a self, account: &'a Arc<Account>) -> RequestBudget<'a> {
        RequestBudget {
            budget: self,
            account,
            body: self.bodies.portion(account),
            response: self.responses.portion(account),
            slot: self.in_flight.portion(account),
            route_slot: None,
            route_body: None,
            is_waiting: false,
        }
    }
}

impl RequestBudget<'_> {
    /// [LIM-9] Acquires an in-flight slot, or fails with 503 and `retry-after`.
    pub(crate) fn acquire_slot(&mut self) -> Result<(), Refusal> {
        self.slot.take(1).map_err(|exhausted| no_slot(exhausted, "in flight"))
    }

    /// [LIM-16] Counts the slot and the response for the route `name` too, or fails with 503.
    pub(crate) fn enter_route(&mut self, name: &str) -> Result<(), Refusal> {
        self.route_slot = Some(self.budget.routes.enter(name, &mut self.response)?);
        Ok(())
    }

    /// [LIM-16] Counts the body for the route `name` too.
    pub(crate) fn count_body_for(&mut self, name: &str) {
        self.route_body = Some(Box::new(self.budget.routes.body(name, self.account)));
    }

    /// [LIM-10] Waits until the body may have `bytes`.
    pub(crate) async fn reserve_body(&mut self, bytes: usize) {
        if let Some(of_route) = &mut self.route_body
            && !of_route.try_reserve(bytes, &self.body)
        {
            Box::pin(of_route.wait_for(bytes)).await;
        }
        self.body.reserve(bytes).await;
    }

    /// [LIM-17] Charges a complete response of `bytes`. Only that of a read may be rejected.
    pub(crate) fn charge(
        &mut self,
        bytes: usize,
        is_write: bool,
    ) -> Result<ResponseMemory, Refusal> {
        let arrival = Arrival { bytes, is_write, route: self.route_slot.as_ref() };
        ResponseMemory::take(arrival, &mut self.response, &self.budget.spare)
    }

    /// [LIM-12] Exchanges the in-flight slot for a waiting slot.
    pub(crate) fn start_waiting(&mut self) -> Result<(), Refusal> {
        let mut slot = self.budget.waiting.portion(self.account);
        slot.take(1).map_err(|exhausted| no_slot(exhausted, "that wait"))?;
        if let Some(of_route) = &mut self.route_slot {
            self.budget.routes.start_waiting(of_route)?;
        }
        (self.slot, self.is_waiting) = (slot, true);
        Ok(())
    }
}

/// Reserves `bytes` in both pools, or in neither.
fn take_from(
    pools: [&ResourcePool; 2],
    account: &Arc<Account>,
    bytes: u64,
) -> Option<[Portion<'static>; 2]> {
    let mut portions = pools.map(|pool| pool.portion(account).sibling());
    portions.iter_mut().all(|portion| portion.take(bytes).is_ok()).then_some(portions)
}

fn no_slot(exhausted: Exhausted, which: &str) -> Refusal {
    let detail = match exhausted {
        Exhausted::Node => format!("this node has reached its limit of requests {which}"),
        Exhausted::Address => format!("your address has reached its limit of requests {which}"),
    };
    Refusal::unavailable(detail).after(RETRY_AFTER)
}

/// Seconds before retrying a request to a full node. Most services reply within one second.
const RETRY_AFTER: u64 = 1;

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const ALICE: &str = "192.0.2.1";
    const BOB: &str = "192.0.2.2";

    fn budget(limits: Limits) -> Budget {
        Budget::new(&limits)
    }

    fn account(budget: &Budget, address: &str) -> Arc<Account> {
        budget.account(address.parse().unwrap_or(IpAddr::from([0; 4])))
    }

    #[test]
    fn slots_are_shared_fairly_between_addresses() {
        // [LIM-9]
        let budget = budget(Limits { in_flight_max: 8, ..Limits::default() });
        let (alice, bob) = (account(&budget, ALICE), account(&budget, BOB));
        let mut held: Vec<_> = (0..8).map(|_| budget.share(&alice)).collect();
        let taken = held.iter_mut().filter_map(|share| share.acquire_slot().ok()).count();
        assert_eq!(taken, 4);
        let rejected = held[7].acquire_slot().map_err(|refusal| refusal.detail);
        assert!(rejected.is_err_and(|detail| detail.starts_with("your address has reached")));
        let mut others: Vec<_> = (0..3).map(|_| budget.share(&bob)).collect();
        assert_eq!(others.iter_mut().filter_map(|share| share.acquire_slot().ok()).count(), 2);
        // A second connection shares the address's limit. A waiting request frees its slot.
        assert!(budget.share(&account(&budget, ALICE)).acquire_slot().is_err());
        assert!(held[..2].iter_mut().all(|share| share.start_waiting().is_ok()));
        assert!(others[2].acquire_slot().is_ok());
    }

    #[test]
    fn a_single_slot_serves_requests_in_turn() {
        let budget = budget(Limits { in_flight_max: 1, ..Limits::default() });
        let (alice, bob) = (account(&budget, ALICE), account(&budget, BOB));
        let (mut first, mut second) = (budget.share(&alice), budget.share(&bob));
        assert!(first.acquire_slot().is_ok());
        let rejected = second.acquire_slot().map_err(|refusal| refusal.detail);
        assert!(rejected.is_err_and(|detail| detail.starts_with("this node has reached")));
        drop(first);
        assert!(second.acquire_slot().is_ok());
    }

    #[test]
    fn waiting_for_memory_does_not_block_other_addresses() {
        // [LIM-10]
        let budget = budget(Limits { body_memory_max: 100, ..Limits::default() });
        let (alice, bob) = (account(&budget, ALICE), account(&budget, BOB));
        let (mut first, mut second) = (budget.share(&alice), budget.share(&alice));
        assert!(first.body.reserve(40).now_or_never().is_some());
        let mut waits = Box::pin(second.body.reserve(20));
        assert!((&mut waits).now_or_never().is_none());
        let mut other = budget.share(&bob);
        assert!(other.body.reserve(60).now_or_never().is_some());
        drop(other);
        assert!((&mut waits).now_or_never().is_none());
        drop(first);
        assert!(waits.now_or_never().is_some());
    }

    #[test]
    fn a_cancelled_wait_leaks_nothing() {
        let budget = budget(Limits { body_memory_max: 100, ..Limits::default() });
        let (alice, bob) = (account(&budget, ALICE), account(&budget, BOB));
        let mut first = budget.share(&alice);
        assert!(first.body.reserve(100).now_or_never().is_some());
        let (mut second, mut third) = (budget.share(&bob), budget.share(&bob));
        let mut waits = Box::pin(second.body.reserve(100));
        assert!((&mut waits).now_or_never().is_none());
        drop(first);
        // Cancelled after it was granted.
        drop(waits);
        assert!(third.body.reserve(100).now_or_never().is_none());
        drop(second);
        assert!(third.body.reserve(100).now_or_never().is_some());
    }

    #[test]
    fn partly_received_bodies_do_not_deadlock() {
        // [LIM-10]
        let budget = budget(Limits { body_memory_max: 256, ..Limits::default() });
        let alice = account(&budget, ALICE);
        let mut bodies: Vec<_> = (0..32).map(|_| budget.share(&alice)).collect();
        let (mut ended, mut sizes) = (0, [0; 32]);
        // The bodies grow by one byte in turn, and are complete at 16.
        while ended < bodies.len() {
            let before = (ended, sizes);
            for (body, size) in bodies.iter_mut().zip(&mut sizes) {
                if *size < 16 && body.body.reserve(*size + 1).now_or_never().is_some() {
                    *size += 1;
                    if *size == 16 {
                        body.body.clear();
                        ended += 1;
                    }
                }
            }
            assert_ne!((ended, sizes), before, "deadlock");
        }
    }

    #[test]
    fn a_body_may_be_as_large_as_the_pool() {
        let budget = budget(Limits { body_memory_max: 100, ..Limits::default() });
        let alice = account(&budget, ALICE);
        let mut share = budget.share(&alice);
        for size in [30, 60, 90, 100, 1000] {
            assert!(share.body.reserve(size).now_or_never().is_some(), "{size}");
        }
    }

    #[test]
    fn a_value_is_dropped_while_it_waits_for_memory() {
        // [LIM-10]
        let budget = budget(Limits { answer_memory_max: 100, ..Limits::default() });
        let alice = account(&budget, ALICE);
        let (mut first, mut second) = (budget.share(&alice), budget.share(&alice));
        assert_eq!(first.response.keep(60, "kept").now_or_never(), Some(Some("kept")));
        let value = Arc::new(());
        let mut waits = Box::pin(second.response.keep(60, Arc::clone(&value)));
        assert!((&mut waits).now_or_never().is_none());
        assert_eq!(Arc::strong_count(&value), 1);
        drop(first);
        assert_eq!(waits.now_or_never(), Some(None));
        assert_eq!(second.response.keep(60, "again").now_or_never(), Some(Some("again")));
    }

    #[test]
    fn each_service_pool_counts_its_own_holders() {
        // [LIM-15]
        let budget = budget(Limits::default());
        let (alice, bob) = (account(&budget, ALICE), account(&budget, BOB));
        let (shop, bank) =
            (ResourcePool::new(Kind::Service, 8), ResourcePool::new(Kind::Service, 8));
        let take = |pool: &ResourcePool, account| -> Vec<_> {
            (0..8).filter_map(|_| pool.acquire_slot(account).now_or_never()).collect()
        };
        let held = [take(&shop, &alice), take(&bank, &alice), take(&shop, &bob)];
        assert_eq!(held.each_ref().map(Vec::len), [4, 4, 2]);
        drop(held);
        assert_eq!(take(&shop, &bob).len(), 4);
    }
}

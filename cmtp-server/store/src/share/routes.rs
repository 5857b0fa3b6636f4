//! The share of each route in the node's request slots and memory: `cmtp-spec/spec/15-limits.md`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};

use crate::refusal::Refusal;
use crate::share::is_fair;
use crate::share::pool::{Kind, Portion, ResourcePool};

/// The shares of the routes to services outside the node. They are found by name, and so outlast a reload.
#[derive(Debug)]
pub struct RouteShares {
    /// The node's slots for requests in flight.
    slots: ResourcePool,
    /// The bytes of responses that one route may hold.
    memory_max: u64,
    by_name: RwLock<BTreeMap<String, Arc<RouteShare>>>,
}

/// One request's part of its route's slots, released on drop.
#[derive(Debug)]
pub struct RouteSlot {
    route: Arc<RouteShare>,
    address: IpAddr,
}

#[derive(Debug)]
struct RouteShare {
    usage: Mutex<Usage>,
    memory: ResourcePool,
}

#[derive(Debug, Default)]
struct Usage {
    held: u64,
    by_address: BTreeMap<IpAddr, AddressUsage>,
    /// Whether a request has got no slot since the route was last idle.
    has_rejected: bool,
}

#[derive(Debug, Default)]
struct AddressUsage {
    held: u64,
    /// Each response that is in memory beyond all limits holds a reference.
    overdrafts: Weak<()>,
}

impl RouteShares {
    /// Gives each route a share of `slots`, and half of `answer_memory_max`.
    pub fn new(slots: ResourcePool, answer_memory_max: u64) -> Self {
        Self { slots, memory_max: answer_memory_max.div_ceil(2), by_name: RwLock::default() }
    }

    /// [LIM-16] Counts a request that has one of the node's slots for the route `name`, and with it the
    /// memory of its `response`, which must be empty.
    pub fn enter(&self, name: &str, response: &mut Portion<'_>) -> Result<RouteSlot, Refusal> {
        let route = self.find(name);
        let address = response.account().address();
        route.usage.lock().add(address, self.slots.free() + 1)?;
        response.count_for(&route.memory);
        Ok(RouteSlot { route, address })
    }

    /// Returns a warning for each route that has used its share. One busy address causes none.
    pub fn warnings(&self) -> Vec<String> {
        let free = self.slots.free();
        let mut warnings = Vec::new();
        for (name, route) in &*self.by_name.read() {
            let usage = route.usage.lock();
            if usage.has_rejected && 2 * usage.room(free) < usage.held {
                warnings.push(format!(
                    "{name} has used its share of limits.in-flight-max, and further calls get 503: \
                     {} calls wait for its service, or for their callers to read",
                    usage.held
                ));
            }
            if route.memory.is_scarce() {
                warnings.push(format!(
                    "{name} has used its share of limits.answer-memory-max, and its large responses wait"
                ));
            }
        }
        warnings
    }

    fn find(&self, name: &str) -> Arc<RouteShare> {
        if let Some(route) = self.by_name.read().get(name) {
            return Arc::clone(route);
        }
        let memory = ResourcePool::new(Kind::Service, self.memory_max);
        let new = Arc::new(RouteShare { usage: Mutex::default(), memory });
        Arc::clone(self.by_name.write().entry(name.to_owned()).or_insert(new))
    }
}

impl RouteSlot {
    /// [LIM-17] Closes the route to the address, until the result is dropped.
    pub(super) fn overdraw(&self) -> Arc<()> {
        let mut usage = self.route.usage.lock();
        let own = usage.by_address.entry(self.address).or_default();
        let overdraft = own.overdrafts.upgrade().unwrap_or_default();
        own.overdrafts = Arc::downgrade(&overdraft);
        overdraft
    }
}

impl Drop for RouteSlot {
    fn drop(&mut self) {
        self.route.usage.lock().remove(self.address);
    }
}

impl Usage {
    /// Returns how many of the node's `free` slots the route may still take.
    fn room(&self, free: u64) -> u64 {
        match self.held {
            0 => (free / 2).max(1),
            held => free.saturating_sub(held) / 2,
        }
    }

    fn add(&mut self, address: IpAddr, free: u64) -> Result<(), Refusal> {
        let busy = |detail: &str| Refusal::unavailable(detail).after(1);
        let own = self.by_address.get(&address);
        if own.is_some_and(|it| it.overdrafts.strong_count() > 0) {
            return Err(busy("your address has too many unread responses from this route"));
        }
        let room = self.room(free);
        if !is_fair(own.map_or(0, |it| it.held), 1, room) {
            self.has_rejected = true;
            return Err(busy(match room {
                0 => "this route has reached its limit of requests in flight",
                _ => "your address has reached its limit of requests in flight on this route",
            }));
        }
        self.held += 1;
        self.by_address.entry(address).or_default().held += 1;
        Ok(())
    }

    fn remove(&mut self, address: IpAddr) {
        self.held -= 1;
        self.has_rejected &= self.held > 0;
        if let Some(own) = self.by_address.get_mut(&address) {
            own.held -= 1;
            if own.held == 0 {
                self.by_address.remove(&address);
            }
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::iter;

    use futures::FutureExt;

    use super::*;
    use crate::share::pool::Account;

    fn account(last: u8) -> Arc<Account> {
        Arc::new(Account::new([192, 0, 2, last].into(), Arc::default()))
    }

    #[test]
    fn a_stalled_route_leaves_slots_to_other_routes_and_addresses() {
        // [LIM-16]
        let slots = ResourcePool::new(Kind::InFlight, 32);
        let memory = ResourcePool::new(Kind::Responses, 100);
        let routes = RouteShares::new(slots.clone(), 100);
        let fill = |name: &str, account: &Arc<Account>| {
            Vec::from_iter(iter::from_fn(|| {
                let mut slot = slots.portion(account).sibling();
                slot.take(1).ok()?;
                Some((routes.enter(name, &mut memory.portion(account)).ok()?, slot))
            }))
        };
        let accounts = [1, 2, 3, 4, 5, 6].map(account);
        let first = fill("shop", &accounts[0]);
        assert!(first.len() == 8 && routes.warnings().is_empty());
        let others = Vec::from_iter(accounts[1..].iter().map(|it| fill("shop", it)));
        assert_eq!(Vec::from_iter(others.iter().map(Vec::len)), [4, 2, 1, 1, 0]);
        assert!(routes.warnings().concat().starts_with("shop has used its share"));
        assert_eq!(fill("pay", &accounts[0]).len(), 4);
        drop(others);
        assert!(routes.warnings().is_empty());
    }

    #[test]
    fn unread_responses_leave_memory_to_other_routes() {
        // [LIM-16]
        let memory = ResourcePool::new(Kind::Responses, 100);
        let routes = RouteShares::new(ResourcePool::new(Kind::InFlight, 32), 100);
        let reserve = |name: &str, last: u8| {
            let mut response = memory.portion(&account(last)).sibling();
            routes.enter(name, &mut response).unwrap();
            response.reserve(10).now_or_never().map(|()| response.detach())
        };
        let unread = Vec::from_iter((0..10).filter_map(|last| reserve("shop", last)));
        assert_eq!((unread.len(), memory.free()), (5, 50));
        assert!(reserve("pay", 0).is_some());
        drop(unread);
        assert!(memory.free() == 100 && reserve("shop", 0).is_some());
    }
}

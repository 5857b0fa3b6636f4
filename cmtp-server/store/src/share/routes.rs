//! The share of each route in the node's request slots and memory: `cmtp-spec/spec/15-limits.md`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};
use tokio::sync::OwnedMutexGuard;

use crate::refusal::Refusal;
use crate::share::is_fair;
use crate::share::pool::{Account, Kind, Portion, ResourcePool};

/// The shares of the routes to services outside the node. They are found by name, and so outlast a reload.
#[derive(Debug)]
pub struct RouteShares {
    node: NodeCapacity,
    by_name: RwLock<BTreeMap<String, Arc<RouteShare>>>,
}

/// The slots and the bytes that all routes share.
#[derive(Debug)]
pub struct NodeCapacity {
    pub in_flight: ResourcePool,
    pub waiting: ResourcePool,
    pub body_memory_max: u64,
    pub answer_memory_max: u64,
}

/// One request's part of its route's slots, released on drop.
#[derive(Debug)]
pub struct RouteSlot {
    route: Arc<RouteShare>,
    address: IpAddr,
    is_waiting: bool,
}

/// One request's part of its route's memory for bodies, released on drop.
#[derive(Debug)]
pub struct RouteBody {
    portion: Portion<'static>,
    route: Arc<RouteShare>,
    exemption: Option<OwnedMutexGuard<()>>,
}

#[derive(Debug)]
struct RouteShare {
    in_flight: Mutex<Usage>,
    waiting: Mutex<Usage>,
    responses: ResourcePool,
    bodies: ResourcePool,
    /// Its holder may exceed `bodies`, or partly received bodies could block each other.
    exemption: Arc<tokio::sync::Mutex<()>>,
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
    /// Gives each route a share of the node's slots, and half of its memory.
    pub fn new(node: NodeCapacity) -> Self {
        Self { node, by_name: RwLock::default() }
    }

    /// [LIM-16] Counts a request that has one of the node's slots for the route `name`, and with it the
    /// memory of its `response`, which must be empty.
    pub fn enter(&self, name: &str, response: &mut Portion<'_>) -> Result<RouteSlot, Refusal> {
        let route = self.find(name);
        let address = response.account().address();
        route.in_flight.lock().add(address, self.node.in_flight.free() + 1, "in flight")?;
        response.count_for(&route.responses);
        Ok(RouteSlot { route, address, is_waiting: false })
    }

    /// [LIM-16] Exchanges the `slot` of a request that has got one of the node's waiting slots.
    pub fn start_waiting(&self, slot: &mut RouteSlot) -> Result<(), Refusal> {
        slot.route.waiting.lock().add(slot.address, self.node.waiting.free() + 1, "that wait")?;
        slot.usage().lock().remove(slot.address);
        slot.is_waiting = true;
        Ok(())
    }

    /// [LIM-16] Returns an empty charge for a body on its way to the route `name`.
    pub fn body(&self, name: &str, account: &Arc<Account>) -> RouteBody {
        let route = self.find(name);
        let portion = route.bodies.portion(account).sibling();
        RouteBody { portion, route, exemption: None }
    }

    /// Returns a warning for each route that has used its share. One busy address causes none.
    pub fn warnings(&self) -> Vec<String> {
        let free = self.node.in_flight.free();
        let free_waiting = self.node.waiting.free();
        let mut warnings = Vec::new();
        for (name, route) in &*self.by_name.read() {
            if route.waiting.lock().is_used_up(free_waiting) {
                warnings.push(format!(
                    "{name} has used its share of limits.waiting-max, and further streams get 503"
                ));
            }
            if route.bodies.is_scarce() {
                warnings.push(format!(
                    "{name} has used its share of limits.body-memory-max, and its large requests wait"
                ));
            }
            let usage = route.in_flight.lock();
            if usage.is_used_up(free) {
                warnings.push(format!(
                    "{name} has used its share of limits.in-flight-max, and further calls get 503: \
                     {} calls wait for its service, or for their callers to read",
                    usage.held
                ));
            }
            if route.responses.is_scarce() {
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
        let half = |max: u64| ResourcePool::new(Kind::Service, max.div_ceil(2));
        let new = Arc::new(RouteShare {
            in_flight: Mutex::default(),
            waiting: Mutex::default(),
            responses: half(self.node.answer_memory_max),
            bodies: half(self.node.body_memory_max),
            exemption: Arc::default(),
        });
        Arc::clone(self.by_name.write().entry(name.to_owned()).or_insert(new))
    }
}

impl RouteSlot {
    /// [LIM-17] Closes the route to the address, until the result is dropped.
    pub(super) fn overdraw(&self) -> Arc<()> {
        let mut usage = self.usage().lock();
        let own = usage.by_address.entry(self.address).or_default();
        let overdraft = own.overdrafts.upgrade().unwrap_or_default();
        own.overdrafts = Arc::downgrade(&overdraft);
        overdraft
    }

    fn usage(&self) -> &Mutex<Usage> {
        if self.is_waiting { &self.route.waiting } else { &self.route.in_flight }
    }
}

impl Drop for RouteSlot {
    fn drop(&mut self) {
        self.usage().lock().remove(self.address);
    }
}

impl RouteBody {
    /// Grows the charge to `bytes` in total, and returns `false` if it would have to wait.
    ///
    /// A body whose portion `of_node` is ahead never waits here, because the route's other bodies may wait for it.
    pub fn try_reserve(&mut self, bytes: usize, of_node: &Portion<'_>) -> bool {
        self.exemption.is_some() || self.portion.try_reserve(bytes) || of_node.is_ahead()
    }

    /// Waits for the `bytes` that [`Self::try_reserve`] did not get.
    pub async fn wait_for(&mut self, bytes: usize) {
        let exemption = Arc::clone(&self.route.exemption);
        self.exemption = tokio::select! {
            biased;
            () = self.portion.reserve(bytes) => None,
            exemption = exemption.lock_owned() => Some(exemption),
        };
    }
}

impl Usage {
    fn is_used_up(&self, free: u64) -> bool {
        self.has_rejected && 2 * self.room(free) < self.held
    }

    /// Returns how many of the node's `free` slots the route may still take.
    fn room(&self, free: u64) -> u64 {
        match self.held {
            0 => (free / 2).max(1),
            held => free.saturating_sub(held) / 2,
        }
    }

    fn add(&mut self, address: IpAddr, free: u64, which: &str) -> Result<(), Refusal> {
        let busy = |detail: &str| Refusal::unavailable(detail).after(1);
        let own = self.by_address.get(&address);
        if own.is_some_and(|it| it.overdrafts.strong_count() > 0) {
            return Err(busy("your address has too many unread responses from this route"));
        }
        let room = self.room(free);
        if !is_fair(own.map_or(0, |it| it.held), 1, room) {
            self.has_rejected = true;
            return Err(busy(&match room {
                0 => format!("this route has reached its limit of requests {which}"),
                _ => {
                    format!("your address has reached its limit of requests {which} on this route")
                }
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

    fn account(last: u8) -> Arc<Account> {
        Arc::new(Account::new([192, 0, 2, last].into(), Arc::default()))
    }

    fn routes(in_flight: &ResourcePool, waiting: &ResourcePool) -> RouteShares {
        RouteShares::new(NodeCapacity {
            in_flight: in_flight.clone(),
            waiting: waiting.clone(),
            body_memory_max: 100,
            answer_memory_max: 100,
        })
    }

    #[test]
    fn a_stalled_route_leaves_slots_to_other_routes_and_addresses() {
        // [LIM-16]
        let slots = ResourcePool::new(Kind::InFlight, 32);
        let memory = ResourcePool::new(Kind::Responses, 100);
        let routes = routes(&slots, &ResourcePool::new(Kind::Waiting, 32));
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
    fn stalled_streams_leave_waiting_slots_to_other_routes() {
        // [LIM-12] [LIM-16]
        let waiting = ResourcePool::new(Kind::Waiting, 32);
        let memory = ResourcePool::new(Kind::Responses, 100);
        let routes = routes(&ResourcePool::new(Kind::InFlight, 2), &waiting);
        let open = |name: &str, last: u8| {
            let account = account(last);
            let mut of_route = routes.enter(name, &mut memory.portion(&account)).unwrap();
            let mut slot = waiting.portion(&account).sibling();
            slot.take(1).unwrap();
            routes.start_waiting(&mut of_route).ok().map(|()| (of_route, slot))
        };
        let streams = Vec::from_iter((0..40).filter_map(|last| open("shop", last)));
        assert_eq!(streams.len(), 16);
        assert!(routes.warnings().concat().contains("limits.waiting-max"));
        assert!(open("pay", 0).is_some());
        drop(streams);
        assert!(routes.warnings().is_empty() && open("shop", 0).is_some());
    }

    #[test]
    fn partly_received_bodies_exceed_their_routes_share_in_turn() {
        // [LIM-16]
        let routes =
            routes(&ResourcePool::new(Kind::InFlight, 32), &ResourcePool::new(Kind::Waiting, 32));
        let of_node = ResourcePool::new(Kind::Bodies, 100).portion(&account(1)).sibling();
        let grow = |body: &mut RouteBody, bytes: usize| {
            body.try_reserve(bytes, &of_node) || body.wait_for(bytes).now_or_never().is_some()
        };
        let mut bodies = [1, 2, 3].map(|last| routes.body("shop", &account(last)));
        assert_eq!(bodies.each_mut().map(|it| grow(it, 16)), [true; 3]);
        assert_eq!(bodies.each_mut().map(|it| grow(it, 40)), [true, false, false]);
        assert!(routes.body("pay", &account(1)).try_reserve(40, &of_node));
        let [first, mut second, _third] = bodies;
        drop(first);
        assert!(grow(&mut second, 40));
    }

    #[test]
    fn bodies_for_several_routes_do_not_deadlock() {
        // [LIM-10] [LIM-16]
        const SIZE: usize = 10;
        let routes =
            routes(&ResourcePool::new(Kind::InFlight, 32), &ResourcePool::new(Kind::Waiting, 32));
        let node = ResourcePool::new(Kind::Bodies, 100);
        let account = account(1);
        for (names, count) in
            (1..=3_usize).flat_map(|names| (1..=32).map(move |count| (names, count)))
        {
            let mut bodies = Vec::from_iter((0..count).map(|number: usize| {
                (routes.body(&(number % names).to_string(), &account), node.portion(&account), 0)
            }));
            // The bodies grow by one byte in turn.
            while !bodies.is_empty() {
                let mut has_grown = false;
                for (of_route, of_node, size) in &mut bodies {
                    let bytes = *size + 1;
                    if (of_route.try_reserve(bytes, of_node)
                        || of_route.wait_for(bytes).now_or_never().is_some())
                        && of_node.reserve(bytes).now_or_never().is_some()
                    {
                        (*size, has_grown) = (bytes, true);
                    }
                }
                assert!(has_grown, "{count} bodies for {names} routes");
                bodies.retain(|(.., size)| *size < SIZE);
            }
        }
    }

    #[test]
    fn unread_responses_leave_memory_to_other_routes() {
        // [LIM-16]
        let memory = ResourcePool::new(Kind::Responses, 100);
        let routes =
            routes(&ResourcePool::new(Kind::InFlight, 32), &ResourcePool::new(Kind::Waiting, 32));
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

//! Pools of slots or bytes that addresses share fairly: `cmtp-spec/spec/15-limits.md`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::share::bucket::TokenBucket;
use crate::share::is_fair;
use crate::share::offload::Offload;

/// A bounded pool of slots or bytes.
#[derive(Clone, Debug)]
pub struct ResourcePool(Arc<Mutex<PoolState>>);

/// The resource that a pool limits.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    InFlight,
    Waiting,
    Bodies,
    Responses,
    /// The pool of one service or route. Their number is not fixed, so each counts its own holders.
    Service,
}

/// One address's usage of each pool, across all of its connections.
#[derive(Debug)]
pub struct Account {
    address: IpAddr,
    /// Indexed by [`Kind`], except [`Kind::Service`]. Changed only under that pool's lock.
    held: [AtomicU64; 4],
    /// Number of connected addresses.
    connected: Arc<AtomicU64>,
    /// Each QUIC connection of the address holds a reference.
    pub(super) connections: Arc<()>,
    /// The same for each busy one.
    pub(super) busy_connections: Arc<()>,
    pub offload: Offload,
    /// Held by the one stream of this address that is queued to read the journal, so that addresses
    /// take turns.
    pub read_turn: tokio::sync::Mutex<()>,
    /// The seals of this address's streams.
    pub(super) seals: Mutex<TokenBucket>,
}

/// One request's reservation in a pool, released on drop.
#[derive(Debug)]
pub struct Portion<'a> {
    pool: Cow<'a, ResourcePool>,
    account: Cow<'a, Arc<Account>>,
    size: u64,
    /// Identifies the portion once it has had to wait, and is 0 until then.
    number: u64,
    /// The same units in the pool of a route, if they count for one. They are taken first.
    of_route: Option<Box<Portion<'static>>>,
}

/// The limit that a reservation hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    /// The pool has too little left for any address.
    Node,
    /// The address has used its share. The rest is for other addresses.
    Address,
}

#[derive(Debug)]
struct PoolState {
    kind: Kind,
    total: u64,
    free: u64,
    /// The last number assigned to a portion.
    numbers: u64,
    waiting: BTreeMap<IpAddr, WaitQueue>,
    /// The address that was served last. All others come before it in the next round.
    served: IpAddr,
    /// The one portion of each address that may grow beyond the address's share.
    ahead: HashMap<IpAddr, u64>,
    /// The holdings of each address in a [`Kind::Service`] pot.
    holders: HashMap<IpAddr, u64>,
}

/// The waiters of one address, in the order in which they are served.
type WaitQueue = BTreeMap<QueuePosition, Waiter>;
/// A waiter's sort key: its rank, then its portion's number.
type QueuePosition = (Rank, u64);

/// A waiter's priority. Portions that already hold something go first, so that they can finish and
/// release it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Ahead,
    Started,
    New,
}

#[derive(Debug)]
struct Waiter {
    account: Arc<Account>,
    size: u64,
    wanted: u64,
    granted: oneshot::Sender<()>,
}

impl Drop for Account {
    fn drop(&mut self) {
        self.connected.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Account {
    pub fn new(address: IpAddr, connected: Arc<AtomicU64>) -> Self {
        connected.fetch_add(1, Ordering::Relaxed);
        Self {
            address,
            held: Default::default(),
            connected,
            connections: Default::default(),
            busy_connections: Default::default(),
            offload: Default::default(),
            read_turn: Default::default(),
            seals: Default::default(),
        }
    }

    /// Whether no other address is connected.
    pub fn is_alone(&self) -> bool {
        self.connected.load(Ordering::Relaxed) == 1
    }

    pub const fn address(&self) -> IpAddr {
        self.address
    }
}

impl ResourcePool {
    pub fn new(kind: Kind, total: u64) -> Self {
        Self(Arc::new(Mutex::new(PoolState {
            kind,
            total,
            free: total,
            numbers: 0,
            waiting: BTreeMap::new(),
            served: Ipv4Addr::UNSPECIFIED.into(),
            ahead: HashMap::new(),
            holders: HashMap::new(),
        })))
    }

    /// Returns an empty portion.
    pub const fn portion<'a>(&'a self, account: &'a Arc<Account>) -> Portion<'a> {
        Portion {
            pool: Cow::Borrowed(self),
            account: Cow::Borrowed(account),
            size: 0,
            number: 0,
            of_route: None,
        }
    }

    pub(super) fn free(&self) -> u64 {
        self.0.lock().free
    }

    /// Whether portions wait, and two thirds of the pool are in use.
    pub(super) fn is_scarce(&self) -> bool {
        let state = self.0.lock();
        !state.waiting.is_empty() && state.free < state.total / 3
    }

    /// Waits until the address may hold one more slot, and acquires it.
    pub async fn acquire_slot(&self, account: &Arc<Account>) -> Portion<'static> {
        let mut slot = self.portion(account).sibling();
        slot.reserve(1).await;
        slot
    }
}

impl Portion<'_> {
    /// The address that is charged.
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// An empty portion of the same pot and address, which may outlive the request.
    pub fn sibling(&self) -> Portion<'static> {
        let pool = Cow::Owned(ResourcePool::clone(&self.pool));
        let account = Cow::Owned(Arc::clone(&self.account));
        let of_route = self.of_route.as_ref().map(|it| Box::new(it.sibling()));
        Portion { pool, account, size: 0, number: 0, of_route }
    }

    /// Moves all that the portion holds to a sibling.
    pub fn detach(&mut self) -> Portion<'static> {
        let mut sibling = self.sibling();
        sibling.size = mem::take(&mut self.size);
        sibling.number = mem::take(&mut self.number);
        mem::swap(&mut sibling.of_route, &mut self.of_route);
        sibling
    }

    /// Whether this is the one portion of its address that may exceed the address's share.
    pub(super) fn is_ahead(&self) -> bool {
        self.pool.0.lock().is_ahead(self)
    }

    /// Makes this empty portion and its later siblings count for the pool of a route too.
    pub(super) fn count_for(&mut self, route: &ResourcePool) {
        self.of_route = Some(Box::new(route.portion(&self.account).sibling()));
    }

    /// Reserves `bytes` for a value that the caller can recreate.
    ///
    /// If the bytes are not available, drops the value, waits for them and returns `None`. No
    /// uncharged memory is held while waiting.
    pub async fn keep<T>(&mut self, bytes: usize, value: T) -> Option<T> {
        if self.try_reserve(bytes) {
            return Some(value);
        }
        drop(value);
        self.reserve(bytes).await;
        None
    }

    /// Like [`Self::reserve`], but returns `false` instead of waiting.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        let grow = |portion: &mut Portion<'_>| {
            let total = portion.pool.0.lock().total;
            match (bytes as u64).min(total).saturating_sub(portion.size) {
                0 => Ok(()),
                wanted => portion.take_own(wanted),
            }
        };
        self.in_both(grow).is_ok()
    }

    /// Acquires `wanted` more units without waiting.
    pub fn take(&mut self, wanted: u64) -> Result<(), Exhausted> {
        self.in_both(|portion| portion.take_own(wanted))
    }

    /// Grows the portion in its route's pool and in its own, or in neither.
    fn in_both(
        &mut self,
        grow: impl Fn(&mut Portion<'_>) -> Result<(), Exhausted>,
    ) -> Result<(), Exhausted> {
        let Some(of_route) = self.of_route.as_deref_mut() else { return grow(self) };
        let before = of_route.size;
        grow(of_route)?;
        let grown = grow(self);
        if let (Err(_), Some(of_route)) = (grown, &mut self.of_route) {
            of_route.shrink_to(before);
        }
        grown
    }

    fn take_own(&mut self, wanted: u64) -> Result<(), Exhausted> {
        let mut state = self.pool.0.lock();
        if !is_fair(state.held(&self.account), wanted, state.free) {
            let is_full = wanted > state.free;
            return Err(if is_full { Exhausted::Node } else { Exhausted::Address });
        }
        state.give(&self.account, wanted);
        self.size += wanted;
        Ok(())
    }

    /// Grows the portion to `bytes` in total, waiting if necessary.
    ///
    /// The amount is capped at the pool's size. A body is rejected before it grows that large.
    pub async fn reserve(&mut self, bytes: usize) {
        if let Some(of_route) = &mut self.of_route {
            of_route.reserve_own(bytes).await;
        }
        self.reserve_own(bytes).await;
    }

    async fn reserve_own(&mut self, bytes: usize) {
        let Some((position, wanted, is_granted)) = self.take_or_queue(bytes) else { return };
        let _waiting = WaitGuard { portion: self, position, wanted };
        // The sender is never dropped before it sends.
        let _granted = is_granted.await;
    }

    /// Grows the portion and returns `None`, or else queues a waiter.
    fn take_or_queue(
        &mut self,
        bytes: usize,
    ) -> Option<(QueuePosition, u64, oneshot::Receiver<()>)> {
        let mut state = self.pool.0.lock();
        let wanted = (bytes as u64).min(state.total).saturating_sub(self.size);
        if wanted == 0 {
            return None;
        }
        if is_fair(state.held(&self.account), wanted, state.free) {
            state.give(&self.account, wanted);
            self.size += wanted;
            return None;
        }
        if self.number == 0 {
            state.numbers += 1;
            self.number = state.numbers;
        }
        let position = (state.rank(self), self.number);
        let (granted, is_granted) = oneshot::channel();
        let account = Arc::clone(&self.account);
        let waiter = Waiter { account, size: self.size, wanted, granted };
        state.waiting.entry(self.account.address).or_default().insert(position, waiter);
        state.serve(self.account.address);
        Some((position, wanted, is_granted))
    }

    /// Releases everything that the portion holds.
    pub fn clear(&mut self) {
        self.shrink_to(0);
    }

    /// Releases what the portion holds beyond `size`.
    pub fn shrink_to(&mut self, size: u64) {
        if let Some(of_route) = &mut self.of_route {
            of_route.shrink_to(size);
        }
        let released = self.size.saturating_sub(size);
        if released == 0 {
            return;
        }
        let mut state = self.pool.0.lock();
        state.free += released;
        state.count(&self.account, |held| held - released);
        self.size = size;
        if state.is_ahead(self) {
            state.ahead.remove(&self.account.address);
        }
        state.serve_all();
    }
}

impl Drop for Portion<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Settles a portion's wait on drop, whether it was granted or cancelled.
struct WaitGuard<'w, 'a> {
    portion: &'w mut Portion<'a>,
    position: QueuePosition,
    wanted: u64,
}

impl Drop for WaitGuard<'_, '_> {
    fn drop(&mut self) {
        let mut state = self.portion.pool.0.lock();
        let address = self.portion.account.address;
        if state.leave(address, self.position).is_some() {
            // Cancelled. The next waiters may need less.
            state.serve(address);
        } else {
            // Granted. The portion must release it, even if the wait was cancelled since.
            self.portion.size += self.wanted;
        }
    }
}

impl PoolState {
    fn held(&self, account: &Account) -> u64 {
        match account.held.get(self.kind as usize) {
            Some(held) => held.load(Ordering::Relaxed),
            None => self.holders.get(&account.address).copied().unwrap_or_default(),
        }
    }

    fn count(&mut self, account: &Account, change: impl FnOnce(u64) -> u64) {
        let count = change(self.held(account));
        match account.held.get(self.kind as usize) {
            Some(held) => held.store(count, Ordering::Relaxed),
            None if count == 0 => drop(self.holders.remove(&account.address)),
            None => drop(self.holders.insert(account.address, count)),
        }
    }

    fn give(&mut self, account: &Account, wanted: u64) {
        self.free -= wanted;
        self.count(account, |held| held + wanted);
    }

    fn is_ahead(&self, portion: &Portion<'_>) -> bool {
        portion.number != 0 && self.ahead.get(&portion.account.address) == Some(&portion.number)
    }

    fn rank(&self, portion: &Portion<'_>) -> Rank {
        match portion.size {
            _ if self.is_ahead(portion) => Rank::Ahead,
            0 => Rank::New,
            _ => Rank::Started,
        }
    }

    fn leave(&mut self, address: IpAddr, position: QueuePosition) -> Option<Waiter> {
        let queue = self.waiting.get_mut(&address)?;
        let waiter = queue.remove(&position);
        if queue.is_empty() {
            self.waiting.remove(&address);
        }
        waiter
    }

    /// Serves all eligible waiters, one address after another.
    fn serve_all(&mut self) {
        if self.waiting.is_empty() {
            return;
        }
        let after = self.waiting.range((Bound::Excluded(self.served), Bound::Unbounded));
        let addresses = after.chain(self.waiting.range(..=self.served));
        let addresses: Vec<IpAddr> = addresses.map(|(address, _)| *address).collect();
        for address in addresses {
            self.serve(address);
        }
    }

    /// Serves the eligible waiters of one address.
    fn serve(&mut self, address: IpAddr) {
        while let Some((&position, waiter)) =
            self.waiting.get(&address).and_then(|queue| queue.first_key_value())
        {
            let held = self.held(&waiter.account);
            let wanted = waiter.wanted;
            let size = waiter.size;
            let is_alone = self.free + size == self.total;
            // Partly received bodies could deadlock, so one of them is counted on its own.
            let may_go_ahead = match position.0 {
                Rank::Ahead => true,
                Rank::Started => !self.ahead.contains_key(&address),
                Rank::New => false,
            };
            let is_served = if is_fair(held, wanted, self.free) || is_alone && wanted <= self.free {
                true
            } else if may_go_ahead && is_fair(size, wanted, self.free) {
                self.ahead.insert(address, position.1);
                true
            } else {
                false
            };
            if !is_served {
                return;
            }
            self.served = address;
            if let Some(waiter) = self.leave(address, position) {
                self.give(&waiter.account, wanted);
                // A cancelled waiter learns of the grant when its guard is dropped.
                let _gone = waiter.granted.send(());
            }
        }
    }
}

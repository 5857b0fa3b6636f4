//! Places or bytes that all addresses share, and of which each has a share. `cmtp-spec/spec/15-limits.md`.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::share::is_fair;
use crate::share::offload::Offload;

/// A bounded number of places or bytes.
#[derive(Clone, Debug)]
pub(crate) struct Pot(Arc<Mutex<PoolState>>);

/// Which pot it is.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    InFlight,
    Waiting,
    Bodies,
    Answers,
    /// A pot of one service or route. There are any number of these, so each counts its own holders.
    Service,
}

/// What one address holds of each pot, on all of its connections.
#[derive(Debug)]
pub(crate) struct Account {
    address: IpAddr,
    /// By [`Kind`], except [`Kind::Service`]; changed under that pot's lock only.
    held: [AtomicU64; 4],
    /// How many addresses are connected.
    connected: Arc<AtomicU64>,
    pub(crate) offload: Offload,
    /// Held by the one stream of this address that is queued to read the journal, so that addresses take turns.
    pub(crate) read_turn: tokio::sync::Mutex<()>,
}

/// What one request holds of a pot, given back when it is dropped.
#[derive(Debug)]
pub(crate) struct Portion<'a> {
    pool: Cow<'a, Pot>,
    account: Cow<'a, Arc<Account>>,
    size: u64,
    /// Told apart by it where it had to wait; else 0.
    number: u64,
}

/// Whose share is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exhausted {
    /// There is nothing left for anybody.
    Node,
    /// There is, for other addresses.
    Address,
}

#[derive(Debug)]
struct PoolState {
    kind: Kind,
    total: u64,
    free: u64,
    /// The last number that was given to a portion.
    numbers: u64,
    waiting: BTreeMap<IpAddr, WaitQueue>,
    /// The address that was served last, so that the others come before it.
    served: IpAddr,
    /// Of an address the portion that goes on beyond the address's share.
    ahead: HashMap<IpAddr, u64>,
    /// The holdings of each address in a [`Kind::Service`] pot.
    holders: HashMap<IpAddr, u64>,
}

/// Those of one address that wait, the first to be served first.
type WaitQueue = BTreeMap<QueuePosition, Waiter>;
/// Where a portion with this number stands in the queue.
type QueuePosition = (Rank, u64);

/// Who holds something comes before who would only add to what is held, so that something is given back.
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
    pub(crate) fn new(address: IpAddr, connected: Arc<AtomicU64>) -> Self {
        connected.fetch_add(1, Ordering::Relaxed);
        let (held, offload, read_turn) = Default::default();
        Self { address, held, connected, offload, read_turn }
    }

    /// Whether no other address is connected.
    pub(crate) fn is_alone(&self) -> bool {
        self.connected.load(Ordering::Relaxed) == 1
    }

    pub(crate) const fn address(&self) -> IpAddr {
        self.address
    }

    /// Requests of this address that only wait.
    pub(crate) fn waiting(&self) -> u64 {
        self.held[Kind::Waiting as usize].load(Ordering::Relaxed)
    }
}

impl Pot {
    pub(crate) fn new(kind: Kind, total: u64) -> Self {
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

    /// Nothing yet.
    pub(crate) const fn portion<'a>(&'a self, account: &'a Arc<Account>) -> Portion<'a> {
        Portion { pool: Cow::Borrowed(self), account: Cow::Borrowed(account), size: 0, number: 0 }
    }

    /// Waits until the address may hold one more place, and takes it.
    pub(crate) async fn place(&self, account: &Arc<Account>) -> Portion<'static> {
        let mut place = self.portion(account).sibling();
        place.reserve(1).await;
        place
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        // Numbers are changed together and without a panic between, so poisoned ones are sound.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Portion<'_> {
    /// The address that is charged.
    pub(crate) fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// An empty portion of the same pot and address, which may outlive the request.
    pub(crate) fn sibling(&self) -> Portion<'static> {
        let pool = Cow::Owned(Pot::clone(&self.pool));
        Portion { pool, account: Cow::Owned(Arc::clone(&self.account)), size: 0, number: 0 }
    }

    /// Charges for a value of `bytes` that can be made again.
    ///
    /// If there is no room, this drops the value, waits for room and returns `None`. So no uncharged memory is held while waiting.
    pub(crate) async fn keep<T>(&mut self, bytes: usize, value: T) -> Option<T> {
        if self.try_reserve(bytes) {
            return Some(value);
        }
        drop(value);
        self.reserve(bytes).await;
        None
    }

    fn try_reserve(&mut self, bytes: usize) -> bool {
        let total = self.pool.state().total;
        let wanted = (bytes as u64).min(total).saturating_sub(self.size);
        wanted == 0 || self.take(wanted).is_ok()
    }

    /// Takes so many more at once, or says why not.
    pub(crate) fn take(&mut self, wanted: u64) -> Result<(), Exhausted> {
        let mut state = self.pool.state();
        if !is_fair(state.held(&self.account), wanted, state.free) {
            let is_full = wanted > state.free;
            return Err(if is_full { Exhausted::Node } else { Exhausted::Address });
        }
        state.give(&self.account, wanted);
        self.size += wanted;
        Ok(())
    }

    /// Takes what it lacks of so many in all, and waits until it may.
    ///
    /// It never waits for more than there is in all: a body is refused before it comes to that.
    pub(crate) async fn reserve(&mut self, bytes: usize) {
        let Some((position, wanted, is_granted)) = self.take_or_queue(bytes) else { return };
        let _waiting = WaitGuard { portion: self, position, wanted };
        // The sender is kept until it has sent.
        let _granted = is_granted.await;
    }

    /// `None` where it has them; else it is in the queue.
    fn take_or_queue(
        &mut self,
        bytes: usize,
    ) -> Option<(QueuePosition, u64, oneshot::Receiver<()>)> {
        let mut state = self.pool.state();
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

    /// Gives all of it back.
    pub(crate) fn clear(&mut self) {
        if self.size == 0 {
            return;
        }
        let mut state = self.pool.state();
        state.free += self.size;
        state.count(&self.account, |held| held - self.size);
        self.size = 0;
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

/// A portion that waits.
struct WaitGuard<'w, 'a> {
    portion: &'w mut Portion<'a>,
    position: QueuePosition,
    wanted: u64,
}

impl Drop for WaitGuard<'_, '_> {
    fn drop(&mut self) {
        let mut state = self.portion.pool.state();
        let address = self.portion.account.address;
        if state.leave(address, self.position).is_some() {
            // Given up; those behind it may want less.
            state.serve(address);
        } else {
            // Granted, and the portion's to give back, whether or not anybody waits still.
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

    /// Serves all that may have what they wait for, one address after the other.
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

    /// Serves those of one address that may have what they wait for.
    fn serve(&mut self, address: IpAddr) {
        while let Some((&position, waiter)) =
            self.waiting.get(&address).and_then(|queue| queue.first_key_value())
        {
            let (held, wanted, size) = (self.held(&waiter.account), waiter.wanted, waiter.size);
            let is_alone = self.free + size == self.total;
            // Bodies that have a part each would wait for each other, and none would end: so one of them counts by itself.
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
                // Who does not wait any more finds that it was granted.
                let _gone = waiter.granted.send(());
            }
        }
    }
}

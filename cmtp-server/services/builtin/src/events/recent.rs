//! A cache of recently decoded journal entries, shared by all followers.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cmtp_codec::journal::Record;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Account;
use parking_lot::{Mutex, MutexGuard};

/// The form in which followers use an entry. Cloning it must be cheap.
pub(super) trait Decoded: Clone + Send + 'static {
    /// Decodes an entry, on a reader thread.
    fn decode(piece: &Record) -> Self;

    /// Returns its size in memory, in bytes.
    fn weight(&self) -> usize;
}

/// A cache in front of the journal. However many followers want an entry, it is read and decrypted
/// once.
pub(super) struct Recent<T> {
    journal: Follower,
    cache: Arc<Mutex<Cache<T>>>,
    /// Held during a read, so that waiting readers find the result in the cache.
    reading: Arc<tokio::sync::Mutex<()>>,
}

struct Cache<T> {
    entries: HashMap<u64, T>,
    /// Entry indexes, oldest first.
    order: VecDeque<u64>,
    bytes: usize,
    /// The value of [`Follower::erasures`] when the entries were read.
    erasures: u64,
}

impl<T: Decoded> Recent<T> {
    pub(super) fn new(journal: Follower) -> Self {
        let cache = Arc::new(Mutex::new(Cache::new(0)));
        Self { journal, cache, reading: Default::default() }
    }

    pub(super) const fn journal(&self) -> &Follower {
        &self.journal
    }

    /// Decodes the first of these ascending entries, and any following ones that are readily
    /// available. Addresses take turns reading.
    pub(super) async fn read_for(
        &self,
        entries: &[u64],
        account: &Arc<Account>,
    ) -> Result<Vec<T>, Refusal> {
        if let Some(cached) = self.cached(entries) {
            return Ok(cached);
        }
        let _turn = account.read_turn.lock().await;
        self.read(entries).await
    }

    /// Like [`Self::read_for`], but on behalf of the node itself.
    pub(super) async fn read(&self, entries: &[u64]) -> Result<Vec<T>, Refusal> {
        let reading = Arc::new(Arc::clone(&self.reading).lock_owned().await);
        if let Some(cached) = self.cached(entries) {
            return Ok(cached);
        }
        let erasures = self.journal.erasures();
        // The reader thread also holds the lock, so that cancelled reads can't pile up.
        let held = Arc::clone(&reading);
        let decode = move |piece: &Record| {
            let _held = &held;
            T::decode(piece)
        };
        let decoded = self.journal.decode_many(entries.to_vec(), READ_BYTES, decode).await;
        let decoded = decoded.map_err(|error| unreadable(&error))?;
        let mut cache = self.cache();
        if cache.erasures == erasures {
            if cache.order.is_empty() {
                tokio::spawn(expire(Arc::downgrade(&self.cache)));
            }
            entries.iter().zip(&decoded).for_each(|(entry, it)| cache.insert(*entry, it.clone()));
        }
        Ok(decoded)
    }

    fn cached(&self, entries: &[u64]) -> Option<Vec<T>> {
        let cache = self.cache();
        let found: Vec<T> = entries.iter().map_while(|it| cache.entries.get(it).cloned()).collect();
        (!found.is_empty()).then_some(found)
    }

    /// [ERA-6] Locks the cache, and empties it if anything was erased since it was filled.
    fn cache(&self) -> MutexGuard<'_, Cache<T>> {
        let mut cache = self.cache.lock();
        let erasures = self.journal.erasures();
        if cache.erasures != erasures {
            *cache = Cache::new(erasures);
        }
        cache
    }
}

impl<T: Decoded> Cache<T> {
    fn new(erasures: u64) -> Self {
        Self { entries: HashMap::new(), order: VecDeque::new(), bytes: 0, erasures }
    }

    fn insert(&mut self, entry: u64, decoded: T) {
        if self.entries.contains_key(&entry) {
            return;
        }
        self.bytes += decoded.weight() + OVERHEAD;
        self.entries.insert(entry, decoded);
        self.order.push_back(entry);
        while self.bytes > CACHE_BYTES
            && let Some(oldest) = self.order.pop_front()
        {
            self.bytes -= self.entries.remove(&oldest).map_or(0, |it| it.weight() + OVERHEAD);
        }
    }
}

/// Empties the cache after [`LIFETIME`], so that an idle node has no plaintext in memory.
async fn expire<T: Decoded>(cache: Weak<Mutex<Cache<T>>>) {
    tokio::time::sleep(LIFETIME).await;
    if let Some(cache) = cache.upgrade() {
        let mut cache = cache.lock();
        *cache = Cache::new(cache.erasures);
    }
}

/// Maximum bytes of commits per read, beyond the first commit.
const READ_BYTES: usize = 512 << 10;
/// Capacity of the cache: a few seconds of events at full load.
const CACHE_BYTES: usize = 16 << 20;
/// Approximate overhead per cached entry, in bytes.
const OVERHEAD: usize = 128;
/// Followers that keep up read an event within this time.
const LIFETIME: Duration = Duration::from_secs(10);

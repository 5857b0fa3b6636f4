//! A cache of State values, which are stored in the journal.

use std::sync::Arc;

use bytes::Bytes;
use cmtp_server_core::service::order::unreadable;
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Account;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::state::version::Value;
use crate::state::written::{Written, written};

/// Reads values from the journal entries that wrote them, through a cache.
pub(crate) struct Values {
    journal: Follower,
    recent: Cache<CacheKey, Value, ByteWeighter>,
}

/// A journal entry and one key that it wrote. A batch writes several keys.
type CacheKey = (u64, String);

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<CacheKey, Value> for ByteWeighter {
    fn weight(&self, (_, key): &CacheKey, value: &Value) -> u64 {
        let content_type = value.content_type.as_ref().map_or(0, Bytes::len);
        (key.len() + value.data.len() + content_type) as u64 + OVERHEAD
    }
}

impl Values {
    pub(crate) fn new(journal: Follower) -> Self {
        Self { journal, recent: Cache::with_weighter(EXPECTED_VALUES, CACHE_BYTES, ByteWeighter) }
    }

    /// Returns the value that `entry` wrote to `key`, or `None` if it was erased.
    pub(crate) async fn read(
        &self,
        entry: u64,
        key: String,
        reader: Option<&Arc<Account>>,
    ) -> Result<Option<Value>, Refusal> {
        let cache_key = (entry, key);
        if let Some(value) = self.recent.get(&cache_key) {
            return Ok(Some(value));
        }
        let all = self
            .journal
            .decode(entry, reader, written)
            .await
            .map_err(|error| unreadable(&error))?;
        let mut wanted = None;
        // A caller that reads one key of a batch is likely to read the others next.
        for Written { key, value, .. } in all {
            let Some(value) = value else { continue };
            if key == cache_key.1 {
                wanted = Some(value.clone());
            }
            self.insert(entry, key, value);
        }
        Ok(wanted)
    }

    /// Caches a value that is likely to be read soon.
    pub(crate) fn insert(&self, entry: u64, key: String, value: Value) {
        self.recent.insert((entry, key), value);
    }

    pub(crate) fn forget(&self, entry: u64, key: String) {
        self.recent.remove(&(entry, key));
    }
}

/// Capacity of the cache in bytes.
const CACHE_BYTES: u64 = 32 << 20;
/// Estimated number of cached values.
const EXPECTED_VALUES: usize = 10_000;
/// Approximate overhead per cached value, in bytes.
const OVERHEAD: u64 = 100;

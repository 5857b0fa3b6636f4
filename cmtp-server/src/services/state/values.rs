//! Values, which the journal has: read from there, and kept for a while.

use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::Layer;
use cmtp_spec::FieldIndex;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::refusal::Refusal;
use crate::services::order::unreadable;
use crate::services::state::written::{Written, written};
use crate::share::pot::Account;
use crate::storage::journal::Follower;

/// A value and what it is.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) data: Bytes,
    pub(crate) content_type: Option<Bytes>,
}

/// Reads values by the entry whose message brought them.
pub(crate) struct Values {
    journal: Follower,
    recent: Cache<Place, Value, Bytewise>,
}

/// An entry, and the key that it wrote: a batch has several.
type Place = (u64, String);

#[derive(Clone)]
struct Bytewise;

impl Weighter<Place, Value> for Bytewise {
    fn weight(&self, (_, key): &Place, value: &Value) -> u64 {
        let content_type = value.content_type.as_ref().map_or(0, Bytes::len);
        (key.len() + value.data.len() + content_type) as u64 + OVERHEAD
    }
}

impl Value {
    /// What an origin writes: its body, or nothing, which removes.
    pub(crate) fn of(origin: &Layer) -> Option<Self> {
        let content_type = origin.value(FieldIndex::CONTENT_TYPE).cloned();
        // A copy: the body may be a slice of something much larger.
        origin.data().map(|data| Self { data: Bytes::copy_from_slice(data), content_type })
    }
}

impl Values {
    pub(crate) fn new(journal: Follower) -> Self {
        Self { journal, recent: Cache::with_weighter(VALUES, RECENT, Bytewise) }
    }

    /// The value that the message of `entry` brought for `key`; `None` where it was erased.
    pub(crate) async fn read(
        &self,
        entry: u64,
        key: String,
        reader: Option<&Arc<Account>>,
    ) -> Result<Option<Value>, Refusal> {
        let place = (entry, key);
        if let Some(value) = self.recent.get(&place) {
            return Ok(Some(value));
        }
        let all = self
            .journal
            .decode(entry, reader, written)
            .await
            .map_err(|error| unreadable(&error))?;
        let mut wanted = None;
        // Who reads one key of a batch asks for the others next.
        for Written { key, value, .. } in all {
            let Some(value) = value else { continue };
            if key == place.1 {
                wanted = Some(value.clone());
            }
            self.keep(entry, key, value);
        }
        Ok(wanted)
    }

    /// Keeps a value that may be asked for soon.
    pub(crate) fn keep(&self, entry: u64, key: String, value: Value) {
        self.recent.insert((entry, key), value);
    }

    pub(crate) fn forget(&self, entry: u64, key: String) {
        self.recent.remove(&(entry, key));
    }
}

/// Bytes of values that are kept in memory.
const RECENT: u64 = 32 << 20;
/// Values that are expected there.
const VALUES: usize = 10_000;
/// About what the table has beside a value.
const OVERHEAD: u64 = 100;

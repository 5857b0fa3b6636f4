//! Contract rows. The values are stored in `changes` entries, and the index maps each row to its
//! entry.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_contract::{Changes, Direction, rows};
use cmtp_server_core::service::order::{View, unreadable};
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::journal::Follower;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

/// The durable rows of all contracts.
pub(super) struct Store {
    index: Arc<Index>,
    journal: Follower,
    recent: Cache<Vec<u8>, (Stamp, Bytes), ByteWeighter>,
}

/// Identifies the call that wrote a row, even before it has an entry index. It is a prefix of the
/// seal F of the call's `changes` entry.
pub(super) type Stamp = [u8; 16];

/// The rows that one call wrote.
pub(super) struct PendingChanges {
    pub(super) stamp: Stamp,
    pub(super) written: BTreeMap<Vec<u8>, Option<Bytes>>,
}

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<Vec<u8>, (Stamp, Bytes)> for ByteWeighter {
    fn weight(&self, key: &Vec<u8>, (_, value): &(Stamp, Bytes)) -> u64 {
        (key.len() + value.len()) as u64 + OVERHEAD
    }
}

impl Store {
    pub(super) fn new(index: Arc<Index>, journal: Follower) -> Self {
        Self {
            index,
            journal,
            recent: Cache::with_weighter(EXPECTED_VALUES, CACHE_BYTES, ByteWeighter),
        }
    }

    /// Resolves a contract name to its address. Returns any other input unchanged.
    pub(super) fn address(&self, named: &str) -> Result<String, Refusal> {
        let stored = View::durable(&self.index).get(&row(&rows::name(named)))?;
        let address = stored.as_ref().and_then(|it| it.get(size_of::<Stamp>()..));
        Ok(address.map_or(named.into(), String::from_utf8_lossy).into_owned())
    }

    /// Reads a row. May block on the disk.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<(Stamp, Bytes)>, Refusal> {
        let stored = self.index.get(&row(key)).map_err(|it| unreadable(&it))?;
        let Some(stored) = stored else { return Ok(None) };
        if let Some(recent) = self.recent.get(key).filter(|it| stored.value.starts_with(&it.0)) {
            return Ok(Some(recent));
        }
        let piece = self.journal.piece(stored.entry).map_err(|it| unreadable(&it))?;
        let pending = PendingChanges::of(&piece);
        let found = pending.as_ref().and_then(|it| it.get(key)).flatten();
        // A scan is likely to read the entry's other rows next.
        pending
            .iter()
            .for_each(|it| self.cache(it, |it| it == key || !self.recent.contains_key(it)));
        // [CON-14] An unreadable row MUST abort the call, and never counts as absent.
        found.map(Some).ok_or_else(|| Refusal::new(Status::ERASED, "a contract's row is lost"))
    }

    pub(super) fn first(
        &self,
        keys: &Range<Vec<u8>>,
        direction: Direction,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let (start, end) = (row(&keys.start), row(&keys.end));
        let found = match direction {
            Direction::Ascending => {
                self.index.range(&start..&end, 1).map(|mut it| it.pop().map(|(key, _)| key))
            }
            Direction::Descending => self.index.last(&start..&end),
        };
        Ok(found.map_err(|it| unreadable(&it))?.map(|mut key| key.split_off(1)))
    }

    /// Caches values that are likely to be read soon.
    pub(super) fn cache(&self, pending: &PendingChanges, is_wanted: impl Fn(&[u8]) -> bool) {
        for (key, value) in pending.written.iter().filter(|(key, _)| is_wanted(key)) {
            match value {
                Some(value) => self.recent.insert(key.clone(), (pending.stamp, value.clone())),
                None => drop(self.recent.remove(key)),
            }
        }
    }
}

impl PendingChanges {
    pub(super) fn new(seal: &Digest, changes: Changes) -> Self {
        Self { stamp: std::array::from_fn(|at| seal.0[at]), written: changes.written }
    }

    fn of(piece: &Record) -> Option<Self> {
        Some(Self::new(&piece.entry.seal, Changes::of(piece)?))
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.written.contains_key(key)
    }

    /// Returns the new value of a row, or `None` if the call did not write it.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<(Stamp, Bytes)>> {
        Some(self.written.get(key)?.clone().map(|value| (self.stamp, value)))
    }

    /// Returns the changes to the index. A name's row includes its address, so that a request can
    /// find its queue without reading the disk.
    pub(super) fn rows(&self) -> Vec<Row> {
        let rows = self.written.iter().map(|(key, value)| {
            let address = |value| if rows::of_name(key).is_some() { value } else { &[][..] };
            Row {
                key: row(key),
                value: value.as_deref().map(|it| [&self.stamp, address(it)].concat()),
            }
        });
        rows.collect()
    }
}

/// Returns the stamp of the last write to a row, from `pending` or else from `view`.
pub(super) fn stamp(
    pending: &[Arc<PendingChanges>],
    view: &View<'_>,
    key: &[u8],
) -> Result<Option<Stamp>, Refusal> {
    match pending.iter().rev().find_map(|it| it.get(key)) {
        Some(written) => Ok(written.map(|(stamp, _)| stamp)),
        None => Ok(view.get(&row(key))?.and_then(|it| it.first_chunk().copied())),
    }
}

/// Returns the index rows of an entry during journal replay.
pub fn replay(piece: &Record) -> Vec<Row> {
    PendingChanges::of(piece).map(|it| it.rows()).unwrap_or_default()
}

fn row(key: &[u8]) -> Vec<u8> {
    [&[CONTRACTS], key].concat()
}

/// Key prefix of the contract rows in the index.
const CONTRACTS: u8 = b'a';
/// Capacity of the cache in bytes.
const CACHE_BYTES: u64 = 32 << 20;
/// Estimated number of cached values.
const EXPECTED_VALUES: usize = 10_000;
/// Approximate overhead per cached value, in bytes.
const OVERHEAD: u64 = 120;

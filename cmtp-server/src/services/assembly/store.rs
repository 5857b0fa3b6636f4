//! The rows of contracts: entries `changes` have the values, and the index says which entry has which.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::Digest;
use cmtp_codec::journal::Record;
use cmtp_contract::{Changes, Direction, rows};
use cmtp_spec::Status;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::refusal::Refusal;
use crate::services::order::{View, unreadable};
use crate::storage::index::{Index, Row};
use crate::storage::journal::Follower;

/// What is durable.
pub(super) struct Store {
    index: Arc<Index>,
    journal: Follower,
    recent: Cache<Vec<u8>, (Stamp, Bytes), ByteWeighter>,
}

/// Says which call wrote a row, before that has an index: the beginning of F of its entry `changes`.
pub(super) type Stamp = [u8; 16];

/// What one call wrote.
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

    /// The address that a name stands for; anything else as it is.
    pub(super) fn address(&self, named: &str) -> Result<String, Refusal> {
        let stored = View::durable(&self.index).get(&row(&rows::name(named)))?;
        let address = stored.as_ref().and_then(|it| it.get(size_of::<Stamp>()..));
        Ok(address.map_or(named.into(), String::from_utf8_lossy).into_owned())
    }

    /// May wait for the disk.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<(Stamp, Bytes)>, Refusal> {
        let stored = self.index.get(&row(key)).map_err(|it| unreadable(&it))?;
        let Some(stored) = stored else { return Ok(None) };
        if let Some(recent) = self.recent.get(key).filter(|it| stored.value.starts_with(&it.0)) {
            return Ok(Some(recent));
        }
        let piece = self.journal.piece(stored.entry).map_err(|it| unreadable(&it))?;
        let pending = PendingChanges::of(&piece);
        let found = pending.as_ref().and_then(|it| it.get(key)).flatten();
        // Who scans asks for the others next.
        pending
            .iter()
            .for_each(|it| self.cache(it, |it| it == key || !self.recent.contains_key(it)));
        // [CON-14] A row that can't be read MUST end the call, and is never nothing.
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

    /// Keeps values that may be asked for soon.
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

    /// What it made of a row, where it wrote that.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<(Stamp, Bytes)>> {
        Some(self.written.get(key)?.clone().map(|value| (self.stamp, value)))
    }

    /// What it changes in the index. A name has its address there, by which a request finds its queue without the disk.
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

/// Which call wrote a row last: one of `pending`, or else as `view` has it.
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

/// What an entry makes of the index when the journal is opened.
pub(crate) fn replay(piece: &Record) -> Vec<Row> {
    PendingChanges::of(piece).map(|it| it.rows()).unwrap_or_default()
}

fn row(key: &[u8]) -> Vec<u8> {
    [&[CONTRACTS], key].concat()
}

/// First byte of the rows in the index.
const CONTRACTS: u8 = b'a';
/// Bytes of values that are kept in memory.
const CACHE_BYTES: u64 = 32 << 20;
/// Values that are expected there.
const EXPECTED_VALUES: usize = 10_000;
/// About what the table has beside key and value.
const OVERHEAD: u64 = 120;

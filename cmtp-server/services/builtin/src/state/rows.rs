//! Index layout of State: one row per version of a key, newest first.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use aws_lc_rs::hmac;
use cmtp_codec::journal::{Erasure, Expiry, Record};
use cmtp_codec::{Digest, Layer};
use cmtp_server_core::service::fields::number;
use cmtp_server_core::service::order::{View, prefix_end, unreadable};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::index::{Index, Row};
use cmtp_server_store::node_keys::{NodeKeys, keyed_hash};
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::setbacks::Setbacks;

use crate::floors::Floors;
use crate::state::version::{TTL, VersionInfo};
use crate::state::written::{Written, written};

/// The State rows of the index. Clones share the same index.
#[derive(Clone)]
pub struct Rows {
    index: Arc<Index>,
    /// Key for the hashes that identify erased writes.
    secret: Arc<hmac::Key>,
    setbacks: Arc<Setbacks>,
    floors: Arc<OnceLock<Floors>>,
}

/// The current state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// The key was never written.
    Absent,
    Value(Version),
    /// This version was a removal, or its value has expired.
    Removed(u64),
    /// The latest write, which created this version, was erased.
    Erased(u64),
}

/// A version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) version: u64,
    /// The journal entry that contains the value, or 0 until the write is durable.
    pub(crate) entry: u64,
    pub(crate) info: VersionInfo,
}

impl Rows {
    /// Wraps `index`. Erased writes are identified by hashes keyed with `secret`.
    pub fn new(index: Arc<Index>, secret: &[u8; 32]) -> Self {
        let secret = Arc::new(hmac::Key::new(hmac::HMAC_SHA256, secret));
        Self { index, secret, setbacks: Arc::default(), floors: Arc::default() }
    }

    /// Wraps `index`, with a secret derived from the node's keys.
    pub fn of_node(index: &Arc<Index>, keys: &NodeKeys) -> Self {
        Self::new(Arc::clone(index), &keys.derived("erased State"))
    }

    pub const fn index(&self) -> &Arc<Index> {
        &self.index
    }

    pub const fn setbacks(&self) -> &Arc<Setbacks> {
        &self.setbacks
    }

    /// [LOG-33] Returns the floors of restores, which are read once. A restore adds its floor before the node
    /// serves, so do not call this during a replay.
    pub(crate) fn floors(&self) -> Result<&Floors, Refusal> {
        if let Some(floors) = self.floors.get() {
            return Ok(floors);
        }
        let floors = Floors::read(&self.index)?;
        Ok(self.floors.get_or_init(|| floors))
    }

    /// [STT-4] Whether a version is a value whose `ttl` has not run out. Both reads and writes use
    /// this check.
    pub(super) fn is_live(&self, view: &View<'_>, version: &Version, now: u64) -> bool {
        let VersionInfo { size, time, expires } = version.info;
        let Some(expires) = expires else { return size.is_some() };
        if size.is_none() || now >= expires {
            return false;
        }
        let ttl = Micros(expires).since(time);
        // A write that is not durable yet has no entry, and is new.
        let has_run_out = version.entry != 0 && self.setbacks.has_outlived(version.entry, ttl);
        if has_run_out {
            view.note_setback();
        }
        !has_run_out
    }

    /// Returns the state of `key` at `now`.
    pub(crate) fn key_state(
        &self,
        view: &View<'_>,
        key: &str,
        now: u64,
    ) -> Result<KeyState, Refusal> {
        let newest = view.first_with_prefix(&key_prefix(key))?;
        let newest = newest.and_then(|(row, entry, value)| Version::read(&row, entry, &value));
        Ok(self.state_of(view, newest, self.tombstone(view, key)?, now))
    }

    /// Returns the keys of the first `max` durable version rows in `range`, with their states at `now`.
    pub(super) fn key_states(
        &self,
        range: Range<&[u8]>,
        max: usize,
        now: u64,
    ) -> Result<Vec<(String, KeyState)>, Refusal> {
        let view = View::durable(&self.index);
        let found = self.index.range(range, max).map_err(|error| unreadable(&error))?;
        let has_tombstones = view.first_with_prefix(&[ERASED])?.is_some();
        let mut states: Vec<(String, KeyState)> = Vec::new();
        for (row, stored) in found {
            let Some(key) = key_of(&row) else { break };
            if states.last().is_some_and(|(previous, _)| *previous == key) {
                continue;
            }
            let newest = Version::read(&row, Some(stored.entry), &stored.value);
            let tombstone = if has_tombstones { self.tombstone(&view, &key)? } else { None };
            states.push((key, self.state_of(&view, newest, tombstone, now)));
        }
        Ok(states)
    }

    fn state_of(
        &self,
        view: &View<'_>,
        newest: Option<Version>,
        tombstone: Option<(u64, KeyState)>,
        now: u64,
    ) -> KeyState {
        match (tombstone, newest) {
            (Some((version, state)), newest) if newest.is_none_or(|it| it.version <= version) => {
                state
            }
            (_, Some(version)) if self.is_live(view, &version, now) => KeyState::Value(version),
            (_, Some(Version { version, .. })) => KeyState::Removed(version),
            (_, None) => KeyState::Absent,
        }
    }

    /// [STT-4] [ERA-6] Returns a durable version of `key`, unless it is a removal, has expired or was erased.
    pub(super) fn live_version(
        &self,
        key: &str,
        version: u64,
        now: u64,
    ) -> Result<Option<Version>, Refusal> {
        let row = with_version(key_prefix(key), version);
        let stored = self.index.get(&row).map_err(|error| unreadable(&error))?;
        let found = stored.and_then(|it| Version::read(&row, Some(it.entry), &it.value));
        Ok(found.filter(|it| self.is_live(&View::durable(&self.index), it, now)))
    }

    /// Returns up to `max` stored versions of `key` that are older than `before`, newest first.
    pub(crate) fn versions(
        &self,
        view: &View<'_>,
        key: &str,
        before: Option<u64>,
        max: usize,
    ) -> Result<Vec<Version>, Refusal> {
        let (all, mut found) = (key_prefix(key), Vec::new());
        let end = prefix_end(all.clone());
        let mut from =
            before.map_or_else(|| all.clone(), |it| prefix_end(with_version(all.clone(), it)));
        while found.len() < max
            && let Some((row, entry, value)) = view.first(&from..&end)?
        {
            found.extend(Version::read(&row, entry, &value));
            from = prefix_end(row);
        }
        Ok(found)
    }

    /// Returns whether `key` has `count` stored versions that are newer than `version`.
    pub(crate) fn has_newer(&self, key: &str, version: u64, count: u64) -> Result<bool, Refusal> {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let end = with_version(key_prefix(key), version);
        let newer = self.index.range(&key_prefix(key)..&end, count);
        Ok(newer.map_err(|error| unreadable(&error))?.len() == count)
    }

    /// Returns the newest version of `key` whose write was erased, or expired as the last write.
    pub(crate) fn erased(&self, view: &View<'_>, key: &str) -> Result<Option<u64>, Refusal> {
        Ok(self.tombstone(view, key)?.map(|(version, _)| version))
    }

    /// Like [`Self::erased`], among the versions up to `max`. Returns 0 if there is none.
    pub(crate) fn erased_up_to(&self, key: &str, max: u64) -> Result<u64, Refusal> {
        let all = erased(&self.hash(key));
        let from = with_version(all.clone(), max);
        let found = View::durable(&self.index).first(&from..&prefix_end(all))?;
        Ok(found.and_then(|(row, ..)| version_of(&row)).unwrap_or_default())
    }

    /// Like [`Self::erased`], but also returns the resulting state of the key.
    fn tombstone(&self, view: &View<'_>, key: &str) -> Result<Option<(u64, KeyState)>, Refusal> {
        // Most nodes never erase anything, so avoid computing the hash.
        if view.first_with_prefix(&[ERASED])?.is_none() {
            return Ok(None);
        }
        let newest = view.first_with_prefix(&erased(&self.hash(key)))?;
        Ok(newest.and_then(|(row, _, value)| {
            let version = version_of(&row)?;
            Some((
                version,
                if value == EXPIRED {
                    KeyState::Removed(version)
                } else {
                    KeyState::Erased(version)
                },
            ))
        }))
    }

    /// Returns the entry of the erasure note for this version of `key`, if it was erased.
    pub(crate) fn erasure(
        &self,
        view: &View<'_>,
        key: &str,
        version: u64,
    ) -> Result<Option<u64>, Refusal> {
        let row = view.first_with_prefix(&with_version(erased(&self.hash(key)), version))?;
        Ok(row.and_then(|(_, entry, _)| entry))
    }

    /// Returns the keyed hash that identifies erased writes to `key`.
    pub(crate) fn hash(&self, key: &str) -> Digest {
        keyed_hash(&self.secret, key.as_bytes())
    }

    /// Returns the index row for a write.
    pub(crate) fn written(Written { key, version, info, .. }: &Written) -> Row {
        let VersionInfo { size, time, expires } = info;
        let numbers = [*time, size.unwrap_or(REMOVED), expires.unwrap_or(NEVER)];
        let value = numbers.map(u64::to_be_bytes).concat();
        Row { key: with_version(key_prefix(key), *version), value: Some(value) }
    }

    /// Returns the index rows of an entry during journal replay.
    pub fn replay(piece: &Record) -> Vec<Row> {
        written(piece).iter().map(Self::written).collect()
    }

    /// Returns the tombstone rows of an erasure note.
    pub fn replay_erasure(erasure: &Erasure) -> impl Iterator<Item = Row> {
        let note = |(hash, version): &(Digest, u64)| with_version(erased(hash), *version);
        erasure.state.iter().map(move |it| Row { key: note(it), value: Some(Vec::new()) })
    }

    /// [RET-4] Returns the tombstone rows of an expiry note, from which versions and sequence
    /// numbers continue.
    pub fn replay_expiry(expiry: &Expiry) -> impl Iterator<Item = Row> {
        let note = |(hash, version): &(Digest, u64)| with_version(erased(hash), *version);
        expiry.last.iter().map(move |it| Row { key: note(it), value: Some(EXPIRED.to_vec()) })
    }

    /// Returns the change that removes an erased write, and with it the key name, from the index.
    pub fn erase(Written { key, version, .. }: &Written) -> Row {
        Row { key: with_version(key_prefix(key), *version), value: None }
    }
}

impl Version {
    fn read(row: &[u8], entry: Option<u64>, value: &[u8]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_be_bytes(*value.get(8 * at..)?.first_chunk()?));
        let info = VersionInfo {
            time: number(0)?,
            size: number(1).filter(|size| *size != REMOVED),
            expires: number(2).filter(|expires| *expires != NEVER),
        };
        Some(Self { version: version_of(row)?, entry: entry.unwrap_or_default(), info })
    }
}

/// Returns the row prefix of all versions of `key`. Keys contain no zero byte, so no prefix matches
/// the rows of another key.
pub(crate) fn key_prefix(key: &str) -> Vec<u8> {
    let mut row = Vec::with_capacity(key.len() + 10);
    row.push(VERSIONS);
    row.extend(key.as_bytes());
    row.push(0);
    row
}

/// Extracts the State key from the key of a version row.
fn key_of(row: &[u8]) -> Option<String> {
    let (_, row) = row.split_first()?;
    let key = row.get(..row.len().checked_sub(9)?)?;
    String::from_utf8(key.to_vec()).ok()
}

/// Returns the row prefix of all tombstones of a key.
fn erased(hash: &Digest) -> Vec<u8> {
    [&[ERASED], &hash.0[..]].concat()
}

/// Appends the inverted version, so that newer versions sort first.
fn with_version(mut row: Vec<u8>, version: u64) -> Vec<u8> {
    row.extend((!version).to_be_bytes());
    row
}

fn version_of(row: &[u8]) -> Option<u64> {
    row.last_chunk().map(|version| !u64::from_be_bytes(*version))
}

/// Parses the `ttl` field of an origin, in seconds.
pub(crate) fn ttl(origin: &Layer) -> Result<Option<u64>, Refusal> {
    match number(origin, TTL) {
        Ok(seconds) if seconds != Some(0) => Ok(seconds),
        _ => Err(Refusal::bad_request("ttl must be a number of seconds, at least 1")),
    }
}

/// Key prefixes of the State rows in the index.
const VERSIONS: u8 = b's';
const ERASED: u8 = b'e';
/// Value of the tombstone row of an expired version.
const EXPIRED: &[u8] = &[1];
/// Stored as the size of a removal.
const REMOVED: u64 = u64::MAX;
/// Stored as the expiry time of a value without a `ttl`.
const NEVER: u64 = u64::MAX;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::state::version::Value;

    #[test]
    fn one_read_gives_the_states_of_many_keys() {
        let rows = Rows::new(Arc::default(), &[7; 32]);
        let put = |key: &str, version, has_value: bool, ttl| {
            let value = has_value.then(|| Value { data: Bytes::new(), content_type: None });
            (1, Rows::written(&Written::new(key.to_owned(), version, value, ttl, 0)))
        };
        let erasure = Row { key: with_version(erased(&rows.hash("d")), 2), value: Some(vec![]) };
        let versions = [put("a", 1, true, None), put("a", 2, true, None), put("b", 1, true, None)];
        let gone = [put("b", 2, false, None), put("c", 1, true, Some(1)), put("d", 1, true, None)];
        rows.index.merge(versions.into_iter().chain(gone).chain([(2, erasure)]), 3);
        let now = 2_000_000;
        let state = |key| rows.key_state(&View::durable(&rows.index), key, now).unwrap();
        let expected = ["a", "b", "c", "d"].map(|key| (key.to_owned(), state(key)));
        assert_eq!(expected[3].1, KeyState::Erased(2));
        let read = |max| rows.key_states(&[VERSIONS][..]..&[VERSIONS + 1][..], max, now).unwrap();
        assert_eq!(read(6), expected);
        assert_eq!(read(3), expected[..2]);
    }
}

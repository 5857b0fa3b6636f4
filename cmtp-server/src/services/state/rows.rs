//! How State stands in the index: a row for each version of a key, the newest first.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use cmtp_codec::journal::{Erasure, Expiry, Record};
use cmtp_codec::{Digest, Layer};
use cmtp_spec::Status;

use crate::node_keys::{NodeKeys, keyed_hash};
use crate::refusal::Refusal;
use crate::services::fields::number;
use crate::services::order::{Setbacks, View, behind};
use crate::services::state::written::{Written, written};
use crate::storage::index::{Index, Row};

/// The rows of all keys. Clones are of the same.
#[derive(Clone)]
pub(crate) struct Rows {
    index: Arc<Index>,
    /// Makes the hashes by which erased writes are known.
    secret: Arc<hmac::Key>,
    setbacks: Arc<Setbacks>,
}

/// What a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Held {
    /// Nothing was ever written.
    Nothing,
    Value(Version),
    /// It was removed, or its time is over; the version of that.
    Removed(u64),
    /// What was written last was erased; its version.
    Erased(u64),
}

/// A version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) version: u64,
    /// The entry whose message has the value; 0 until that is durable.
    pub(crate) entry: u64,
    pub(crate) made: Made,
}

/// What a write made of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Made {
    /// Bytes of the value; `None` where it was removed.
    pub(crate) size: Option<u64>,
    /// Microseconds since 1970.
    pub(crate) time: u64,
    /// When the value goes by itself, microseconds since 1970.
    pub(crate) expires: Option<u64>,
}

impl Rows {
    /// Erased writes are known by hashes under `secret`.
    pub(crate) fn new(index: Arc<Index>, secret: &[u8; 32]) -> Self {
        let secret = Arc::new(hmac::Key::new(hmac::HMAC_SHA256, secret));
        Self { index, secret, setbacks: Arc::default() }
    }

    /// Those of the node that has these keys.
    pub(crate) fn of_node(index: &Arc<Index>, keys: &NodeKeys) -> Self {
        Self::new(Arc::clone(index), &keys.derived("erased State"))
    }

    pub(crate) const fn index(&self) -> &Arc<Index> {
        &self.index
    }

    pub(crate) const fn setbacks(&self) -> &Arc<Setbacks> {
        &self.setbacks
    }

    /// [STT-4] Whether a version is a value whose `ttl` has not run out. Reads and writes both decide by this.
    pub(super) fn is_live(&self, view: &View<'_>, version: &Version, now: u64) -> bool {
        let Made { size, time, expires } = version.made;
        let Some(expires) = expires else { return size.is_some() };
        if size.is_none() || now >= expires {
            return false;
        }
        let ttl = Duration::from_micros(expires.saturating_sub(time));
        // A write that is not durable yet has no entry, and is new.
        let has_run_out = version.entry != 0 && self.setbacks.age(version.entry) >= ttl;
        if has_run_out {
            view.note_setback();
        }
        !has_run_out
    }

    /// What `key` holds.
    pub(crate) fn held(&self, view: &View<'_>, key: &str, now: u64) -> Result<Held, Refusal> {
        let newest = view.first_of(&rows_of(key))?;
        let newest = newest.and_then(|(row, entry, value)| Version::read(&row, entry, &value));
        Ok(match (self.gone(view, key)?, newest) {
            (Some((version, held)), newest) if newest.is_none_or(|it| it.version <= version) => {
                held
            }
            (_, Some(version)) if self.is_live(view, &version, now) => Held::Value(version),
            (_, Some(Version { version, .. })) => Held::Removed(version),
            (_, None) => Held::Nothing,
        })
    }

    /// The versions of `key` that are kept, the newest first, `max` at most: those before the version `before`.
    pub(crate) fn versions(
        &self,
        view: &View<'_>,
        key: &str,
        before: Option<u64>,
        max: usize,
    ) -> Result<Vec<Version>, Refusal> {
        let (all, mut found) = (rows_of(key), Vec::new());
        let end = behind(all.clone());
        let mut from =
            before.map_or_else(|| all.clone(), |it| behind(with_version(all.clone(), it)));
        while found.len() < max
            && let Some((row, entry, value)) = view.first(&from..&end)?
        {
            found.extend(Version::read(&row, entry, &value));
            from = behind(row);
        }
        Ok(found)
    }

    /// The newest version of `key` whose write was erased, or was the last and expired.
    pub(crate) fn erased(&self, view: &View<'_>, key: &str) -> Result<Option<u64>, Refusal> {
        Ok(self.gone(view, key)?.map(|(version, _)| version))
    }

    /// The same, with what the key holds by it.
    fn gone(&self, view: &View<'_>, key: &str) -> Result<Option<(u64, Held)>, Refusal> {
        // Most nodes erase nothing: then no hash is made.
        if view.first_of(&[ERASED])?.is_none() {
            return Ok(None);
        }
        let newest = view.first_of(&erased(&self.hash(key)))?;
        Ok(newest.and_then(|(row, _, value)| {
            let version = version_of(&row)?;
            Some((
                version,
                if value == EXPIRED { Held::Removed(version) } else { Held::Erased(version) },
            ))
        }))
    }

    /// The entry that says that the write of this version of `key` was erased, if it was.
    pub(crate) fn erasure(
        &self,
        view: &View<'_>,
        key: &str,
        version: u64,
    ) -> Result<Option<u64>, Refusal> {
        let row = view.first_of(&with_version(erased(&self.hash(key)), version))?;
        Ok(row.and_then(|(_, entry, _)| entry))
    }

    /// By what an erased write to `key` is known.
    pub(crate) fn hash(&self, key: &str) -> Digest {
        keyed_hash(&self.secret, key.as_bytes())
    }

    /// The row of what was written.
    pub(crate) fn written(Written { key, version, made, .. }: &Written) -> Row {
        let Made { size, time, expires } = made;
        let numbers = [*time, size.unwrap_or(REMOVED), expires.unwrap_or(NEVER)];
        let value = numbers.map(u64::to_be_bytes).concat();
        Row { key: with_version(rows_of(key), *version), value: Some(value) }
    }

    /// What an entry makes of the index, when the journal is opened.
    pub(crate) fn replay(piece: &Record) -> Vec<Row> {
        written(piece).iter().map(Self::written).collect()
    }

    /// The note that a write was erased, when the journal is opened.
    pub(crate) fn replay_erasure(erasure: &Erasure) -> impl Iterator<Item = Row> {
        let note = |(hash, version): &(Digest, u64)| with_version(erased(hash), *version);
        erasure.state.iter().map(move |it| Row { key: note(it), value: Some(Vec::new()) })
    }

    /// [RET-4] What the note of an expiry says of where versions and numbers go on.
    pub(crate) fn replay_expiry(expiry: &Expiry) -> impl Iterator<Item = Row> {
        let note = |(hash, version): &(Digest, u64)| with_version(erased(hash), *version);
        expiry.last.iter().map(move |it| Row { key: note(it), value: Some(EXPIRED.to_vec()) })
    }

    /// What is left in the index of a write that is erased: not its name.
    pub(crate) fn erase(Written { key, version, .. }: &Written) -> Row {
        Row { key: with_version(rows_of(key), *version), value: None }
    }
}

impl Made {
    /// What a write of `size` bytes makes at `time`, to be kept for `ttl` seconds; without a size it removes.
    pub(crate) fn new(size: Option<u64>, ttl: Option<u64>, time: u64) -> Self {
        let expires = ttl.map(|seconds| time.saturating_add(seconds.saturating_mul(SECOND)));
        Self { size, time, expires }
    }
}

impl Version {
    fn read(row: &[u8], entry: Option<u64>, value: &[u8]) -> Option<Self> {
        let number = |at: usize| Some(u64::from_be_bytes(*value.get(8 * at..)?.first_chunk()?));
        let made = Made {
            time: number(0)?,
            size: number(1).filter(|size| *size != REMOVED),
            expires: number(2).filter(|expires| *expires != NEVER),
        };
        Some(Self { version: version_of(row)?, entry: entry.unwrap_or_default(), made })
    }
}

/// What the rows of all versions of `key` begin with. No name has the byte 0, so that no key is the beginning of another.
pub(crate) fn rows_of(key: &str) -> Vec<u8> {
    let mut row = Vec::with_capacity(key.len() + 10);
    row.push(VERSIONS);
    row.extend(key.as_bytes());
    row.push(0);
    row
}

/// The key of which a row is a version.
pub(crate) fn key_of(row: &[u8]) -> Option<String> {
    let (_, row) = row.split_first()?;
    let key = row.get(..row.len().checked_sub(9)?)?;
    String::from_utf8(key.to_vec()).ok()
}

/// What the rows of all erased versions of a key begin with.
fn erased(hash: &Digest) -> Vec<u8> {
    [&[ERASED], &hash.0[..]].concat()
}

/// Newer versions stand before older ones.
fn with_version(mut row: Vec<u8>, version: u64) -> Vec<u8> {
    row.extend((!version).to_be_bytes());
    row
}

fn version_of(row: &[u8]) -> Option<u64> {
    row.last_chunk().map(|version| !u64::from_be_bytes(*version))
}

/// After how many seconds what an origin writes goes by itself.
pub(crate) fn ttl(origin: &Layer) -> Result<Option<u64>, Refusal> {
    match number(origin, TTL) {
        Ok(seconds) if seconds != Some(0) => Ok(seconds),
        _ => Err(Refusal::new(Status::BAD_REQUEST, "ttl is a number of seconds, at least 1")),
    }
}

/// First bytes of State's rows in the index.
const VERSIONS: u8 = b's';
const ERASED: u8 = b'e';
/// What such a row says of a version that expired.
const EXPIRED: &[u8] = &[1];
/// In place of the size of a value.
const REMOVED: u64 = u64::MAX;
/// In place of the time when a value goes.
const NEVER: u64 = u64::MAX;
/// The field of an origin that says how many seconds a value is to be kept.
pub(crate) const TTL: &str = "ttl";
const SECOND: u64 = 1_000_000;

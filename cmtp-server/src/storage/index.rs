//! The index: small rows in the order of their keys, each made by an entry of the journal, from which all of them can be made anew.
//!
//! What came last is in memory, the rest in one file, which is written in large sorted parts by a thread of its own. The file says
//! up to which entry it holds the journal, so that a start reads what came behind it and no more.

mod check;
mod checksums;
mod file;
mod flush;
mod layered;
mod scrub;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use cmtp_codec::Digest;

pub use crate::storage::index::check::{IndexCheck, check_index};
pub(crate) use crate::storage::index::checksums::Damage;
use crate::storage::index::file::{RowsFile, Snapshot};
use crate::storage::index::flush::{Flusher, Pace};
use crate::storage::index::layered::layered;

/// Rows of what is durable. Their keys begin with a byte for whoever keeps them.
///
/// By default they are in memory only. Dropping it writes what the file lacks.
#[derive(Debug, Default)]
pub(crate) struct Index {
    view: Arc<RwLock<View>>,
    flusher: Option<Flusher>,
    /// Of the file.
    path: Option<PathBuf>,
    damage: Damage,
}

/// What an entry changes in the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    pub(crate) key: Vec<u8>,
    /// `None` removes the row.
    pub(crate) value: Option<Vec<u8>>,
}

impl Row {
    /// An estimate of the bytes that the row adds to the file, whose pages may be half empty.
    pub(crate) fn size(&self) -> usize {
        self.value.as_ref().map_or(0, |value| 2 * (self.key.len() + value.len() + ROW_OVERHEAD))
    }
}

/// What stands under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kept {
    /// The entry that made the row.
    pub(crate) entry: u64,
    pub(crate) value: Vec<u8>,
}

/// Says F of an entry of the journal, once that is durable; `None` where there is no such entry.
pub(crate) type Seals = dyn Fn(u64) -> io::Result<Option<Digest>> + Send;

/// Rows that were changed; `None` where one was removed.
type Changes = BTreeMap<Vec<u8>, Option<Kept>>;

/// All that a reader sees, the newest first: exchanged as a whole, so that no row is missing while it moves on.
#[derive(Debug, Default)]
struct View {
    fresh: Changes,
    /// The number of entries up to the last whose changes are in `fresh`.
    next: u64,
    /// What is being written to the file.
    frozen: Arc<Changes>,
    file: Option<Arc<Snapshot>>,
    /// Whether rows may be missing. If so, no rewrite of the file may survive a restart.
    is_distrusted: bool,
}

impl Index {
    /// Opens the file at `path`; one that is damaged, or does not belong to the journal with these seals, is made anew.
    ///
    /// # Errors
    /// What the system says.
    pub(crate) fn open(path: &Path, seals: Box<Seals>) -> io::Result<Self> {
        Self::with_pace(path, seals, Pace::default())
    }

    fn with_pace(path: &Path, seals: Box<Seals>, pace: Pace) -> io::Result<Self> {
        let (file, next) = RowsFile::open(path, &seals)?;
        let snapshot = Some(Arc::new(file.snapshot()?));
        let view = View { next, file: snapshot, ..View::default() };
        let view = Arc::new(RwLock::new(view));
        let damage = file.damage.clone();
        let flusher = Flusher::start(Arc::clone(&view), file, seals, pace);
        Ok(Self { view, flusher: Some(flusher), path: Some(path.to_owned()), damage })
    }

    /// Reports damage to the file since it was opened. From then on every read fails.
    pub(crate) const fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Has the next start make the index anew: it can't be read, and so may miss what an entry changed.
    pub(crate) fn distrust(&self, error: &io::Error) {
        let Some(path) = &self.path else { return };
        write(&self.view).is_distrusted = true;
        // Who has it open goes on with it.
        if fs::remove_file(path).is_ok() {
            let path = path.display();
            tracing::error!(%error, %path, "the index can't be read, and is removed: the next start makes it anew");
        }
    }

    /// The number of entries whose changes it has: a start goes on from there.
    pub(crate) fn next(&self) -> u64 {
        read(&self.view).next
    }

    /// What stands under `key`.
    pub(crate) fn get(&self, key: &[u8]) -> io::Result<Option<Kept>> {
        self.damage.check()?;
        let (frozen, file) = {
            let view = read(&self.view);
            if let Some(change) = view.fresh.get(key) {
                return Ok(change.clone());
            }
            (Arc::clone(&view.frozen), view.file.clone())
        };
        match (frozen.get(key), file) {
            (Some(change), _) => Ok(change.clone()),
            (None, Some(file)) => file.get(key),
            (None, None) => Ok(None),
        }
    }

    /// Rows whose keys are in `keys`, ascending, `max` at most.
    pub(crate) fn range(&self, keys: Range<&[u8]>, max: usize) -> io::Result<Vec<(Vec<u8>, Kept)>> {
        self.damage.check()?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (fresh, frozen, file) = {
            let view = read(&self.view);
            // Behind so many that are there, no other is among the first.
            let mut left = max;
            let fresh = changes(&view.fresh, &keys).take_while(|(_, kept)| {
                let is_wanted = left > 0;
                left -= usize::from(is_wanted && kept.is_some());
                is_wanted
            });
            (fresh.collect::<Vec<_>>(), Arc::clone(&view.frozen), view.file.clone())
        };
        let file = file.as_ref().map(|file| file.range(&keys)).transpose()?;
        let rows = layered(changes(&frozen, &keys), file.into_iter().flatten());
        let rows = layered(fresh.into_iter(), rows);
        let there = rows.filter_map(|row| match row {
            Ok((key, kept)) => Some(Ok((key, kept?))),
            Err(error) => Some(Err(error)),
        });
        there.take(max).collect()
    }

    /// The greatest of `keys` that has a row, or had one a moment ago: a removal counts until the file has it.
    pub(crate) fn last(&self, keys: Range<&[u8]>) -> io::Result<Option<Vec<u8>>> {
        self.damage.check()?;
        if keys.is_empty() {
            return Ok(None);
        }
        let last = |all: &Changes| changes(all, &keys).next_back().map(|(key, _)| key);
        let (recent, file) = {
            let view = read(&self.view);
            (last(&view.fresh).max(last(&view.frozen)), view.file.clone())
        };
        Ok(recent.max(file.map(|file| file.last(&keys)).transpose()?.flatten()))
    }

    /// All rows whose keys begin with `kind`, ascending, a page at a time.
    pub(crate) fn all(&self, kind: u8) -> impl Iterator<Item = io::Result<(Vec<u8>, Kept)>> + '_ {
        let mut from = Some(vec![kind]);
        let pages = std::iter::from_fn(move || {
            let page = self.range(from.as_deref()?..&[kind + 1], PAGE);
            // The next page begins behind the last key; a short one was the last.
            let last = page.as_ref().ok().filter(|page| page.len() == PAGE);
            from = last.and_then(|page| page.last()).map(|(key, _)| [&key[..], &[0]].concat());
            Some(page)
        });
        pages.flat_map(|page| match page {
            Ok(rows) => rows.into_iter().map(Ok).collect::<Vec<_>>(),
            Err(error) => vec![Err(error)],
        })
    }

    /// Takes what entries change, all of it at once; `next` is the number of entries up to the last of them.
    ///
    /// Waits for the file where it is a whole part behind.
    pub(crate) fn merge(&self, rows: impl IntoIterator<Item = (u64, Row)>, next: u64) {
        self.take(rows, Some(next));
    }

    /// Changes rows by what no entry says, such as that the time of some is over. It is done again where a crash comes before it is
    /// written.
    pub(crate) fn change(&self, rows: impl IntoIterator<Item = Row>) {
        self.take(rows.into_iter().map(|row| (0, row)), None);
    }

    /// So many entries are still to come at a start. Says whether that is many: then the file is written in larger parts.
    pub(crate) fn lacks(&self, entries: u64) -> bool {
        if let Some(flusher) = &self.flusher {
            flusher.in_bulk(entries > MANY);
        }
        entries > MANY
    }

    /// Makes the removal of rows durable, and schedules a rewrite of the file so that its free pages lose them too.
    ///
    /// If the file cannot be written, it is unlinked. The node keeps using it, and the rewrite puts a new file in its place.
    ///
    /// # Errors
    /// If the file can be neither written nor unlinked: removed rows would come back after a crash.
    pub(crate) fn purge(&self) -> io::Result<()> {
        let Some(flusher) = &self.flusher else { return Ok(()) };
        self.change([Row { key: scrub::WANTED.to_vec(), value: Some(Vec::new()) }]);
        flusher.keep_or_unlink()
    }

    /// Durably removes the index file at `path`, if there is one.
    pub(crate) fn remove(path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => file::sync_folder(path),
        }
    }

    /// Waits until the file has all that was merged or changed before. On a disk that is full that comes later.
    pub(crate) fn keep(&self) {
        if let Some(flusher) = &self.flusher {
            flusher.keep();
        }
    }

    fn take(&self, rows: impl IntoIterator<Item = (u64, Row)>, next: Option<u64>) {
        let waiting = {
            let mut view = write(&self.view);
            for (entry, Row { key, value }) in rows {
                match value {
                    // Nothing is below that the removal has to hide.
                    None if self.flusher.is_none() => view.fresh.remove(&key),
                    value => view.fresh.insert(key, value.map(|value| Kept { entry, value })),
                };
            }
            view.next = next.unwrap_or(view.next);
            view.fresh.len()
        };
        if let Some(flusher) = &self.flusher {
            flusher.merged(waiting);
        }
    }
}

/// Changes of rows whose keys are in `keys`, ascending.
fn changes<'a>(
    changes: &'a Changes,
    keys: &Range<&[u8]>,
) -> impl DoubleEndedIterator<Item = (Vec<u8>, Option<Kept>)> + use<'a> {
    let keys = (Bound::Included(keys.start), Bound::Excluded(keys.end));
    let changes = changes.range::<[u8], _>(keys);
    changes.map(|(key, kept)| (key.clone(), kept.clone()))
}

fn read(view: &RwLock<View>) -> RwLockReadGuard<'_, View> {
    view.read().unwrap_or_else(PoisonError::into_inner)
}

fn write(view: &RwLock<View>) -> RwLockWriteGuard<'_, View> {
    view.write().unwrap_or_else(PoisonError::into_inner)
}

/// Bytes of a row's entry number and offsets.
const ROW_OVERHEAD: usize = 16;
/// Rows that are read at a time.
const PAGE: usize = 1 << 12;
/// More entries than a start after a crash has to read.
const MANY: u64 = 50_000;

//! The index: an ordered key-value table of small rows. Journal entries produce the rows, so the
//! index can always be rebuilt from the journal.
//!
//! Recent changes are in memory. A background thread writes them to a single file in large sorted
//! batches. The file records how many journal entries it covers, so startup replays only the later
//! ones.

mod backlog;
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
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use cmtp_base::files::sync_parent;
use cmtp_codec::Digest;
use parking_lot::RwLock;

pub use crate::index::check::{IndexCheck, check_index};
pub(crate) use crate::index::checksums::Damage;
use crate::index::file::{RowsFile, Snapshot};
use crate::index::flush::{FlushThresholds, Flusher};
use crate::index::layered::layered;

/// Rows derived from durable entries. The first byte of a key identifies the component that owns
/// the row.
///
/// The default index is in memory only. Dropping an index writes its pending changes to the file.
#[derive(Debug, Default)]
pub struct Index {
    view: Arc<RwLock<IndexView>>,
    flusher: Option<Flusher>,
    /// Path of the file, if any.
    path: Option<PathBuf>,
    damage: Damage,
}

/// A change to one row of the index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub key: Vec<u8>,
    /// `None` removes the row.
    pub value: Option<Vec<u8>>,
}

impl Row {
    /// An estimate of the bytes that the row adds to the file, whose pages may be half empty.
    pub fn size(&self) -> usize {
        self.value.as_ref().map_or(0, |value| 2 * (self.key.len() + value.len() + ROW_OVERHEAD))
    }
}

/// The value stored under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRow {
    /// Index of the entry that wrote the row.
    pub entry: u64,
    pub value: Vec<u8>,
}

/// Returns the seal hash F of a journal entry once the entry is durable, or `None` if it does not
/// exist.
pub(crate) type Seals = dyn Fn(u64) -> io::Result<Option<Digest>> + Send;

/// Changed rows. `None` marks a removal.
type Changes = BTreeMap<Vec<u8>, Option<StoredRow>>;

/// The layers that a reader sees, newest first. They are swapped under one lock, so a row is never
/// missing while it moves between layers.
#[derive(Clone, Debug, Default)]
struct IndexView {
    fresh: Changes,
    /// The number of entries covered, including those whose changes are in `fresh`.
    next: u64,
    /// The changes that are being written to the file.
    frozen: Arc<Changes>,
    file: Option<Arc<Snapshot>>,
}

impl Index {
    /// Opens the file at `path`. Replaces it with an empty one if it is damaged or does not match
    /// the journal's seals.
    ///
    /// # Errors
    /// If the file cannot be opened or created.
    pub fn open(path: &Path, seals: Box<Seals>) -> io::Result<Self> {
        Self::with_thresholds(path, seals, FlushThresholds::default())
    }

    fn with_thresholds(
        path: &Path,
        seals: Box<Seals>,
        thresholds: FlushThresholds,
    ) -> io::Result<Self> {
        let (file, next) = RowsFile::open(path, &seals)?;
        let snapshot = Some(Arc::new(file.snapshot()?));
        let view = IndexView { next, file: snapshot, ..IndexView::default() };
        let view = Arc::new(RwLock::new(view));
        let damage = file.damage.clone();
        let flusher = Flusher::start(Arc::clone(&view), file, seals, thresholds);
        Ok(Self { view, flusher: Some(flusher), path: Some(path.to_owned()), damage })
    }

    /// Creates an index in memory, in place of the file at `path` that cannot be opened.
    pub fn in_place_of(path: PathBuf) -> Self {
        scrub::Scrub::remove_leftover(&path);
        Self { path: Some(path), ..Self::default() }
    }

    /// Returns a copy in memory that later changes do not affect. It shares the file's pages.
    pub fn snapshot(&self) -> Self {
        let view = Arc::new(RwLock::new(self.view.read().clone()));
        Self { view, flusher: None, path: None, damage: self.damage.clone() }
    }

    /// Removes all rows, so that the index covers no entry. Until the journal has been replayed, the
    /// file is not consistent after a crash.
    pub fn clear(&self) -> io::Result<()> {
        for kind in 0..u8::MAX {
            for row in self.all(kind) {
                self.change([Row { key: row?.0, value: None }]);
            }
        }
        self.merge([], 0);
        Ok(())
    }

    /// Reports damage to the file since it was opened. From then on every read fails.
    pub(crate) const fn damage(&self) -> &Damage {
        &self.damage
    }

    /// Fails all further reads, and makes the next start rebuild the index. Call it after a read error,
    /// because an entry's changes may have been missed.
    pub fn distrust(&self, error: &io::Error) {
        let Some(path) = &self.path else { return };
        self.damage.report(format!(
            "its index could not be read ({error}); check the disk, then start the node again to rebuild the index"
        ));
        // Open handles keep working after the file is removed.
        if fs::remove_file(path).is_ok() {
            let path = path.display();
            tracing::error!(%error, %path, "cannot read the index; removed it, and the next start will rebuild it");
        }
    }

    /// Returns the number of entries that the index covers. Replay at startup resumes there.
    pub fn next(&self) -> u64 {
        self.view.read().next
    }

    /// Returns the value stored under `key`.
    pub fn get(&self, key: &[u8]) -> io::Result<Option<StoredRow>> {
        self.damage.check()?;
        let (frozen, file) = {
            let view = self.view.read();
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

    /// Returns up to `max` rows whose keys are in `keys`, in ascending order.
    pub fn range(&self, keys: Range<&[u8]>, max: usize) -> io::Result<Vec<(Vec<u8>, StoredRow)>> {
        self.damage.check()?;
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (fresh, frozen, file) = {
            let view = self.view.read();
            // After `max` rows that are not removals, no further change can affect the result.
            let mut left = max;
            let fresh = changes(&view.fresh, &keys).take_while(|(_, stored)| {
                let is_wanted = left > 0;
                left -= usize::from(is_wanted && stored.is_some());
                is_wanted
            });
            (fresh.collect::<Vec<_>>(), Arc::clone(&view.frozen), view.file.clone())
        };
        let file = match &file {
            Some(file) if file.may_have(&keys)? => Some(file.range(&keys)?),
            _ => None,
        };
        let rows = layered(changes(&frozen, &keys), file.into_iter().flatten());
        let rows = layered(fresh.into_iter(), rows);
        let present = rows.filter_map(|row| match row {
            Ok((key, stored)) => Some(Ok((key, stored?))),
            Err(error) => Some(Err(error)),
        });
        present.take(max).collect()
    }

    /// Returns the greatest key in `keys` that has a row. A removed row counts until its removal is
    /// written to the file.
    pub fn last(&self, keys: Range<&[u8]>) -> io::Result<Option<Vec<u8>>> {
        self.damage.check()?;
        if keys.is_empty() {
            return Ok(None);
        }
        let last = |all: &Changes| changes(all, &keys).next_back().map(|(key, _)| key);
        let (recent, file) = {
            let view = self.view.read();
            (last(&view.fresh).max(last(&view.frozen)), view.file.clone())
        };
        Ok(recent.max(file.map(|file| file.last(&keys)).transpose()?.flatten()))
    }

    /// Iterates in ascending order over all rows whose keys start with `kind`, reading a page at a
    /// time.
    pub fn all(&self, kind: u8) -> impl Iterator<Item = io::Result<(Vec<u8>, StoredRow)>> + '_ {
        let mut from = Some(vec![kind]);
        let pages = std::iter::from_fn(move || {
            let page = self.range(from.as_deref()?..&[kind + 1], PAGE);
            // The next page starts after the last key. A short page is the last one.
            let last = page.as_ref().ok().filter(|page| page.len() == PAGE);
            from = last.and_then(|page| page.last()).map(|(key, _)| [&key[..], &[0]].concat());
            Some(page)
        });
        pages.flat_map(|page| match page {
            Ok(rows) => rows.into_iter().map(Ok).collect::<Vec<_>>(),
            Err(error) => vec![Err(error)],
        })
    }

    /// Applies the changes of some entries atomically. `next` is the index after the last of those
    /// entries.
    ///
    /// Blocks if the file is a whole batch behind.
    pub fn merge(&self, rows: impl IntoIterator<Item = (u64, Row)>, next: u64) {
        self.apply(rows, Some(next));
    }

    /// Applies changes that come from no entry, such as expiry. They have to be repeated if the
    /// node crashes before they are written.
    pub fn change(&self, rows: impl IntoIterator<Item = Row>) {
        self.apply(rows.into_iter().map(|row| (0, row)), None);
    }

    /// Announces how many entries startup has to replay. Returns `true` if there are many, in which
    /// case the file is written in larger batches.
    pub fn lacks(&self, entries: u64) -> bool {
        if let Some(flusher) = &self.flusher {
            flusher.set_bulk(entries > BULK_ENTRIES);
        }
        entries > BULK_ENTRIES
    }

    /// Makes the removal of rows durable, and schedules a rewrite of the file so that its free
    /// pages lose them too.
    ///
    /// If the file cannot be written, it is unlinked. The node keeps using it, and the rewrite puts
    /// a new file in its place.
    ///
    /// # Errors
    /// If the file can be neither written nor unlinked: removed rows would come back after a crash.
    pub fn purge(&self) -> io::Result<()> {
        // [ERA-9] A file that could not be opened still has the rows.
        let Some(flusher) = &self.flusher else {
            return self.path.as_deref().map_or(Ok(()), Self::remove);
        };
        self.change([Row { key: scrub::REQUEST_KEY.to_vec(), value: Some(Vec::new()) }]);
        flusher.sync_or_unlink()
    }

    /// Durably removes the index file at `path`, if there is one.
    pub fn remove(path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => sync_parent(path),
        }
    }

    /// Waits until all earlier changes are written to the file. If the disk is full, it returns
    /// anyway and they are written later.
    pub fn keep(&self) {
        if let Some(flusher) = &self.flusher {
            flusher.sync();
        }
    }

    fn apply(&self, rows: impl IntoIterator<Item = (u64, Row)>, next: Option<u64>) {
        let waiting = {
            let mut view = self.view.write();
            for (entry, Row { key, value }) in rows {
                match value {
                    // Without a file, there is no lower layer for a tombstone to hide.
                    None if self.flusher.is_none() || view.is_only_fresh(&key) => {
                        view.fresh.remove(&key)
                    }
                    value => view.fresh.insert(key, value.map(|value| StoredRow { entry, value })),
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

impl IndexView {
    /// Returns whether the lower layers certainly lack `key`. That is so for the intent of nearly every write.
    fn is_only_fresh(&self, key: &[u8]) -> bool {
        !self.frozen.contains_key(key)
            && self.file.as_ref().is_some_and(|file| file.is_beyond(key).unwrap_or(false))
    }
}

/// Iterates in ascending order over the changes whose keys are in `keys`.
fn changes<'a>(
    changes: &'a Changes,
    keys: &Range<&[u8]>,
) -> impl DoubleEndedIterator<Item = (Vec<u8>, Option<StoredRow>)> + use<'a> {
    let keys = (Bound::Included(keys.start), Bound::Excluded(keys.end));
    let changes = changes.range::<[u8], _>(keys);
    changes.map(|(key, stored)| (key.clone(), stored.clone()))
}

/// Bytes of a row's entry number and offsets.
const ROW_OVERHEAD: usize = 16;
/// Number of rows read at a time.
const PAGE: usize = 1 << 12;
/// Replay length that counts as bulk loading: more entries than a start after a crash has to read.
const BULK_ENTRIES: u64 = 50_000;

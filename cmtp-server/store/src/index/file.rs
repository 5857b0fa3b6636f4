//! The index file, and the journal position that it covers.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::{Bound, Range};
use std::os::unix::fs::OpenOptionsExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use cmtp_base::files::sync_parent;
use cmtp_base::platform;
use cmtp_codec::Digest;
use redb::backends::FileBackend;
use redb::{
    AccessGuard, Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageBackend, Table, TableDefinition, TableHandle,
};

use crate::index::backlog::BackloggedFile;
use crate::index::checksums::{Checksummed, Damage, PAGE};
use crate::index::layered::Change;
use crate::index::{Changes, Seals, StoredRow};

/// The index file. Only one thread writes to it.
pub(super) struct RowsFile {
    path: PathBuf,
    /// `None` if the database could not be reopened.
    database: Option<OpenDatabase>,
    /// The file, after [`Self::unlink`] removed its name.
    unlinked: Option<File>,
    pub(super) damage: Damage,
}

/// A database and its file.
pub(super) struct OpenDatabase {
    database: Database,
    file: Arc<BackloggedFile>,
}

/// An error writing changes to the file.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    /// The database is still usable.
    #[error(transparent)]
    Postponed(io::Error),
    /// The database needs [`RowsFile::reopen`].
    #[error(transparent)]
    Failed(#[from] io::Error),
}

/// A consistent read-only view of the file's rows.
pub(super) struct Snapshot {
    rows: ReadOnlyTable<&'static [u8], (u64, &'static [u8])>,
    /// For each first byte of a key, the greatest key that has it. Filled in on demand.
    greatest: [OnceLock<Option<Vec<u8>>>; 256],
}

/// The journal position up to which the file is current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IndexPosition {
    /// The number of entries.
    pub(super) next: u64,
    /// The seal hash F of the last of them.
    pub(super) seal: Digest,
}

impl RowsFile {
    /// Opens the file, and returns the number of entries that it covers. Replaces it with an empty
    /// one if it is damaged or belongs to another journal.
    pub(super) fn open(path: &Path, seals: &Seals) -> io::Result<(Self, u64)> {
        let started = Instant::now();
        let reason = match Self::read(path, Damage::default()) {
            Ok((file, None)) => return Ok((file, 0)),
            Ok((file, Some(IndexPosition { next, seal }))) => {
                if seals(next.saturating_sub(1))? == Some(seal) {
                    tracing::info!(took = ?started.elapsed(), "the index passed its integrity check");
                    return Ok((file, next));
                }
                "it does not belong to this journal".to_owned()
            }
            // After an OS error, the file may still be intact.
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            Err(error) => error.to_string(),
        };
        tracing::warn!(path = %path.display(), reason, "rebuilding the index from the journal");
        fs::remove_file(path)?;
        Self::read(path, Damage::default()).map(|(file, _)| (file, 0))
    }

    /// Opens or creates the file, and verifies all of it. Damage that happens later is reported to
    /// `damage`.
    pub(super) fn read(path: &Path, damage: Damage) -> io::Result<(Self, Option<IndexPosition>)> {
        let mut options = OpenOptions::new();
        // The rows are not encrypted.
        let file =
            options.create(true).truncate(false).read(true).write(true).mode(0o600).open(path)?;
        read_ahead(&file)?;
        let database = Some(open_verified(FileBackend::new(file), damage.clone())?);
        let file = Self { path: path.to_owned(), database, unlinked: None, damage };
        let position = catch_panic(|| file.init_tables())?;
        Ok((file, position))
    }

    /// Creates the tables if they are missing, and returns the stored journal position.
    fn init_tables(&self) -> Result<Option<IndexPosition>, redb::Error> {
        let mut write = self.database()?.begin_write()?;
        write.set_two_phase_commit(true);
        // Delete tables of other formats. Their journal position is no longer known.
        let tables: Vec<_> = write.list_tables()?.collect();
        for table in
            tables.into_iter().filter(|it| ![ROWS.name(), POSITION.name()].contains(&it.name()))
        {
            write.delete_table(table)?;
        }
        write.open_table(ROWS)?;
        let position = {
            let positions = write.open_table(POSITION)?;
            let position = positions.get(())?;
            position.map(|it| IndexPosition { next: it.value().0, seal: Digest(it.value().1) })
        };
        write.commit()?;
        Ok(position)
    }

    /// Atomically writes changes and the journal position that they bring the file to.
    pub(super) fn write(
        &self,
        changes: &Changes,
        position: IndexPosition,
    ) -> Result<(), WriteError> {
        // The position must not get ahead of rows that are missing.
        self.damage.check().map_err(WriteError::Postponed)?;
        self.drain()?;
        self.check_space(changes)?;
        catch_panic(|| {
            let mut write = self.database()?.begin_write()?;
            write.set_durability(Durability::Immediate)?;
            // [ERA-9] Otherwise redb mistakes a damaged commit for a torn one, and falls back to
            // rows that may have been erased.
            write.set_two_phase_commit(true);
            {
                write_rows(&mut write.open_table(ROWS)?, changes)?;
                write.open_table(POSITION)?.insert((), (position.next, position.seal.0))?;
            }
            Ok(write.commit()?)
        })?;
        self.drain()
    }

    /// Completes the writes that found the disk full.
    fn drain(&self) -> Result<(), WriteError> {
        let open = self.database.as_ref().ok_or_else(|| io::Error::other("it is closed"))?;
        open.file.drain()?.map_or(Ok(()), |full| Err(WriteError::Postponed(full)))
    }

    /// Reopens the database, which rejects all reads and writes after an I/O error. It must still
    /// cover `next` entries.
    pub(super) fn reopen(&mut self, next: u64) -> io::Result<()> {
        drop(self.database.take());
        if let Some(file) = &self.unlinked {
            let backend = FileBackend::new(file.try_clone()?);
            self.database = Some(open_verified(backend, self.damage.clone())?);
            return Ok(());
        }
        let (file, position) = Self::read(&self.path, self.damage.clone())?;
        if position.map_or(0, |it| it.next) < next {
            // Writing more to this file would lose the missing rows permanently.
            fs::remove_file(&self.path)?;
            return Err(io::Error::new(ErrorKind::NotFound, "its file was replaced"));
        }
        *self = file;
        Ok(())
    }

    /// Durably removes the file's name, so that no restart finds its rows. The file stays in use.
    pub(super) fn unlink(&mut self) -> io::Result<()> {
        if self.unlinked.is_none() {
            let file = match OpenOptions::new().read(true).write(true).open(&self.path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return sync_parent(&self.path);
                }
                file => file?,
            };
            fs::remove_file(&self.path)?;
            self.unlinked = Some(file);
            tracing::warn!(path = %self.path.display(), "the index holds erased names and cannot be rewritten; removed it until there is disk space");
        }
        sync_parent(&self.path)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file with `new`. Returns the old one, which stays open for remaining readers.
    pub(super) fn replace(&mut self, mut new: Self) -> io::Result<Self> {
        if self.unlinked.is_none() {
            // If someone else removed the file, it is not trusted, nor is its copy.
            fs::metadata(&self.path)?;
        }
        fs::rename(&new.path, &self.path)?;
        new.path.clone_from(&self.path);
        // Later writes go only to the new file, so its name must be durable.
        if let Err(error) = sync_parent(&self.path) {
            tracing::warn!(%error, "cannot sync the directory of the index");
        }
        Ok(std::mem::replace(self, new))
    }

    fn database(&self) -> Result<&Database, redb::Error> {
        self.database.as_ref().map(|it| &it.database).ok_or(redb::Error::DatabaseClosed)
    }

    /// Returns whether the file was unlinked, so that a new one is needed.
    pub(super) const fn is_unlinked(&self) -> bool {
        self.unlinked.is_some()
    }

    /// Checks that writing `changes` will not fill the disk.
    fn check_space(&self, changes: &Changes) -> Result<(), WriteError> {
        let (disk, file) = match &self.unlinked {
            Some(file) => (rustix::fs::fstatvfs(file), file.metadata()?),
            None => (rustix::fs::statvfs(&self.path), fs::metadata(&self.path)?),
        };
        let disk = disk.map_err(io::Error::from)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        // In the worst case, each row is on its own page, which has to be rewritten.
        let pages = file.len().min(changes.len() as u64 * PAGE as u64);
        let row = |(key, stored): (&Vec<u8>, &Option<StoredRow>)| {
            key.len() + stored.as_ref().map_or(0, |stored| stored.value.len())
        };
        let rows: usize = changes.iter().map(row).sum();
        if free < FREE_BYTES_MIN + pages + 2 * rows as u64 {
            return Err(WriteError::Postponed(ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    pub(super) fn snapshot(&self) -> io::Result<Snapshot> {
        let rows = catch_panic(|| Ok(self.database()?.begin_read()?.open_table(ROWS)?))?;
        Ok(Snapshot { rows, greatest: [const { OnceLock::new() }; 256] })
    }
}

impl Snapshot {
    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<StoredRow>> {
        catch_panic(|| Ok(self.rows.get(key)?.map(|row| stored(&row))))
    }

    /// Returns `false` if `keys` lie within one kind of rows, and above all that the file has of that kind.
    ///
    /// Each write looks for its id, which begins with the time. Each State access looks for tombstones, which most
    /// nodes never have.
    pub(super) fn may_have(&self, keys: &Range<&[u8]>) -> io::Result<bool> {
        let is_one_kind = kind_of(keys.start).is_some_and(|kind| keys.end <= &[kind + 1][..]);
        Ok(!is_one_kind || !self.is_beyond(keys.start)?)
    }

    /// Returns whether `key` is greater than all keys of its kind.
    pub(super) fn is_beyond(&self, key: &[u8]) -> io::Result<bool> {
        let Some(kind) = kind_of(key) else { return Ok(false) };
        let known = &self.greatest[usize::from(kind)];
        let greatest = match known.get() {
            Some(greatest) => greatest,
            None => {
                let greatest = self.last(&(&[kind][..]..&[kind + 1][..]))?;
                known.get_or_init(|| greatest)
            }
        };
        Ok(greatest.as_deref() < Some(key))
    }

    /// Returns the greatest key in `keys` that has a row.
    pub(super) fn last(&self, keys: &Range<&[u8]>) -> io::Result<Option<Vec<u8>>> {
        catch_panic(|| {
            let row = self.rows.range(keys.clone())?.next_back().transpose()?;
            Ok(row.map(|(key, _)| key.value().to_vec()))
        })
    }

    /// Iterates in ascending order over the rows whose keys are in `keys`.
    pub(super) fn range(
        &self,
        keys: &Range<&[u8]>,
    ) -> io::Result<impl Iterator<Item = io::Result<Change>> + use<'_>> {
        let mut rows = catch_panic(|| Ok(self.rows.range(keys.clone())?))?;
        Ok(std::iter::from_fn(move || {
            let row = catch_panic(|| {
                let row = rows.next().transpose()?;
                Ok(row.map(|(key, row)| (key.value().to_vec(), Some(stored(&row)))))
            });
            row.transpose()
        }))
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Snapshot(…)")
    }
}

/// Applies `changes`. Rows above all others of their kind, such as those of new writes, are appended in one pass.
fn write_rows(
    rows: &mut Table<'_, &[u8], (u64, &[u8])>,
    changes: &Changes,
) -> Result<(), redb::Error> {
    let mut changes = changes.iter().peekable();
    while let Some(kind) = changes.peek().map(|(key, _)| kind_of(key)) {
        let greatest = match kind {
            Some(kind) => rows.range(&[kind][..]..&[kind + 1][..])?.next_back().transpose()?,
            None => None,
        };
        let greatest = greatest.map(|(key, _)| key.value().to_vec());
        let is_within = |key: &Vec<u8>| {
            kind_of(key) == kind && (kind.is_none() || Some(key) <= greatest.as_ref())
        };
        while let Some((key, stored)) = changes.next_if(|(key, _)| is_within(key)) {
            match stored {
                Some(StoredRow { entry, value }) => {
                    drop(rows.insert(&key[..], (*entry, &value[..]))?)
                }
                None => drop(rows.remove(&key[..])?),
            }
        }
        let Some(kind) = kind else { continue };
        let mut end = rows.lower_bound_mut(Bound::Included(&[kind + 1][..]))?;
        while let Some((key, stored)) = changes.next_if(|(key, _)| kind_of(key) == Some(kind)) {
            if let Some(StoredRow { entry, value }) = stored {
                end.insert_before(&key[..], (*entry, &value[..]))?;
            }
        }
        end.close()?;
    }
    Ok(())
}

/// Returns the first byte of `key`, unless no greater one could end the range of its kind.
fn kind_of(key: &[u8]) -> Option<u8> {
    key.first().copied().filter(|kind| *kind < u8::MAX)
}

/// Opens a database after verifying every page in use. Later reads are compared with what was
/// verified or written.
pub(super) fn open_verified(
    backend: impl StorageBackend,
    damage: Damage,
) -> io::Result<OpenDatabase> {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(CACHE).set_check_integrity_on_open(true);
    let file = BackloggedFile::new(backend);
    let backend = Checksummed::new(Arc::clone(&file), damage);
    let database = catch_panic(|| Ok(builder.create_with_backend(backend)?))?;
    Ok(OpenDatabase { database, file })
}

/// Starts loading the file in order. The integrity check visits its pages in no order, which is
/// slow on a cold cache.
pub(super) fn read_ahead(file: &File) -> io::Result<()> {
    for offset in (0..file.metadata()?.len()).step_by(READ_AHEAD as usize) {
        platform::read_ahead(file, offset..offset + READ_AHEAD);
    }
    Ok(())
}

fn stored(row: &AccessGuard<'_, (u64, &'static [u8])>) -> StoredRow {
    let (entry, value) = row.value();
    StoredRow { entry, value: value.to_vec() }
}

/// Runs a database operation. redb may panic on a damaged file, so a panic is converted to an
/// error.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, redb::Error>) -> io::Result<T> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(redb::Error::Io(error))) => Err(error),
        Ok(Err(error)) => Err(io::Error::other(error)),
        Err(_panic) => Err(io::Error::new(
            ErrorKind::InvalidData,
            "the index is damaged; stop the node and delete the index, and the next start will \
             rebuild it",
        )),
    }
}

/// Maps a key to the entry that wrote it and its value. The number in the name is the row format.
/// Files with another format are rebuilt.
const ROWS: TableDefinition<'_, &[u8], (u64, &[u8])> = TableDefinition::new("rows 2");
const POSITION: TableDefinition<'_, (), (u64, [u8; 32])> = TableDefinition::new("position 2");
/// Size of the page cache in bytes.
const CACHE: usize = 64 << 20;
/// Bytes of one read-ahead request. Linux cuts a larger one down to the device's limit.
const READ_AHEAD: u64 = 128 << 10;
/// Bytes of disk space to leave free for other writers.
const FREE_BYTES_MIN: u64 = 4 << 20;

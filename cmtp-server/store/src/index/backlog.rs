//! Keeps the index readable when the disk fills up in the middle of a write.
//!
//! After a failed write, redb rejects every read too. So a write that finds no space stays in memory, as do all
//! later operations, until they can be applied in order. Meanwhile the file is as a crash would leave it.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use parking_lot::RwLock;
use redb::StorageBackend;

/// A file, and the operations that wait for disk space.
#[derive(Debug)]
pub(super) struct BackloggedFile {
    pub(super) file: Box<dyn StorageBackend>,
    backlog: RwLock<VecDeque<Operation>>,
}

#[derive(Clone, Debug)]
enum Operation {
    Write { offset: u64, data: Arc<[u8]> },
    SetLen(u64),
    Sync,
}

impl BackloggedFile {
    pub(super) fn new(file: impl StorageBackend) -> Arc<Self> {
        Arc::new(Self { file: Box::new(file), backlog: RwLock::default() })
    }

    /// Applies the waiting operations. Returns the disk's error if some still wait for space.
    ///
    /// # Errors
    /// After any other error, the file must be opened again.
    pub(super) fn drain(&self) -> io::Result<Option<io::Error>> {
        loop {
            // No lock is held during an operation, so that a slow disk does not block readers.
            let Some(operation) = self.backlog.read().front().cloned() else { return Ok(None) };
            let result = match operation {
                Operation::Write { offset, data } => self.file.write(offset, &data),
                Operation::SetLen(len) => self.file.set_len(len),
                // A failed sync may have dropped written pages, so it is never repeated.
                Operation::Sync => Ok(self.file.sync_data()?),
            };
            match result.map_err(io::Error::from) {
                Ok(()) => drop(self.backlog.write().pop_front()),
                Err(error) if is_full(&error) => return Ok(Some(error)),
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn len(&self) -> io::Result<u64> {
        let backlog = self.backlog.read();
        Ok(backlog.iter().fold(self.file.len()?, |len, operation| match operation {
            Operation::Write { offset, data } => len.max(offset + data.len() as u64),
            Operation::SetLen(len) => *len,
            Operation::Sync => len,
        }))
    }

    /// Reads the bytes that the file will have after all waiting operations.
    pub(super) fn read(&self, start: u64, out: &mut [u8]) -> io::Result<()> {
        let backlog = self.backlog.read();
        if backlog.is_empty() {
            drop(backlog);
            return Ok(self.file.read(start, out)?);
        }
        let size = out.len() as u64;
        let position = |offset: u64| offset.saturating_sub(start).min(size) as usize;
        let (stored, rest) = out.split_at_mut(position(self.file.len()?));
        if !stored.is_empty() {
            self.file.read(start, stored)?;
        }
        rest.fill(0);
        for operation in backlog.iter() {
            match operation {
                Operation::Write { offset, data } => {
                    let part = &mut out[position(*offset)..position(offset + data.len() as u64)];
                    if !part.is_empty() {
                        let skipped = start.saturating_sub(*offset) as usize;
                        part.copy_from_slice(&data[skipped..][..part.len()]);
                    }
                }
                Operation::SetLen(len) => out[position(*len)..].fill(0),
                Operation::Sync => {}
            }
        }
        Ok(())
    }

    pub(super) fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.apply_or_queue(
            || Ok(self.file.write(offset, data)?),
            || Operation::Write { offset, data: data.into() },
        )
    }

    pub(super) fn set_len(&self, len: u64) -> io::Result<()> {
        self.apply_or_queue(|| Ok(self.file.set_len(len)?), || Operation::SetLen(len))
    }

    /// Syncs the file, unless operations wait. So data is durable only once [`Self::drain`] leaves none.
    pub(super) fn sync_data(&self) -> io::Result<()> {
        if self.backlog.read().is_empty() {
            return Ok(self.file.sync_data()?);
        }
        self.backlog.write().push_back(Operation::Sync);
        Ok(())
    }

    fn apply_or_queue(
        &self,
        apply: impl FnOnce() -> io::Result<()>,
        operation: impl FnOnce() -> Operation,
    ) -> io::Result<()> {
        if self.backlog.read().is_empty() {
            match apply() {
                Err(error) if is_full(&error) => {}
                result => return result,
            }
        }
        self.backlog.write().push_back(operation());
        Ok(())
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use redb::backends::InMemoryBackend;
    use redb::{BackendError, Database, ReadableDatabase, ReadableTable, TableDefinition};

    use super::*;
    use crate::index::checksums::{Checksummed, Damage};

    /// A disk that is full after a number of writes.
    #[derive(Clone, Debug)]
    struct Disk(Arc<(InMemoryBackend, AtomicUsize)>);

    impl Disk {
        fn new() -> Self {
            Self(Arc::new((InMemoryBackend::new(), usize::MAX.into())))
        }

        fn allow(&self, writes: usize) {
            self.0.1.store(writes, Ordering::Relaxed);
        }

        /// Returns the rows that a start after a crash would find.
        fn recovered(&self) -> Vec<u32> {
            let mut bytes = vec![0; self.len().unwrap() as usize];
            self.read(0, &mut bytes).unwrap();
            let copy = Self::new();
            copy.set_len(bytes.len() as u64).unwrap();
            copy.write(0, &bytes).unwrap();
            rows(&open(copy)).unwrap()
        }
    }

    impl StorageBackend for Disk {
        fn len(&self) -> Result<u64, BackendError> {
            self.0.0.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            StorageBackend::read(&self.0.0, offset, out)
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            let Some(left) = self.0.1.load(Ordering::Relaxed).checked_sub(1) else {
                return Err(io::Error::from(ErrorKind::StorageFull).into());
            };
            self.allow(left);
            StorageBackend::write(&self.0.0, offset, data)
        }

        fn set_len(&self, len: u64) -> Result<(), BackendError> {
            self.0.0.set_len(len)
        }

        fn sync_data(&self) -> Result<(), BackendError> {
            Ok(())
        }
    }

    const ROWS: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("rows");

    /// Opens a database without a cache, so that every read reaches the backend.
    fn open(backend: impl StorageBackend) -> Database {
        redb::Builder::new().set_cache_size(0).create_with_backend(backend).unwrap()
    }

    /// Adds a row, which is large enough to make the file grow.
    fn insert(database: &Database, key: u32) -> Result<(), redb::Error> {
        let mut write = database.begin_write()?;
        write.set_two_phase_commit(true);
        write.open_table(ROWS)?.insert(key, &vec![key as u8; 600_000][..])?;
        Ok(write.commit()?)
    }

    fn rows(database: &Database) -> Result<Vec<u32>, redb::Error> {
        let mut keys = Vec::new();
        for row in database.begin_read()?.open_table(ROWS)?.iter()? {
            let (key, value) = row?;
            assert!(value.value() == vec![key.value() as u8; 600_000]);
            keys.push(key.value());
        }
        Ok(keys)
    }

    #[test]
    fn redb_alone_rejects_reads_on_a_full_disk() {
        let disk = Disk::new();
        let database = open(disk.clone());
        insert(&database, 1).unwrap();
        disk.allow(0);
        assert!(insert(&database, 2).is_err() && rows(&database).is_err());
    }

    #[test]
    fn rows_stay_readable_wherever_the_disk_fills() {
        for writes in 0.. {
            let disk = Disk::new();
            let file = BackloggedFile::new(disk.clone());
            let database = open(Checksummed::new(Arc::clone(&file), Damage::default()));
            insert(&database, 1).unwrap();
            disk.allow(writes);
            insert(&database, 2).unwrap();
            if file.drain().unwrap().is_none() {
                assert!(writes > 3, "a commit took only {writes} writes");
                break;
            }
            // Space returns for one write at a time.
            loop {
                assert_eq!(rows(&database).unwrap(), [1, 2], "after {writes} writes");
                assert!(matches!(disk.recovered()[..], [1] | [1, 2]), "after {writes} writes");
                disk.allow(1);
                if file.drain().unwrap().is_none() {
                    break;
                }
            }
            assert_eq!(disk.recovered(), [1, 2], "after {writes} writes");
        }
    }
}

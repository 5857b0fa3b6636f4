//! Page checksums for the open index file.
//!
//! redb verifies its own checksums only when it opens the file. This backend remembers a CRC of
//! each page that it has read or written since, so damage that happens while the node runs is found
//! too. The table takes 2 MB for each GB of the file.

use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use tokio::sync::watch;

use crate::index::backlog::BackloggedFile;

/// A storage backend that fails a read if a page differs from what it last saw there.
#[derive(Debug)]
pub(super) struct Checksummed {
    inner: Arc<BackloggedFile>,
    /// Checksums by page number. `None` for a page that was not seen yet.
    checksums: Mutex<Vec<Option<u32>>>,
    damage: Damage,
}

/// Records that the index file changed under the node, or that rows may be missing. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage(watch::Sender<Option<String>>);

impl Checksummed {
    pub(super) const fn new(inner: Arc<BackloggedFile>, damage: Damage) -> Self {
        Self { inner, checksums: Mutex::new(Vec::new()), damage }
    }

    /// Replaces the checksum of a page, and returns the previous one.
    fn replace(&self, page: usize, checksum: Option<u32>) -> Option<u32> {
        let mut checksums = self.checksums.lock();
        if checksums.len() <= page {
            checksums.resize(page + 1, None);
        }
        std::mem::replace(&mut checksums[page], checksum)
    }
}

impl Damage {
    /// A description of the damage, if there is any.
    pub(crate) fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    /// Waits for damage, and describes it.
    pub(crate) async fn found(&self) -> String {
        // `self` is a sender, so the channel stays open.
        let _open = self.0.subscribe().wait_for(Option::is_some).await.is_ok();
        self.reason().unwrap_or_default()
    }

    /// Fails once there is damage. Even rows in memory may be incomplete then, because updating
    /// them reads the file.
    pub(super) fn check(&self) -> io::Result<()> {
        match self.reason() {
            Some(reason) => Err(io::Error::new(ErrorKind::InvalidData, reason)),
            None => Ok(()),
        }
    }

    /// Records damage. The first reason stays.
    pub(super) fn report(&self, reason: String) {
        self.0.send_modify(|first| _ = first.get_or_insert(reason));
    }
}

impl StorageBackend for Checksummed {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)?;
        for (page, checksum) in whole_pages(offset, out) {
            // The first read of a page that is in use is part of redb's integrity check.
            if self.replace(page, Some(checksum)).is_some_and(|known| known != checksum) {
                let offset = page * PAGE;
                self.damage.report(format!(
                    "its index is damaged at byte {offset}; check the disk, then start the node again to rebuild the index"
                ));
            }
        }
        Ok(self.damage.check()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        // After a failed or partial write, the content of a page is unknown.
        for page in page_of(offset)..page_of(offset + (data.len() + PAGE - 1) as u64) {
            self.replace(page, None);
        }
        self.inner.write(offset, data)?;
        for (page, checksum) in whole_pages(offset, data) {
            self.replace(page, Some(checksum));
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)?;
        self.checksums.lock().truncate(page_of(len));
        Ok(())
    }

    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.inner.len()?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.inner.sync_data()?)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.inner.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.inner.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.inner.file.query_lock_range(start, end)
    }
}

/// The number and checksum of each page that lies fully within `bytes`, which start at `offset`.
fn whole_pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (usize, u32)> {
    let start = offset.next_multiple_of(PAGE as u64);
    let (pages, _) = bytes.get((start - offset) as usize..).unwrap_or_default().as_chunks::<PAGE>();
    (page_of(start)..).zip(pages.iter().map(|page| crc32fast::hash(page)))
}

const fn page_of(offset: u64) -> usize {
    (offset / PAGE as u64) as usize
}

/// redb's page size in bytes. Apart from the header, it reads and writes whole pages.
pub(super) const PAGE: usize = 4096;

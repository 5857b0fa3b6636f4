//! An integrity check of the index file that changes nothing, and works while a node uses the file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};

use crate::index::checksums::{Damage, PAGE};
use crate::index::file::{open_verified, read_ahead};
use crate::paths::INDEX;

/// The result of [`check_index`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IndexCheck {
    /// Every page in use matches its checksum.
    Sound {
        /// The size of the file.
        bytes: u64,
        /// Duration of the check. A node runs the same check when it starts.
        took: Duration,
    },
    /// The file is damaged. The next start rebuilds it from the journal.
    Damaged {
        /// The first error that the check met.
        reason: String,
    },
    /// There is no index, as in a backup. The next start builds one.
    Missing,
    /// A running node changed the file during every attempt to check it.
    Busy,
}

/// Verifies the checksums of the index in the data directory `data`.
///
/// # Errors
/// If the file can't be read.
pub fn check_index(data: &Path) -> io::Result<IndexCheck> {
    for _ in 0..ATTEMPTS {
        let file = match File::open(data.join(INDEX)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(IndexCheck::Missing),
            file => file?,
        };
        let (started, header, bytes) =
            (Instant::now(), read_page(&file, 0)?, file.metadata()?.len());
        // redb writes its magic number last, so the creation of this file was cut short.
        if header.starts_with(&[0; 8]) {
            return Ok(IndexCheck::Missing);
        }
        read_ahead(&file)?;
        let changes = Mutex::new(OverlayPages { len: bytes, pages: [(0, header.clone())].into() });
        let overlay = Overlay { file: file.try_clone()?, changes };
        match open_verified(overlay, Damage::default()) {
            Ok(_database) => return Ok(IndexCheck::Sound { bytes, took: started.elapsed() }),
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            // Pages in use change only after a commit, and each commit changes the header.
            Err(_stale) if read_page(&file, 0)? != header => {}
            Err(error) => return Ok(IndexCheck::Damaged { reason: error.to_string() }),
        }
    }
    Ok(IndexCheck::Busy)
}

/// A storage backend that reads a file without locking it, and keeps writes in memory.
///
/// redb's read-only mode won't do: it rejects a file that is in use, or that a crash left.
#[derive(Debug)]
struct Overlay {
    file: File,
    changes: Mutex<OverlayPages>,
}

#[derive(Debug)]
struct OverlayPages {
    len: u64,
    /// Changed pages, by page number.
    pages: BTreeMap<u64, Vec<u8>>,
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().len)
    }

    fn read(&self, mut offset: u64, mut out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock();
        if offset.saturating_add(out.len() as u64) > changes.len {
            return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
        }
        while !out.is_empty() {
            let (number, start) = (offset / PAGE as u64, (offset % PAGE as u64) as usize);
            let page = match changes.pages.get(&number) {
                Some(page) => page,
                None => &read_page(&self.file, number)?,
            };
            let (part, rest) = out.split_at_mut(out.len().min(PAGE - start));
            part.copy_from_slice(&page[start..][..part.len()]);
            (offset, out) = (offset + part.len() as u64, rest);
        }
        Ok(())
    }

    fn write(&self, mut offset: u64, mut data: &[u8]) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        while !data.is_empty() {
            let (number, start) = (offset / PAGE as u64, (offset % PAGE as u64) as usize);
            let mut page =
                changes.pages.remove(&number).map_or_else(|| read_page(&self.file, number), Ok)?;
            let (part, rest) = data.split_at(data.len().min(PAGE - start));
            page[start..][..part.len()].copy_from_slice(part);
            changes.pages.insert(number, page);
            (offset, data) = (offset + part.len() as u64, rest);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.changes.lock().len = len;
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }
}

/// Reads one page. Bytes past the end of the file are zero.
fn read_page(file: &File, number: u64) -> io::Result<Vec<u8>> {
    let mut page = vec![0; PAGE];
    match file.read_exact_at(&mut page, number * PAGE as u64) {
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        _ => Ok(page),
    }
}

const ATTEMPTS: usize = 5;

//! Disk space reserved for entries that must succeed on a full disk: revocations, erasures and the
//! node's own notes.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cmtp_base::files::sync_parent;
use parking_lot::Mutex;

use crate::files::{allocate, is_full, private};
use crate::journal::wal::{Spare, UNFINISHED};

/// Two preallocated files in the journal's directory.
///
/// If the disk is full, one becomes the next WAL file. The other is deleted to make space for
/// an erasure, a compaction or pruning. Both are recreated as soon as there is space.
#[derive(Clone, Debug)]
pub struct Reserve {
    dir: PathBuf,
    segment_bytes: u64,
    /// Free bytes outside the reserve, as last measured.
    free: Arc<AtomicU64>,
    /// Held while the files are recreated, or their space is lent.
    changing: Arc<Mutex<()>>,
    is_lent: Arc<AtomicBool>,
}

/// Free and total space of a disk, in bytes and in inodes.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    pub free: u64,
    pub size: u64,
    pub free_inodes: u64,
    pub inodes: u64,
}

impl Reserve {
    pub(crate) fn new(dir: PathBuf, segment_bytes: u64) -> Self {
        let (free, changing, is_lent) = Default::default();
        Self { dir, segment_bytes, free, changing, is_lent }
    }

    /// Returns the shared count of free bytes outside the reserve, as last measured.
    pub fn free(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.free)
    }

    /// Measures the free space.
    pub(crate) fn measure(&self) {
        if let Some(Disk { free, .. }) = self.disk() {
            self.free.store(free, Ordering::Relaxed);
        }
    }

    /// Returns the disk's current usage, or `None` if the system does not report it.
    pub fn disk(&self) -> Option<Disk> {
        let disk = rustix::fs::statvfs(&self.dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Disk {
            free: bytes(disk.f_bavail),
            size: bytes(disk.f_blocks),
            free_inodes: disk.f_favail,
            inodes: disk.f_files,
        })
    }

    /// Recreates missing reserve files, as far as the disk has space.
    pub(crate) fn replenish(&self) {
        // The holder of the lock does it too.
        if let Some(_changing) = self.changing.try_lock() {
            self.recreate();
        }
    }

    /// [JRN-20] Runs `work`. If the disk is full, runs it again with the reserved space, and then takes that space back
    /// before another program fills it.
    pub(crate) fn lend(&self, mut work: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let mut result = work();
        if result.as_ref().is_err_and(is_full) {
            let _changing = self.changing.lock();
            self.is_lent.store(true, Ordering::SeqCst);
            if fs::remove_file(self.dir.join(SPACE_FILE)).is_ok() {
                result = work();
            }
            self.recreate();
            self.is_lent.store(false, Ordering::SeqCst);
        }
        self.measure();
        result
    }

    /// Returns whether the disk's free space belongs to the work of [`Self::lend`].
    pub(crate) fn is_lent(&self) -> bool {
        self.is_lent.load(Ordering::SeqCst)
    }

    fn recreate(&self) {
        // An existing file may be about to become the WAL, so leave it alone whatever its size.
        if !self.has(WAL_FILE, 0) {
            self.preallocate(WAL_FILE, (self.segment_bytes / WAL_SHARE).min(WAL_BYTES_MAX));
        }
        // Fall back to smaller sizes: most WAL files that need moving are not full.
        for part in [1, 2, 4] {
            let size = self.segment_bytes / part + MOVE_OVERHEAD;
            if self.has(SPACE_FILE, size) || self.preallocate(SPACE_FILE, size) {
                break;
            }
        }
    }

    fn has(&self, name: &str, size: u64) -> bool {
        fs::metadata(self.dir.join(name)).is_ok_and(|file| file.len() >= size)
    }

    /// Preallocates a file of `size` bytes. Returns whether that succeeded.
    fn preallocate(&self, name: &str, size: u64) -> bool {
        // An allocation that fails still takes all free space for a moment.
        if self.disk().is_some_and(|disk| disk.free < size) {
            return false;
        }
        let unfinished = self.dir.join("reserve").with_extension(UNFINISHED);
        let mut options = OpenOptions::new();
        let created = private(options.create(true).truncate(true).write(true))
            .open(&unfinished)
            .and_then(|file| allocate(&file, 0..size).and_then(|()| file.sync_all()))
            .and_then(|()| fs::rename(&unfinished, self.dir.join(name)))
            .and_then(|()| sync_parent(&unfinished));
        if let Err(error) = &created {
            tracing::debug!(%error, name, size, "cannot reserve disk space");
            // An incomplete file only wastes scarce space.
            let _gone = fs::remove_file(&unfinished);
        }
        created.is_ok()
    }

    /// Opens the file that is reserved as the next WAL file.
    pub(crate) fn open_wal(&self) -> io::Result<Spare> {
        Spare::open(self.dir.join(WAL_FILE))
    }
}

/// Returns whether a file in the journal's directory belongs to the reserve.
pub(crate) fn is_reserve(name: &OsStr) -> bool {
    name == WAL_FILE || name == SPACE_FILE
}

/// Names of the reserve files.
const WAL_FILE: &str = "reserve-log.unfinished";
const SPACE_FILE: &str = "reserve-room.unfinished";
/// Extra bytes needed to move a WAL file: the last blocks of three files, and concurrent writes by
/// others.
const MOVE_OVERHEAD: u64 = 256 << 10;
/// The reserved WAL file is 1/`WAL_SHARE` of the normal size, up to `WAL_BYTES_MAX`: enough for a
/// thousand revocations and their responses.
const WAL_SHARE: u64 = 4;
const WAL_BYTES_MAX: u64 = 4 << 20;

//! Journal file operations for retention. See `cmtp-spec/spec/17-journal.md`, section Retention.

use std::fs::{File, TryLockError};
use std::io;

use crate::journal::Journal;
use crate::journal::store::Items;

impl Journal {
    /// Returns the first entry index of each file started at or before `time`, in ascending order,
    /// unless nothing is left to expire in it.
    pub fn files_until(&self, time: u64) -> io::Result<Vec<u64>> {
        let mut files = self.store.files_from(0);
        let around = self.store.catalog.entries_around(time);
        let mut started = files.partition_point(|first| *first < around.start);
        let mut end = files.partition_point(|first| *first < around.end);
        while started < end {
            let middle = started.midpoint(end);
            // [JRN-8] Entry times do not decrease.
            match self.store.time_from(files[middle])? {
                Some(start) if start <= time => started = middle + 1,
                _ => end = middle,
            }
        }
        files.truncate(started);
        files.retain(|first| !self.store.catalog.is_swept(*first));
        Ok(files)
    }

    /// Records that nothing is left to expire in the segment that starts at entry `first`.
    pub fn set_swept(&self, first: u64) {
        self.store.catalog.set_swept(first);
    }

    /// Returns whether the file has been moved from the WAL to a segment.
    pub fn is_moved(&self, first: u64) -> bool {
        self.store.segment(first).is_some()
    }

    /// Returns the first entry index of the segment that holds `entry`, if it has been moved.
    pub fn segment_of(&self, entry: u64) -> Option<u64> {
        self.store.segment(entry).map(|(_, first)| first)
    }

    /// Returns the commits and gaps of a segment.
    pub fn items_of(&self, first: u64) -> io::Result<Items> {
        self.store.items_of(first, first)
    }

    /// Locks auditors and backups out of the files until the returned file is dropped. Returns
    /// `None` while one of them is reading.
    pub fn lock_records(&self) -> io::Result<Option<File>> {
        let dir = File::open(&self.dir)?;
        match dir.try_lock() {
            Ok(()) => Ok(Some(dir)),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// Frees the disk space of a segment's pieces whose keys were destroyed.
    pub fn compact(&self, first: u64) -> io::Result<()> {
        // [JRN-20] Compaction itself needs free space.
        self.reserve.lend(|| self.store.compact(first, &self.node))
    }
}

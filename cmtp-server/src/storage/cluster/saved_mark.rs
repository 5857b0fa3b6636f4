//! Reading a member's saved mark from outside its process, whether or not it is running.

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::storage::cluster::disk::{Disk, DiskFile};
use crate::storage::cluster::mark::Mark;
use crate::storage::cluster::raft::MARK;
use crate::storage::cluster::slots::Slots;

/// Returns the mark in the Raft directory `directory`, if one was ever saved. Changes no file.
pub(crate) fn read(directory: &Path) -> io::Result<Option<Mark>> {
    Slots::open(&ReadOnly(directory), MARK).map(|(_, mark)| mark)
}

/// A directory whose files are opened as copies in memory.
struct ReadOnly<'a>(&'a Path);

/// The content of a file. Writes are dropped, because only the member may repair a slot.
struct FileCopy(Vec<u8>);

impl Disk for ReadOnly<'_> {
    fn list(&self) -> io::Result<Vec<String>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn open(&self, name: &str, _size: u64) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(FileCopy(fs::read(self.0.join(name))?)))
    }

    fn remove(&self, _name: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        job();
    }
}

impl DiskFile for FileCopy {
    fn size(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read(&self, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let index = |offset| usize::try_from(offset).map_err(io::Error::other);
        let read = self.0.get(index(bytes.start)?..index(bytes.end)?);
        Ok(read.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    }

    fn write(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

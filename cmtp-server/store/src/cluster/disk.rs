//! The files of the Raft log, on a real or a simulated disk.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::PathBuf;
use std::sync::Arc;

use cmtp_base::files::sync_directory;

use crate::files::{STEP_MIN, allocate, private, write_zeros_with};

/// A directory of preallocated files.
pub trait Disk: Send + Sync {
    /// Returns the names of all files.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file. If it is missing or shorter than `size`, durably extends it with zeros.
    fn open(&self, name: &str, size: u64) -> io::Result<Arc<dyn DiskFile>>;

    /// Durably removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Runs `job` where it may block.
    fn spawn(&self, job: Box<dyn FnOnce() + Send>);
}

/// A file of a [`Disk`]. A power cut may lose any part of the writes since the last sync.
///
/// A failed write or sync leaves the file's content unknown, so it must not be retried. Its error
/// is therefore never `ErrorKind::StorageFull`, which callers retry.
pub trait DiskFile: Send + Sync {
    fn size(&self) -> io::Result<u64>;
    fn read(&self, bytes: Range<u64>) -> io::Result<Vec<u8>>;
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
}

/// A directory in the file system that only its owner can read.
pub struct Directory(PathBuf);

impl Directory {
    /// Opens the directory, and creates it if necessary.
    pub fn create(path: PathBuf) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        sync_directory(path.parent().unwrap_or(&path))?;
        Ok(Self(path))
    }
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<String>> {
        let name = |file: fs::DirEntry| file.file_name().to_string_lossy().into_owned();
        fs::read_dir(&self.0)?.map(|file| file.map(name)).collect()
    }

    fn open(&self, name: &str, size: u64) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true);
        let file = private(&mut options).open(self.0.join(name))?;
        let length = file.metadata()?.len();
        if length < size {
            allocate(&file, length..size)?;
        }
        // An earlier process may have been killed before it synced the file.
        file.sync_all()?;
        sync_directory(&self.0)?;
        Ok(Arc::new(file))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.0.join(name))?;
        sync_directory(&self.0)
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(job);
    }
}

impl DiskFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read(&self, bytes: Range<u64>) -> io::Result<Vec<u8>> {
        let mut read = vec![0; usize::try_from(bytes.end - bytes.start).map_err(io::Error::other)?];
        self.read_exact_at(&mut read, bytes.start)?;
        Ok(read)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset).map_err(io::Error::other)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data().map_err(io::Error::other)
    }
}

/// Durably overwrites a range of a file with zeros.
pub(crate) fn zero(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<()> {
    write_zeros_with(bytes, STEP_MIN, |zeros, at| file.write(zeros, at), || file.sync())
}

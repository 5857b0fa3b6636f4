//! The stored form of a response that is still arriving.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// A growing proof. A large one moves to a file without a name, so that a killed command leaves nothing behind.
#[derive(Default)]
pub(crate) struct Recording {
    /// The directory for that file. Without one, or after a failed write, the bytes stay in memory.
    directory: Option<PathBuf>,
    file: Option<File>,
    /// The number of valid bytes in `file`.
    in_file: u64,
    /// The bytes after those.
    rest: Vec<u8>,
}

impl Recording {
    /// The most bytes of a stream that are kept in memory.
    pub(crate) const MEMORY_MAX: usize = 1 << 20;

    pub(crate) fn new(directory: Option<PathBuf>) -> Self {
        Self { directory, ..Self::default() }
    }

    pub(crate) const fn length(&self) -> u64 {
        self.in_file + self.rest.len() as u64
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let is_large = self.rest.len() + bytes.len() > Self::MEMORY_MAX;
        if !is_large || self.move_to_file(bytes).is_none() {
            self.rest.extend_from_slice(bytes);
        }
    }

    /// Returns a reader of all bytes.
    pub(crate) fn reader(&self) -> io::Result<impl Read + '_> {
        let start: Box<dyn Read + '_> = match self.file.as_ref() {
            Some(mut file) => {
                file.rewind()?;
                Box::new(file.take(self.in_file))
            }
            None => Box::new(io::empty()),
        };
        Ok(BufReader::with_capacity(BUFFER, start.chain(&self.rest[..])))
    }

    pub(crate) fn to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.length().try_into().unwrap_or_default());
        self.reader()?.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Appends `rest` and `bytes` to the file. A failure is not reported, because saving the proof may still work.
    fn move_to_file(&mut self, bytes: &[u8]) -> Option<()> {
        let directory = self.directory.take()?;
        if self.file.is_none() {
            self.file = tempfile::tempfile_in(&directory).ok();
        }
        let file = self.file.as_ref()?;
        file.write_all_at(&self.rest, self.in_file).ok()?;
        file.write_all_at(bytes, self.length()).ok()?;
        self.in_file = self.length() + bytes.len() as u64;
        self.rest.clear();
        self.directory = Some(directory);
        Some(())
    }
}

const BUFFER: usize = 256 << 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn bytes_stay_in_memory_only_if_no_file_takes_them() {
        let directory = tempfile::tempdir().unwrap();
        let bytes = Vec::from_iter(0..=250_u8).repeat(10_000);
        for (name, is_in_file) in [("", true), ("missing", false)] {
            let mut recording = Recording::new(Some(directory.path().join(name)));
            bytes.chunks(300_000).for_each(|part| recording.push(part));
            assert_eq!(recording.rest.len() <= Recording::MEMORY_MAX, is_in_file);
            // A write may be tried twice.
            assert!(recording.to_vec().unwrap() == bytes && recording.to_vec().unwrap() == bytes);
            assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        }
    }
}

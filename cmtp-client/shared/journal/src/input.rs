//! Buffered reads at any offset of a file.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::path::Path;

/// An open file.
#[derive(Debug)]
pub(crate) struct Input {
    /// `None` if it is missing.
    file: Option<BufReader<File>>,
    /// The offset of the next byte, unless a read has failed.
    position: Option<u64>,
}

impl Input {
    /// Opens a file, of which up to `read_ahead` bytes are read at once.
    pub(crate) fn open(path: &Path, read_ahead: usize) -> io::Result<Self> {
        let file = BufReader::with_capacity(read_ahead, File::open(path)?);
        Ok(Self { file: Some(file), position: Some(0) })
    }

    /// Like [`Self::open`], but a missing file reads as an empty one.
    pub(crate) fn open_or_empty(path: &Path, read_ahead: usize) -> io::Result<Self> {
        match Self::open(path, read_ahead) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(Self { file: None, position: None })
            }
            opened => opened,
        }
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        self.file.as_ref().map_or(Ok(0), |file| Ok(file.get_ref().metadata()?.len()))
    }

    /// Reads until `buffer` is full, the file ends or a sector is bad. Returns the number of bytes read.
    pub(crate) fn read_at(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(file) = &mut self.file else { return Ok(0) };
        match self.position.take().and_then(|position| offset.checked_signed_diff(position)) {
            Some(distance) => file.seek_relative(distance)?,
            None => drop(file.seek(SeekFrom::Start(offset))?),
        }
        let mut length = 0;
        while length < buffer.len() {
            match file.read(&mut buffer[length..]) {
                Ok(0) => break,
                Ok(more) => length += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if cfg!(unix) && error.raw_os_error() == Some(EIO) => return Ok(length),
                Err(error) => return Err(error),
            }
        }
        self.position = offset.checked_add(length as u64);
        Ok(length)
    }
}

/// The error of a disk that can't read a sector.
const EIO: i32 = 5;

//! The completion queue of an event loop.

use std::io::{Read, Write};
use std::mem;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};

use pyo3::prelude::*;

/// The keys of operations that have ended, and a descriptor that is readable while there are any.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Queue(Arc<Finished>);

/// Holds both ends of the socket, so that a late write can't raise `SIGPIPE`.
pub(crate) struct Finished {
    keys: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

impl Queue {
    pub(crate) fn finished(&self) -> Arc<Finished> {
        Arc::clone(&self.0)
    }
}

#[pymethods]
impl Queue {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Self(Arc::new(Finished { keys: Mutex::default(), reader, writer })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    /// Removes and returns all keys.
    fn drain(&self) -> Vec<u64> {
        // Read first, so that a key which comes after the taking has its own byte.
        let _empty = (&self.0.reader).read(&mut [0; 16]);
        mem::take(&mut *self.0.keys.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Finished {
    /// Adds a key. Only the first of a batch wakes the loop.
    pub(crate) fn push(&self, key: u64) {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.push(key);
        let is_first = keys.len() == 1;
        drop(keys);
        if is_first {
            // A full socket is readable already.
            let _full = (&self.writer).write(&[0]);
        }
    }
}

//! The Tokio runtime of this process, and values that must not cross a `fork`.

use std::sync::{Mutex, PoisonError};
use std::{mem, process, thread};

use cmtp_sdk::{Connections, Error, ErrorKind};
use pyo3::prelude::*;
use tokio::runtime::Builder;

use crate::error;
use crate::operation::Operation;

/// The threads that do all work of one process.
///
/// Even a blocking call runs there. A forked child would inherit the random bytes that the calling
/// thread has buffered, and repeat its parent's salts and message ids.
pub(crate) struct Runtime {
    pub(crate) tokio: tokio::runtime::Runtime,
    pub(crate) connections: Connections,
    process: u32,
}

/// A value that depends on the threads and sockets of the process that created it.
pub(crate) struct Local<T> {
    /// `None` only while it is dropped.
    value: Option<T>,
    runtime: &'static Runtime,
}

impl Runtime {
    /// Returns the runtime, and starts it if this process has none.
    pub(crate) fn current(_gil: Python<'_>) -> PyResult<&'static Self> {
        let mut current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(runtime) = current.filter(|runtime| !runtime.is_inherited()) {
            return Ok(runtime);
        }
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads((cores / 2).clamp(1, WORKERS_MAX)).thread_name("cmtp").enable_all();
        let (tokio, connections) = (builder.build()?, Connections::default());
        // Never dropped: that would wait for threads which a child does not have.
        let runtime: &'static Self =
            Box::leak(Box::new(Self { tokio, connections, process: process::id() }));
        *current = Some(runtime);
        Ok(runtime)
    }

    /// Returns the runtime if this process has one.
    pub(crate) fn started(_gil: Python<'_>) -> Option<&'static Self> {
        let current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
        current.filter(|runtime| !runtime.is_inherited())
    }

    fn is_inherited(&self) -> bool {
        self.process != process::id()
    }
}

impl<T> Local<T> {
    pub(crate) const fn new(value: T, runtime: &'static Runtime) -> Self {
        Self { value: Some(value), runtime }
    }

    pub(crate) const fn runtime(&self) -> &'static Runtime {
        self.runtime
    }

    /// Returns the value, or raises `Closed` in a forked child.
    pub(crate) fn get(&self) -> PyResult<&T> {
        let value = self.value.as_ref().filter(|_| !self.runtime.is_inherited());
        value.ok_or_else(|| error::to_python(Error::new(ErrorKind::Closed, INHERITED)))
    }

    /// Runs `work`, which may drop streams or create timers, unless the value is inherited.
    pub(crate) fn with<R>(&self, work: impl FnOnce(&T) -> Result<R, Error>) -> PyResult<R> {
        let value = self.get()?;
        let _context = self.runtime.tokio.enter();
        work(value).map_err(error::to_python)
    }

    /// Starts `work` with a clone of the value.
    pub(crate) fn start<R, F>(&self, work: impl FnOnce(T) -> F) -> PyResult<Operation>
    where
        T: Clone,
        R: for<'py> IntoPyObject<'py> + Send + 'static,
        F: Future<Output = Result<R, Error>> + Send + 'static,
    {
        Ok(Operation::start(self.runtime, work(self.get()?.clone())))
    }

    pub(crate) fn is_inherited(&self) -> bool {
        self.runtime.is_inherited()
    }
}

impl<T> Drop for Local<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        if self.runtime.is_inherited() {
            // Its destructor could wait for a missing thread, or close the parent's connection.
            return mem::forget(value);
        }
        let _context = self.runtime.tokio.enter();
        drop(value);
    }
}

/// Locked only with the GIL, so never while another thread forks.
static CURRENT: Mutex<Option<&'static Runtime>> = Mutex::new(None);

/// The GIL limits a process to fewer calls than this many threads can sign and verify.
const WORKERS_MAX: usize = 4;
const INHERITED: &str = "this connection belongs to the parent process; connect again after the \
                         fork, for example on first use or in gunicorn's post_fork hook";

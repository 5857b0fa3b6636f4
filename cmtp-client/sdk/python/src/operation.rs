//! Work in progress on the runtime, which a Python thread or an event loop waits for.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cmtp_sdk::Error;
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::task::AbortHandle;

use crate::error;
use crate::queue::{Finished, Queue};
use crate::runtime::{Local, Runtime};

/// A running task. An interrupted wait can be repeated. Dropping it cancels the task.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Operation(Local<Task>);

struct Task {
    slot: Arc<Slot>,
    /// `None` if the result was buffered.
    handle: Option<AbortHandle>,
}

#[derive(Default)]
struct Slot {
    state: Mutex<State>,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    is_finished: bool,
    output: Option<Output>,
    /// The event loop to notify, and the key that it expects.
    waiter: Option<(Arc<Finished>, u64)>,
    /// Whether a thread has waited. Otherwise its wake-up, a system call, is saved.
    has_thread: bool,
}

/// A result that becomes a Python value once a Python thread collects it.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// Wakes the waiters when the task ends, also by a panic or by cancellation.
struct Completion(Arc<Slot>);

impl Operation {
    pub(crate) fn start<R>(
        runtime: &'static Runtime,
        work: impl Future<Output = Result<R, Error>> + Send + 'static,
    ) -> Self
    where
        R: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let slot = Arc::new(Slot::default());
        let completion = Completion(Arc::clone(&slot));
        let work = Box::pin(work);
        let task = runtime.tokio.spawn(async move {
            let result = work.await;
            completion.finish(result);
        });
        Self(Local::new(Task { slot, handle: Some(task.abort_handle()) }, runtime))
    }

    /// Returns an operation that has ended with `result`.
    pub(crate) fn finished<R>(runtime: &'static Runtime, result: Result<R, Error>) -> Self
    where
        R: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let slot = Arc::new(Slot::default());
        Completion(Arc::clone(&slot)).finish(result);
        Self(Local::new(Task { slot, handle: None }, runtime))
    }
}

#[pymethods]
impl Operation {
    /// Waits without the GIL, and returns whether the task has ended. Runs signal handlers.
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<bool> {
        let slot = &self.0.get()?.slot;
        let timeout = timeout.and_then(|it| Duration::try_from_secs_f64(it.max(0.0)).ok());
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        loop {
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let span = left.map_or(SIGNAL_INTERVAL, |left| left.min(SIGNAL_INTERVAL));
            if py.detach(|| slot.wait(span)) {
                return Ok(true);
            }
            py.check_signals()?;
            if span < SIGNAL_INTERVAL {
                return Ok(false);
            }
        }
    }

    /// Has `key` added to `queue` when the task ends. Returns `false` if it has ended already.
    fn notify(&self, queue: PyRef<'_, Queue>, key: u64) -> PyResult<bool> {
        let mut state = self.0.get()?.slot.lock();
        state.waiter = Some((queue.finished(), key));
        Ok(!state.is_finished)
    }

    /// Returns the value of a task that has ended, or raises its error.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let output = self.0.get()?.slot.lock().output.take();
        let output = output.ok_or_else(|| PyRuntimeError::new_err(NO_OUTPUT))?;
        output(py)
    }

    /// Stops the task. A write may take effect nevertheless.
    fn cancel(&self) {
        if let Ok(task) = self.0.get() {
            task.handle.iter().for_each(AbortHandle::abort);
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.handle.iter().for_each(AbortHandle::abort);
    }
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait(&self, span: Duration) -> bool {
        let mut state = self.lock();
        state.has_thread = true;
        let waited = self.finished.wait_timeout_while(state, span, |state| !state.is_finished);
        waited.unwrap_or_else(PoisonError::into_inner).0.is_finished
    }
}

impl Completion {
    fn finish<R>(self, result: Result<R, Error>)
    where
        R: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let output: Output =
            Box::new(move |py: Python<'_>| result.map_err(error::to_python)?.into_py_any(py));
        self.0.lock().output = Some(output);
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_finished = true;
        let (waiter, has_thread) = (state.waiter.take(), state.has_thread);
        drop(state);
        if has_thread {
            self.0.finished.notify_all();
        }
        if let Some((finished, key)) = waiter {
            finished.push(key);
        }
    }
}

/// The longest delay of Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);
const NO_OUTPUT: &str = "the operation has no result: it was cancelled, or cmtp has a bug";

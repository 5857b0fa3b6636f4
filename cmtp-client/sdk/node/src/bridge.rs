//! Runs operations on a network thread, and returns their results to JavaScript in batches.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::{future, io, mem, thread};

use cmtp_sdk::js::{Invoked, Js};
use cmtp_sdk::{ConnectOptions, Connections, Error, Node};
use napi::bindgen_prelude::Unknown;
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Env, Status};
use napi_derive::napi;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;

use crate::value;

/// The operations of one JavaScript thread.
#[napi]
pub struct Bridge {
    operations: Operations,
    connections: Connections,
}

/// The options of [`Bridge::connect`].
#[napi(object, object_to_js = false)]
pub struct Settings {
    pub url: Option<String>,
    pub home: Option<String>,
    pub persona: Option<String>,
    pub token: Option<String>,
    pub login: bool,
}

#[napi]
impl Bridge {
    /// Creates a bridge that calls `wake` when [`Bridge::drain`] has results.
    #[napi(constructor)]
    pub fn new(wake: Wake) -> napi::Result<Self> {
        static RUNTIME: OnceLock<io::Result<Handle>> = OnceLock::new();
        let runtime = RUNTIME.get_or_init(start_runtime).as_ref().map_err(|error| {
            napi::Error::from_reason(format!("can't start the network thread: {error}"))
        })?;
        // The garbage collector drops handles on this thread, and some of them spawn a task then.
        mem::forget(runtime.enter());
        let shared = Shared { runtime, wake, queue: Mutex::default() };
        Ok(Self { operations: Operations(Arc::new(shared)), connections: Connections::default() })
    }

    /// Connects to a node.
    #[napi]
    pub fn connect(&self, settings: Settings) -> u32 {
        let Settings { url, home, persona, token, login } = settings;
        let home = home.map(Into::into);
        let connections = self.connections.clone();
        let options = ConnectOptions { url, home, persona, token, login, connections };
        self.operations.start(Node::connect(options))
    }

    /// Calls a method. Returns the number of its operation, or an object with `value` or `error`.
    #[napi]
    pub fn invoke<'env>(
        &self,
        env: &'env Env,
        handle: &value::Handle,
        method: String,
        arguments: Vec<Unknown<'env>>,
    ) -> napi::Result<Unknown<'env>> {
        let result = match handle.inner.invoke(&method, value::arguments(arguments)?) {
            Ok(Invoked::Operation(work)) => Js::Number(self.operations.start(work).into()),
            Ok(Invoked::Value(value)) => Js::object([("value", value)]),
            Err(error) => Js::object([("error", error.into())]),
        };
        value::result(result, env)
    }

    /// Returns three elements for each finished operation: its number, whether it succeeded, and
    /// its value or error.
    #[napi]
    pub fn drain<'env>(&self, env: &'env Env) -> napi::Result<Unknown<'env>> {
        let finished = mem::take(&mut self.operations.queue().finished);
        value::result(Js::List(finished), env)
    }

    /// Stops an operation. Its result may still arrive.
    #[napi]
    pub fn cancel(&self, operation: u32) {
        let task = self.operations.queue().running.remove(&operation);
        if let Some(task) = task {
            task.abort();
        }
    }

    /// Stops all operations, and blocks until the connections of this thread are closed.
    #[napi]
    pub fn close(&self) {
        let running = mem::take(&mut self.operations.queue().running);
        running.values().for_each(AbortHandle::abort);
        let (connections, (sender, closed)) = (self.connections.clone(), mpsc::channel::<()>());
        self.operations.0.runtime.spawn(async move {
            connections.close().await;
            drop(sender);
        });
        let _disconnected = closed.recv();
    }
}

/// A function that does not keep the process alive.
pub type Wake = ThreadsafeFunction<(), Unknown<'static>, (), Status, false, true>;

/// The side of a [`Bridge`] that starts operations.
#[derive(Clone)]
struct Operations(Arc<Shared>);

struct Shared {
    runtime: &'static Handle,
    wake: Wake,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    last: u32,
    running: HashMap<u32, AbortHandle>,
    finished: Vec<Js>,
}

impl Operations {
    /// Starts an operation and returns its number.
    fn start<T: Into<Js>>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> u32 {
        // The lock keeps the task from finishing before it is listed. The runtime never shuts
        // down, so `spawn` does not drop the task, which would lock again.
        let mut queue = self.queue();
        queue.last = queue.last.wrapping_add(1);
        let (number, operations) = (queue.last, self.clone());
        let task = self.0.runtime.spawn(async move {
            let mut completion = Completion { operations, number, result: None };
            completion.finish(work.await.map(Into::into));
        });
        queue.running.insert(number, task.abort_handle());
        number
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reports an operation's result when it is dropped, so that a panic leaves no promise pending.
struct Completion {
    operations: Operations,
    number: u32,
    result: Option<Result<Js, Error>>,
}

impl Completion {
    fn finish(&mut self, result: Result<Js, Error>) {
        self.result = Some(result);
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let (is_ok, value) = match self.result.take() {
            Some(Ok(value)) => (true, value),
            Some(Err(error)) => (false, error.into()),
            None => (false, Js::object([("message", "internal error in cmtp".into())])),
        };
        let mut queue = self.operations.queue();
        if queue.running.remove(&self.number).is_none() {
            return;
        }
        // One wake-up serves all results that arrive before JavaScript runs.
        let is_first = queue.finished.is_empty();
        queue.finished.extend([Js::Number(self.number.into()), is_ok.into(), value]);
        drop(queue);
        if is_first {
            // This fails only if the JavaScript thread has ended.
            let _ended = self.operations.0.wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }
}

/// One thread serves all connections, because handing a connection's work between threads costs
/// more than it gains.
fn start_runtime() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
    let handle = runtime.handle().clone();
    let run = move || runtime.block_on(future::pending::<()>());
    thread::Builder::new().name("cmtp".to_owned()).stack_size(STACK_BYTES).spawn(run)?;
    Ok(handle)
}

/// As much as a main thread has. Debug builds move large futures through the stack.
const STACK_BYTES: usize = 8 << 20;

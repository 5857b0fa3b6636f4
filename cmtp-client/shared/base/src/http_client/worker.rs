//! The thread of an HTTP client.

use std::io;

use reqwest::Client;
use tokio::runtime::{Builder, Handle, Runtime};

/// A client, and the runtime of its connections.
#[derive(Debug)]
pub(super) struct Worker {
    pub(super) client: Client,
    pub(super) handle: Handle,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

impl Worker {
    pub(super) fn start(client: Client) -> io::Result<Self> {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("cmtp-http").enable_all().build()?;
        Ok(Self { client, handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // A plain drop waits for the thread, and panics in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

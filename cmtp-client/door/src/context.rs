//! The state that all requests of a gateway share.

use std::sync::{Arc, Weak};

use cmtp_client_core::in_process::ErrorLog;
use futures::FutureExt;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::memory::Memory;
use crate::recent::Recent;
use crate::scope::Scope;
use crate::warnings::Warnings;

/// The parts of a gateway that all of its mappings use.
#[derive(Debug)]
pub(super) struct Context {
    pub(super) scope: Scope,
    pub(super) memory: Arc<Memory>,
    pub(super) recent: Recent,
    pub(super) warnings: Warnings,
    pub(super) errors: ErrorLog,
    /// The exchanges that continue after their HTTP client has left.
    pub(super) tasks: TaskTracker,
    pub(super) closing: CancellationToken,
    /// Cancelled with `closing`, or before it, to cut the conversations.
    pub(super) stopping: CancellationToken,
    pub(super) gateway: Weak<dyn Send + Sync>,
}

impl Context {
    /// Keeps the gateway alive during an exchange, and makes `Gateway::close` wait for it.
    pub(super) fn track<F: Future>(&self, exchange: F) -> impl Future<Output = F::Output> + use<F> {
        let gateway = self.gateway.upgrade();
        self.tasks.track_future(exchange.inspect(move |_| drop(gateway)))
    }
}

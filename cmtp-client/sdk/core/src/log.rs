//! Ends the subscriptions and API calls of a node whose log shrank or forked.

use std::sync::Arc;

use cmtp_client::{KnownLogs, LogBroken, UntrustedLog};
use cmtp_codec::PublicKey;
use tokio::sync::watch;

use crate::error::{Error, ErrorKind};

/// The result of comparing a node's log with the checkpoint in the home directory.
///
/// The client compares them on every connection, after the node has accepted a token.
#[derive(Clone, Debug)]
pub(crate) struct LogGuard {
    node: PublicKey,
    inconsistency: watch::Receiver<Option<Arc<LogBroken>>>,
}

impl LogGuard {
    pub(crate) fn new(logs: &KnownLogs, node: PublicKey) -> Self {
        Self { node, inconsistency: logs.inconsistency() }
    }

    /// [QUI-28] A client MUST inform its user of an inconsistent log.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let Some(broken) = self.inconsistency.borrow().clone() else { return Ok(()) };
        Err(Error::new(
            ErrorKind::Untrusted,
            UntrustedLog::Inconsistent { node: self.node, broken },
        ))
    }

    /// Waits for an inconsistency. Returns `false` if the client is dropped first.
    pub(crate) async fn wait_until_broken(mut self) -> bool {
        self.inconsistency.wait_for(Option::is_some).await.is_ok()
    }
}

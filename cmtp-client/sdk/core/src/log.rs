//! Ends the subscriptions and API calls of a node whose log shrank or forked.

use std::sync::Arc;

use cmtp_client::{KnownLogs, LogBroken, UntrustedLog};
use tokio::sync::watch;

use crate::error::{Error, ErrorKind};

/// The result of comparing a node's log with the checkpoint in the home directory.
///
/// The client compares them on every connection, after the node has accepted a token.
/// The default finds no inconsistency, for a caller that does not follow the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogGuard(Option<watch::Receiver<Option<Arc<LogBroken>>>>);

impl LogGuard {
    pub(crate) fn new(logs: &KnownLogs) -> Self {
        Self(Some(logs.inconsistency()))
    }

    /// [QUI-28] A client MUST inform its user of an inconsistent log.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let Some(inconsistency) = &self.0 else { return Ok(()) };
        let Some(broken) = inconsistency.borrow().clone() else { return Ok(()) };
        Err(Error::new(
            ErrorKind::Untrusted,
            UntrustedLog::Inconsistent { node: broken.node, broken },
        ))
    }

    /// Waits for an inconsistency. Returns `false` if the client is dropped first.
    pub(crate) async fn wait_until_broken(self) -> bool {
        let Some(mut inconsistency) = self.0 else { return false };
        inconsistency.wait_for(Option::is_some).await.is_ok()
    }
}

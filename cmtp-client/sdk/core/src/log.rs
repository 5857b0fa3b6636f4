//! Stops the use of a node whose log shrank or forked.

use std::sync::Arc;
use std::time::Duration;

use cmtp_client::{Channel, ChannelError, KnownLogs, LogBroken, Request};
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::binding;
use tokio::sync::watch;
use tokio::time::timeout;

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
    /// Waits for the first comparison if a checkpoint is stored, so that no write precedes it.
    pub(crate) async fn start(
        channel: &Channel,
        logs: &KnownLogs,
        node: PublicKey,
    ) -> Result<Self, Error> {
        let guard = Self { node, inconsistency: logs.inconsistency() };
        if logs.last(&node).is_ok_and(|known| known.is_some()) {
            let compared = compare(channel).await;
            guard.check().and(compared)?;
        }
        Ok(guard)
    }

    /// [QUI-28] A client MUST inform its user of an inconsistent log.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let Some(broken) = self.inconsistency.borrow().clone() else { return Ok(()) };
        let message = format!(
            "the node's log is inconsistent: {broken}. If its operator confirms a restore from a \
             backup, run `cmtp audit accept {}` and connect again",
            self.node
        );
        Err(Error::new(ErrorKind::Untrusted, message))
    }

    /// Waits for an inconsistency. Returns `false` if the client is dropped first.
    pub(crate) async fn wait_until_broken(mut self) -> bool {
        self.inconsistency.wait_for(Option::is_some).await.is_ok()
    }
}

/// Has the node accept a token, and waits until the client has its checkpoint.
async fn compare(channel: &Channel) -> Result<(), Error> {
    let failed = |error| Error::of_channel(&ChannelError::from(error), false);
    let connection = channel.connect().await.map_err(failed)?;
    // Every caller with a token may read this target.
    let read = Request::new(Fqmn::parse(binding::LOG_CHECKPOINT).map_err(Error::usage)?);
    // The user's first request reports a missing session or a lost connection.
    if !connection.call(read).await.is_ok_and(|answer| answer.is_success()) {
        return Ok(());
    }
    timeout(CHECKPOINT_TIMEOUT, connection.log_seen()).await.map(drop).map_err(|_elapsed| {
        let message = "the node did not prove that its log only grew since the last connection; \
                       do not rely on it until it does";
        Error::new(ErrorKind::Untrusted, message)
    })
}

/// As long as a request may take. The comparison includes a synced write to the home directory.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);

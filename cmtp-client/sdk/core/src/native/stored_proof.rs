//! The proof of an API call, in the door's store.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use cmtp_client::door::ProofFile;
use cmtp_spec::limits;
use tokio::fs;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::error::Error;

/// The file with the proof of one exchange.
#[derive(Clone, Debug)]
pub struct StoredProof {
    id: Uuid,
    directory: PathBuf,
    /// Whether the door has finished with the file. The sender ends with the response's body.
    is_finished: watch::Receiver<bool>,
}

/// Tells a [`StoredProof`] that its response has ended. Dropping it means that the reader has left.
#[derive(Debug)]
pub(crate) struct Progress(watch::Sender<bool>);

impl StoredProof {
    pub(crate) const fn new(
        id: Uuid,
        directory: PathBuf,
        is_finished: watch::Receiver<bool>,
    ) -> Self {
        Self { id, directory, is_finished }
    }

    /// Returns the message id.
    pub fn id(&self) -> String {
        self.id.to_string()
    }

    /// Returns the path of the file. That of a stream exists once the stream has ended.
    pub fn path(&self) -> PathBuf {
        self.directory.join(ProofFile::name(self.id, true))
    }

    /// Reads the file. If a stream was closed early, this waits for the node's final seal.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) while the response is open, or if the exchange
    /// has no complete proof.
    pub async fn read(&self) -> Result<Vec<u8>, Error> {
        let (path, deadline) = (self.path(), Instant::now() + SEAL_TIMEOUT);
        let partial = self.directory.join(ProofFile::name(self.id, false));
        loop {
            let is_finished = *self.is_finished.borrow();
            let is_open = !is_finished && self.is_finished.has_changed().is_ok();
            // Checked first, because the door renames it.
            let has_part = !is_finished && fs::try_exists(&partial).await.unwrap_or_default();
            let error = match fs::read(&path).await {
                Ok(proof) => return Ok(proof),
                Err(error) => error,
            };
            if error.kind() != io::ErrorKind::NotFound {
                return Err(Error::usage(format!("can't read {}: {error}", path.display())));
            }
            if is_open {
                return Err(Error::usage(
                    "the response is still open; read it to its end or close it, then get its proof",
                ));
            }
            if !has_part || Instant::now() >= deadline {
                return Err(Error::usage(format!(
                    "{} does not exist: the node did not complete this exchange, or its proof was \
                     removed",
                    path.display()
                )));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Progress {
    pub(crate) fn new(is_finished: bool) -> Self {
        Self(watch::Sender::new(is_finished))
    }

    pub(crate) fn observer(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    pub(crate) fn finish(&self) {
        self.0.send_replace(true);
    }
}

/// The door's wait for the final seal of a stream that its client has left, and time to sync it.
const SEAL_TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE + 5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

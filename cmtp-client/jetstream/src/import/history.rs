//! Detects that the node was restored from a backup, and so may have lost events whose messages are
//! acknowledged.
//!
//! A restored node starts a new log. A node that was not told of the restore is detected because it
//! reuses event numbers. Neither check needs permission to read the channel.

use std::cell::Cell;
use std::collections::HashMap;

use cmtp_client_core::{Answer, Channel, Request};
use cmtp_codec::Fqmn;
use cmtp_codec::log::{Growth, parse_log_origin};
use cmtp_spec::{FieldIndex, Status, binding};

use crate::error::BridgeError;
use crate::import::VALID;
use crate::import::consumer::number;

/// The import's record of the node's history. Concurrent writes share it.
#[derive(Default)]
pub(super) struct RestoreDetector {
    /// The number of the node's log.
    log: Cell<Option<u64>>,
    /// The highest event number that a write got.
    last_event: Cell<u64>,
    is_restored: Cell<bool>,
    /// The channel's count of reconnects when the log was last checked.
    checked: Cell<Option<u64>>,
}

impl RestoreDetector {
    pub(super) const fn is_restored(&self) -> bool {
        self.is_restored.get()
    }

    pub(super) const fn last_event(&self) -> u64 {
        self.last_event.get()
    }

    /// Waits for a connection, and checks the node's log once for each.
    ///
    /// A write that is in flight during a restore can't bypass this: it expires before the restored
    /// node accepts writes.
    pub(super) async fn check(&self, channel: &Channel) -> Result<(), BridgeError> {
        channel.connect_within(VALID).await.map_err(BridgeError::Read)?;
        let connection = channel.reconnects();
        if self.checked.get() == Some(connection) {
            return Ok(());
        }
        // [LOG-10] Every caller with a token may request this. A node without a log returns 501.
        let target = Fqmn::parse(binding::LOG_CHECKPOINT).map_err(BridgeError::InvalidTarget)?;
        let request = Request::new(target).valid_for(VALID);
        let response = channel.call(request).await.map_err(BridgeError::Read)?;
        match response.refused_at() {
            None => self.saw_log(log_of(&response).ok_or(BridgeError::InvalidCheckpoint)?),
            Some(_) if response.status() == Status::NOT_IMPLEMENTED => {}
            Some(_) => return Err(BridgeError::Rejected(Box::new(response))),
        }
        self.checked.set(Some(connection));
        Ok(())
    }

    /// Checks the number that a write got. `before` is [`RestoreDetector::last_event`] from before
    /// it was sent.
    pub(super) fn published(&self, before: u64, response: &Answer) {
        let Some(event) = response.number(FieldIndex::SEQUENCE) else { return };
        if event <= before && !response.is_recorded() {
            self.is_restored.set(true);
        }
        self.last_event.set(self.last_event().max(event));
    }

    /// Adds what an earlier run has written to a consumer's metadata.
    pub(super) fn read(&self, metadata: &HashMap<String, String>) {
        if let Some(log) = number(metadata, LOG) {
            self.saw_log(log);
        }
        self.last_event.set(self.last_event().max(number(metadata, EVENT).unwrap_or_default()));
        self.is_restored.set(self.is_restored() || metadata.contains_key(RESTORED));
    }

    pub(super) fn write(&self, metadata: &mut HashMap<String, String>) {
        metadata.extend(self.log.get().map(|log| (LOG.to_owned(), log.to_string())));
        metadata.insert(EVENT.to_owned(), self.last_event().to_string());
        metadata.extend(self.is_restored().then(|| (RESTORED.to_owned(), "true".to_owned())));
    }

    /// Whether the metadata lacks something that a restart needs to detect a restore.
    pub(super) fn is_unsaved(&self, metadata: &HashMap<String, String>) -> bool {
        self.is_restored() != metadata.contains_key(RESTORED)
            || self.log.get().is_some() && !metadata.contains_key(LOG)
    }

    fn saw_log(&self, log: u64) {
        if self.log.replace(Some(log)).is_some_and(|known| known != log) {
            self.is_restored.set(true);
        }
    }
}

/// Returns the log number in a response to `0xI:log:checkpoint`, which the node signs as a whole.
fn log_of(response: &Answer) -> Option<u64> {
    let growth = Growth::parse(str::from_utf8(&response.body()?).ok()?).ok()?;
    parse_log_origin(&growth.checkpoint.untrusted().origin).map(|(_node, log)| log.into())
}

/// Keys of the consumer's metadata.
const LOG: &str = "cmtp-log";
const EVENT: &str = "cmtp-event";
const RESTORED: &str = "cmtp-restored";

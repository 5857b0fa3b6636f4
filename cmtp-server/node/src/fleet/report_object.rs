//! [FLT-15] The object with a node's report. A start and a retirement both replace it, so only one succeeds.
//!
//! Everything here blocks.

use std::time::Duration;

use bytes::Bytes;
use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Object};
use cmtp_codec::fleet::Certificate;
use cmtp_codec::{KeyList, PublicKey, Signature, SigningKey, Verified};
use cmtp_server_store::clock;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{KeyUse, SECOND, uses};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::fleet::Pace;
use crate::fleet::report::{NodeReport, StoredReport};

/// The object as it was read, whatever it holds.
pub struct ReportObject {
    node: NodeArchive,
    object: Option<Object>,
}

/// [FLT-14] The text of a report. The time gives each one its own ETag.
#[derive(Serialize, Deserialize)]
struct Text<R> {
    #[serde(flatten)]
    report: R,
    time: u64,
}

impl ReportObject {
    /// Its name among the node's keys.
    pub const NAME: &'static str = "report";

    pub fn read(node: &NodeArchive) -> Result<Self, ArchiveError> {
        Ok(Self { node: node.clone(), object: node.keys.get_signed(Self::NAME)? })
    }

    /// Reads it in order to replace it.
    pub fn read_to_replace(node: &NodeArchive) -> Result<Self, ArchiveError> {
        Ok(Self { node: node.clone(), object: node.keys.get_to_replace(Self::NAME)? })
    }

    /// Creates an empty object if there was none, so that the node's silence has a start.
    pub fn create_if_missing(&self) -> Result<(), ArchiveError> {
        if self.object.is_some() {
            return Ok(());
        }
        match self.replace(Bytes::new()) {
            Err(ArchiveError::Conflict { .. }) => Ok(()),
            written => written,
        }
    }

    /// Returns how long it has been unchanged at the time `now` of the storage's clock, or zero if it is missing.
    pub fn age(&self, now: u64) -> Duration {
        Duration::from_micros(self.object.as_ref().map_or(0, |it| now.saturating_sub(it.modified)))
    }

    /// [FLT-17] Returns the age from which its node counts as gone, in a fleet with this `pace`.
    pub fn silence(&self, pace: Pace) -> Duration {
        let own = self.report().map(|it| it.report.silence);
        own.unwrap_or(pace).max(pace).silence()
    }

    /// Records that the node is starting, if this is the report of a stop. A node that never gets to serve
    /// must not replace that report.
    pub(super) fn mark_start(&self) -> Result<(), ArchiveError> {
        match self.stop_time() {
            Some(time) => self.node.keys.put(START_MARK, time).map(drop),
            None => Ok(()),
        }
    }

    /// Returns whether it is the report of a stop, after which the node has tried to start.
    pub fn has_start_mark(&self) -> Result<bool, ArchiveError> {
        let Some(time) = self.stop_time() else { return Ok(false) };
        Ok(self.node.keys.get_signed(START_MARK)?.is_some_and(|it| it.bytes == time.as_bytes()))
    }

    fn stop_time(&self) -> Option<String> {
        self.report().filter(|it| it.report.stopped_at.is_some()).map(|it| it.time.to_string())
    }

    /// [FLT-14] Returns the report, if the node has signed it. Anyone who can write to the bucket could
    /// otherwise close an erasure.
    pub fn report(&self) -> Option<StoredReport> {
        let [_, signature, text, _] = self.lines();
        let list = self.key_list()?;
        let signature = read_signature(signature)?;
        let mut keys =
            list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER && !list.is_marked(&it.key));
        keys.find(|it| it.key.verify(uses::FLEET_REPORT, text, &signature).is_ok())?;
        let Text { report, time } = serde_json::from_slice(text).ok()?;
        Some(StoredReport { report, time, certificate: Certificate::of(&list) })
    }

    /// Returns its key list, if the node's root key has signed that.
    pub fn key_list(&self) -> Option<Verified<KeyList>> {
        let [list, ..] = self.lines();
        let list = KeyList::from_bytes(BASE64.decode(list).ok()?).ok()?.verify().ok();
        list.filter(|list| list.root == self.node.did)
    }

    /// Replaces it with a report, or fails if it has changed.
    pub(super) fn write(&self, report: &NodeReport, keys: &NodeKeys) -> Result<(), ArchiveError> {
        let text = serde_json::to_string(&Text { report, time: clock::now() }).unwrap_or_default();
        let signature =
            BASE64.encode(&keys.layer_key().sign(uses::FLEET_REPORT, text.as_bytes()).0);
        let list = BASE64.encode(&keys.list().to_bytes());
        self.replace(format!("{list}\n{signature}\n{text}").into())
    }

    /// Returns whether `fleet` has signed it, so that the node never starts again.
    pub fn is_countersigned(&self, fleet: &PublicKey) -> bool {
        let [.., signature] = self.lines();
        read_signature(signature)
            .is_some_and(|it| fleet.verify(uses::FLEET_REPORT, &self.node.did.0, &it).is_ok())
    }

    /// Returns the time by the storage's clock by which `fleet` had signed it, if it has.
    pub fn closed_at(&self, fleet: &PublicKey) -> Option<u64> {
        Some(self.modified()? + SECOND).filter(|_| self.is_countersigned(fleet))
    }

    /// Returns the time of its last change by the storage's clock, which has whole seconds.
    pub(super) fn modified(&self) -> Option<u64> {
        self.object.as_ref().map(|it| it.modified)
    }

    /// Adds the signature of `fleet`. Returns `false` if the node has replaced the object.
    pub fn countersign(&self, fleet: &SigningKey) -> Result<bool, ArchiveError> {
        let signature = BASE64.encode(&fleet.sign(uses::FLEET_REPORT, &self.node.did.0).0);
        let mut lines = self.report().map(|_| self.lines()).unwrap_or_default();
        lines[3] = signature.as_bytes();
        match self.replace(lines.join(&b'\n').into()) {
            // An earlier attempt may have succeeded.
            Err(ArchiveError::Conflict { .. }) => {
                Ok(Self::read(&self.node)?.is_countersigned(&fleet.public()))
            }
            written => written.map(|()| true),
        }
    }

    /// Returns its four lines. A missing one is empty.
    fn lines(&self) -> [&[u8]; 4] {
        let bytes = self.object.as_ref().map_or(&[][..], |it| &it.bytes);
        let mut lines = bytes.splitn(4, |byte| *byte == b'\n');
        std::array::from_fn(|_| lines.next().unwrap_or_default())
    }

    /// [FLT-14] With the condition, neither a retirement nor a late request overwrites the wrong report.
    fn replace(&self, content: Bytes) -> Result<(), ArchiveError> {
        self.node
            .keys
            .replace(Self::NAME, content, self.object.as_ref().map(|it| &it.tag))
            .map(drop)
    }
}

fn read_signature(line: &[u8]) -> Option<Signature> {
    Some(Signature(BASE64.decode(line).ok()?.try_into().ok()?))
}

const START_MARK: &str = "start";

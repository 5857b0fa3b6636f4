//! The object in which a node tells its fleet about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client::archive::{ArchiveError, NodeArchive, Object};
use cmtp_codec::fleet::{Certificate, NodeState};
use cmtp_codec::{KeyList, PublicKey, Signature, SigningKey};
use cmtp_spec::{KeyUse, uses};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::node_keys::NodeKeys;
use crate::storage::archive::UploadError;

/// A node's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub(crate) name: String,
    /// The number of its log.
    pub(crate) log: u32,
    /// The number of its entries, if it has archived them all and exited.
    pub(crate) stopped_at: Option<u64>,
    /// The digest of the keys of each API.
    pub(crate) api_keys: BTreeMap<String, String>,
    /// The digest of its policy files.
    pub(crate) policies: Option<String>,
    /// The open erasure orders that its journal and archive have done, each with the number of messages.
    pub(crate) erased: BTreeMap<String, u64>,
    /// The reason why an upload or an erasure fails.
    pub(crate) trouble: Option<String>,
}

/// A report that its node has signed.
pub(crate) struct StoredReport {
    pub(crate) report: NodeReport,
    /// The node's time when it signed, in microseconds since 1970.
    pub(crate) time: u64,
    pub(crate) certificate: Option<Certificate>,
    /// [FLT-15] Whether the node's fleet has signed it too, so that the node never starts again.
    pub(crate) is_countersigned: bool,
    /// The line that the node has signed.
    text: Bytes,
    object: Object,
}

/// [FLT-14] The text of a report. The time gives each one its own ETag.
#[derive(Serialize, Deserialize)]
struct Text<R> {
    #[serde(flatten)]
    report: R,
    time: u64,
}

impl NodeReport {
    /// The name of its object among the node's keys.
    pub(crate) const OBJECT: &'static str = "report";

    /// The time after which a running node repeats its report.
    pub(super) const INTERVAL: Duration = Duration::from_secs(20);
    /// The age of a report from which its node counts as gone.
    pub(crate) const SILENCE: Duration = Duration::from_secs(90);

    /// The value in `api_keys` for a file that cannot be read.
    pub(crate) const INVALID_KEYS: &'static str = "invalid";

    /// Returns the node's last report, if it has signed that. Blocks.
    pub(crate) fn read(node: &NodeArchive) -> Result<Option<StoredReport>, ArchiveError> {
        let object = node.keys.get_signed(Self::OBJECT)?;
        Ok(object.and_then(|object| StoredReport::verify(object, &node.did)))
    }

    /// [FLT-15] Returns how long the object has been unchanged at the storage's time `now`, whatever it holds.
    /// In place of a missing one it creates an empty one, which a running node replaces. Blocks.
    pub(crate) fn silence(node: &NodeArchive, now: u64) -> Result<Duration, ArchiveError> {
        if let Some(object) = Self::object_to_replace(node)? {
            return Ok(age(&object, now));
        }
        match node.keys.replace(Self::OBJECT, "", None) {
            Ok(_) | Err(ArchiveError::Conflict { .. }) => Ok(Duration::ZERO),
            Err(error) => Err(error),
        }
    }

    /// Replaces the node's last report, unless its fleet has countersigned that. Blocks.
    pub(super) fn write(&self, node: &NodeArchive, keys: &NodeKeys) -> Result<(), UploadError> {
        let text = Text { report: self, time: clock::now() };
        let text = serde_json::to_string(&text).unwrap_or_default();
        let signature =
            BASE64.encode(&keys.layer_key().sign(uses::FLEET_REPORT, text.as_bytes()).0);
        let list = BASE64.encode(&keys.list().to_bytes());
        let content = format!("{list}\n{signature}\n{text}");
        let last = Self::object_to_replace(node)?;
        let tag = last.as_ref().map(|it| it.tag.clone());
        let last = last.and_then(|it| StoredReport::verify(it, &node.did));
        if last.is_some_and(|it| it.is_countersigned) {
            return Err(UploadError::Retired(NodeState::Retired.as_str()));
        }
        // [FLT-14] With the condition, neither a retirement nor a late request overwrites the wrong report.
        Ok(node.keys.replace(Self::OBJECT, content, tag.as_ref()).map(drop)?)
    }

    /// Reads the object. One that is too large has no tag for a condition, so it is deleted.
    fn object_to_replace(node: &NodeArchive) -> Result<Option<Object>, ArchiveError> {
        match node.keys.get(Self::OBJECT) {
            Err(ArchiveError::Damaged { .. }) => {
                node.keys.delete([Self::OBJECT.to_owned()]).map(|()| None)
            }
            read => read,
        }
    }
}

impl StoredReport {
    /// Returns its age at the time `now` of the storage's clock.
    pub(crate) const fn age(&self, now: u64) -> Duration {
        age(&self.object, now)
    }

    /// [FLT-15] Returns whether it is of a stop, and the node is `known` to have later entries.
    pub(crate) fn is_outdated(&self, known: u64) -> bool {
        self.report.stopped_at.is_some_and(|size| size < known)
    }

    /// [FLT-15] Adds the signature of the `fleet`. Returns `false` if the node has replaced the report. Blocks.
    pub(crate) fn countersign(
        &self,
        node: &NodeArchive,
        fleet: &SigningKey,
    ) -> Result<bool, ArchiveError> {
        let signature = BASE64.encode(&fleet.sign(uses::FLEET_REPORT, &self.text).0);
        let mut lines = Vec::from_iter(self.object.bytes.split(|byte| *byte == b'\n').take(3));
        lines.push(signature.as_bytes());
        match node.keys.replace(NodeReport::OBJECT, lines.join(&b'\n'), Some(&self.object.tag)) {
            // An earlier attempt may have succeeded.
            Err(ArchiveError::Conflict { .. }) => Ok(NodeReport::read(node)?
                .is_some_and(|it| it.is_countersigned && it.text == self.text)),
            written => written.map(|_tag| true),
        }
    }

    /// [FLT-14] Anyone who can write to the bucket could otherwise close an erasure.
    fn verify(object: Object, did: &PublicKey) -> Option<Self> {
        let read_signature = |line| Some(Signature(BASE64.decode(line).ok()?.try_into().ok()?));
        let mut lines = object.bytes.splitn(4, |byte| *byte == b'\n');
        let list = KeyList::from_bytes(BASE64.decode(lines.next()?).ok()?).ok()?.verify().ok()?;
        let signature = read_signature(lines.next()?)?;
        let text = object.bytes.slice_ref(lines.next().filter(|_| list.root == *did)?);
        let has_signed =
            |key: &PublicKey, signature| key.verify(uses::FLEET_REPORT, &text, signature).is_ok();
        let mut keys =
            list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER && !list.is_marked(&it.key));
        keys.find(|it| has_signed(&it.key, &signature))?;
        let certificate = Certificate::of(&list);
        let countersignature = lines.next().and_then(read_signature);
        let is_countersigned = certificate
            .as_ref()
            .zip(countersignature.as_ref())
            .is_some_and(|(certificate, signature)| has_signed(&certificate.fleet, signature));
        let Text { report, time } = serde_json::from_slice(&text).ok()?;
        Some(Self { report, time, certificate, is_countersigned, text, object })
    }
}

const fn age(object: &Object, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(object.modified))
}

//! The object in which a node tells its fleet about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use cmtp_client::archive::{ArchiveError, NodeArchive, Object};
use cmtp_codec::fleet::Certificate;
use cmtp_codec::{KeyList, PublicKey, Signature};
use cmtp_spec::{KeyUse, uses};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::node_keys::NodeKeys;

/// A node's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub(crate) name: String,
    /// The number of its log.
    pub(crate) log: u32,
    /// Whether it has archived every entry, and exited.
    pub(crate) is_stopped: bool,
    /// The digest of the keys of each API.
    pub(crate) api_keys: BTreeMap<String, String>,
    /// The open erasure orders that its journal and archive have done, each with the number of messages.
    pub(crate) erased: BTreeMap<String, u64>,
    /// The reason why an upload or an erasure fails.
    pub(crate) trouble: Option<String>,
}

/// A report that its node has signed.
pub(crate) struct StoredReport {
    pub(crate) report: NodeReport,
    pub(crate) certificate: Option<Certificate>,
    /// The time of its upload by the storage's clock, in microseconds since 1970.
    time: u64,
}

impl NodeReport {
    /// The time after which a running node repeats its report.
    pub(super) const INTERVAL: Duration = Duration::from_secs(20);
    /// The age of a report from which its node counts as gone.
    pub(crate) const SILENCE: Duration = Duration::from_secs(90);

    /// The value in `api_keys` for a file that cannot be read.
    pub(crate) const INVALID_KEYS: &'static str = "invalid";

    /// Returns the node's last report, if it has signed that. Blocks.
    pub(crate) fn read(node: &NodeArchive) -> Result<Option<StoredReport>, ArchiveError> {
        match node.keys.get(OBJECT) {
            Err(ArchiveError::Damaged { .. }) => Ok(None),
            read => Ok(read?.and_then(|object| StoredReport::verify(&object, &node.did))),
        }
    }

    pub(super) fn write(&self, node: &NodeArchive, keys: &NodeKeys) -> Result<(), ArchiveError> {
        let text = serde_json::to_string(self).unwrap_or_default();
        let signature =
            BASE64.encode(&keys.layer_key().sign(uses::FLEET_REPORT, text.as_bytes()).0);
        let list = BASE64.encode(&keys.list().to_bytes());
        node.keys.put(OBJECT, format!("{list}\n{signature}\n{text}")).map(drop)
    }
}

impl StoredReport {
    /// Returns its age at the time `now`.
    pub(crate) const fn age(&self, now: u64) -> Duration {
        Duration::from_micros(now.saturating_sub(self.time))
    }

    /// [FLT-14] Anyone who can write to the bucket could otherwise close an erasure.
    fn verify(object: &Object, did: &PublicKey) -> Option<Self> {
        let mut lines = object.bytes.splitn(3, |byte| *byte == b'\n');
        let list = KeyList::from_bytes(BASE64.decode(lines.next()?).ok()?).ok()?.verify().ok()?;
        let signature = Signature(BASE64.decode(lines.next()?).ok()?.try_into().ok()?);
        let text = lines.next().filter(|_| list.root == *did)?;
        let mut keys =
            list.keys.iter().filter(|it| it.key_use == KeyUse::LAYER && !list.is_marked(&it.key));
        keys.find(|it| it.key.verify(uses::FLEET_REPORT, text, &signature).is_ok())?;
        let report = serde_json::from_slice(text).ok()?;
        Some(Self { report, certificate: Certificate::of(&list), time: object.modified })
    }
}

const OBJECT: &str = "report";

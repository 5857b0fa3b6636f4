//! The facts that a node tells its fleet about itself.

use std::collections::BTreeMap;

use cmtp_codec::fleet::Certificate;
use serde::{Deserialize, Serialize};

use crate::fleet::Pace;

/// A node's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    pub name: String,
    /// The number of its log.
    pub log: u32,
    /// The number of its entries, if it has archived them all and exited.
    pub stopped_at: Option<u64>,
    /// The digest of the keys of each API.
    pub api_keys: BTreeMap<String, String>,
    /// The digest of its policy files.
    pub policies: Option<String>,
    /// The digest of the paths that its routes withhold. A stored report may lack it.
    pub withheld: Option<String>,
    /// The open erasure orders that its journal and archive have done, each with the number of messages.
    pub erased: BTreeMap<String, u64>,
    /// The reason why an upload or an erasure fails, or erased keys may exist.
    pub trouble: Option<String>,
    /// Whether an entry has waited long for its upload, as after an outage.
    #[serde(default)]
    pub is_behind: bool,
    /// The silence that its lease is from. The stored report of a stopped node may lack it.
    #[serde(default)]
    pub silence: Pace,
    /// The digest of the blocks that it has applied.
    pub blocks: Option<String>,
    /// [ISS-33] The forms of the users' IDs with which it has last served. A stored report may lack them.
    pub(crate) user_ids: Option<Vec<String>>,
    /// Until it is certified, the keys that it has removed from its team as a single node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// For the orders in `erased`, the messages that it could not search, and that the preview did not have.
    #[serde(default)]
    pub unsearched: BTreeMap<String, Vec<u64>>,
    /// [ARC-19] The time since which it has found its whole archive free of erased keys, in microseconds since 1970.
    pub keys_checked: Option<u64>,
}

/// A report that its node has signed.
pub struct StoredReport {
    pub report: NodeReport,
    /// The node's time when it signed, in microseconds since 1970.
    pub time: u64,
    pub certificate: Option<Certificate>,
}

impl NodeReport {
    /// The value in `api_keys` for a file that cannot be read.
    pub const INVALID_KEYS: &'static str = "invalid";

    /// [FLT-15] Returns whether it is of a stop, and the node is `known` to have later entries.
    pub fn is_outdated(&self, known: u64) -> bool {
        self.stopped_at.is_some_and(|size| size < known)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn a_stored_report_without_a_silence_is_read() {
        let stored = r#"{"name":"a","log":0,"stopped_at":7,"api_keys":{},"erased":{}}"#;
        let report: NodeReport = serde_json::from_str(stored).unwrap();
        assert_eq!((report.stopped_at, report.silence), (Some(7), Pace::DEFAULT));
    }
}

//! The object in which a node tells its fleet about itself.

use std::collections::BTreeMap;
use std::time::Duration;

use cmtp_client::archive::{ArchiveError, NodeArchive};
use serde::{Deserialize, Serialize};

use crate::clock;

/// A node's report. It is not signed, so it earns the node nothing.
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

impl NodeReport {
    /// The time after which a running node repeats its report.
    pub(super) const INTERVAL: Duration = Duration::from_secs(20);
    /// The age of a report from which its node counts as gone.
    pub(crate) const SILENCE: Duration = Duration::from_secs(90);

    /// Returns the node's last valid report, and its age. Blocks.
    pub(crate) fn read(node: &NodeArchive) -> Result<Option<(Self, Duration)>, ArchiveError> {
        let Some(object) = node.keys.get(OBJECT)? else { return Ok(None) };
        let age = Duration::from_micros(clock::now().saturating_sub(object.modified));
        Ok(serde_json::from_slice(&object.bytes).ok().map(|report| (report, age)))
    }

    pub(super) fn write(&self, node: &NodeArchive) -> Result<(), ArchiveError> {
        node.keys.put(OBJECT, serde_json::to_vec(self).unwrap_or_default()).map(drop)
    }
}

const OBJECT: &str = "report";

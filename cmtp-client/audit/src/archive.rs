//! Archives in S3-compatible storage: `cmtp-spec/spec/37-fleet.md`.
//!
//! This module names and reads the objects, and the node writes them. Every call blocks, so none may be
//! made from an async task. Start from [`Archive`].

mod bucket;
mod error;
mod head;
mod head_check;
mod node;
mod part;
mod reader;
mod seek;
mod transport;
mod variables;

use cmtp_base::BucketUrl;
use cmtp_codec::fleet::{Pin, Roster};
use cmtp_codec::{PublicKey, Verified};

pub use crate::archive::bucket::{Bucket, Object, Tag};
pub use crate::archive::error::ArchiveError;
pub use crate::archive::head::{HeadBuilder, PartHead};
pub use crate::archive::head_check::HeadCheck;
pub use crate::archive::node::{ListedPart, NodeArchive};
pub use crate::archive::part::{Part, PartKind};
pub use crate::archive::reader::PartReader;
pub use crate::archive::seek::{Seeker, Start};

/// The subdirectory of a data directory with the node's facts about its archive.
pub const STATE_DIRECTORY: &str = "s3";
/// The file in [`STATE_DIRECTORY`] that marks the result of a rehearsed restore.
pub const TEST_MARK: &str = "test";

/// The journals of one node or of a fleet.
#[derive(Clone, Debug)]
pub struct Archive {
    /// The place of everything that an auditor needs to check the logs.
    pub records: Bucket,
    /// The place of the records' keys. It may be the same.
    pub keys: Bucket,
}

/// A roster, and the object that it was read from.
#[derive(Clone, Debug)]
pub struct StoredRoster {
    /// The roster, which the key that it names has signed.
    pub roster: Verified<Roster>,
    /// The object.
    pub object: Object,
}

/// The nodes of an archive.
#[derive(Clone, Debug)]
pub struct Contents {
    /// The roster, if they are a fleet.
    pub roster: Option<StoredRoster>,
    /// The nodes of the roster, or else all that have objects.
    pub nodes: Vec<NodeArchive>,
}

impl Archive {
    /// The name of a fleet's roster.
    pub const ROSTER: &'static str = "fleet/roster";
    /// The directory with one subdirectory for each node.
    pub const NODES: &'static str = "nodes";

    /// Prepares the clients, without contacting the storage. `keys` defaults to `records`.
    ///
    /// # Errors
    /// If the settings in the environment are invalid.
    pub fn open(records: &BucketUrl, keys: Option<&BucketUrl>) -> Result<Self, ArchiveError> {
        let records = Bucket::open(records)?;
        let keys = keys.map_or_else(|| Ok(records.clone()), Bucket::open)?;
        Ok(Self { records, keys })
    }

    /// Returns the place that `node` has written its keys to, if that is not `records`.
    ///
    /// # Errors
    /// If the settings in the environment are invalid, or the storage fails.
    pub fn find_keys(
        records: &BucketUrl,
        node: PublicKey,
    ) -> Result<Option<BucketUrl>, ArchiveError> {
        Ok(Self::open(records, None)?.node(node).recorded_keys()?.flatten())
    }

    /// Applies [`Bucket::patient`] to both buckets.
    #[must_use]
    pub fn patient(&self, patience: std::time::Duration) -> Self {
        Self { records: self.records.patient(patience), keys: self.keys.patient(patience) }
    }

    /// Returns the archive of one node, which need not exist yet.
    pub fn node(&self, did: PublicKey) -> NodeArchive {
        NodeArchive::new(self, did)
    }

    /// Reads the roster, if there is one.
    ///
    /// # Errors
    /// If the storage fails, or the roster is invalid.
    pub fn roster(&self) -> Result<Option<StoredRoster>, ArchiveError> {
        let Some(object) = self.records.get(Self::ROSTER)? else { return Ok(None) };
        let roster = Roster::verify(&object.bytes);
        let roster = roster.map_err(|error| self.records.damaged(Self::ROSTER, error))?;
        Ok(Some(StoredRoster { roster, object }))
    }

    /// Lists the nodes for a reader who trusts `fleet`. A node is read without keys if it has them in another
    /// place, and none was given.
    ///
    /// # Errors
    /// If the storage fails, or the roster is invalid or another fleet's.
    pub fn contents(&self, fleet: Option<PublicKey>) -> Result<Contents, ArchiveError> {
        let roster = self.roster()?;
        let mut nodes = Vec::new();
        if let Some(StoredRoster { roster, .. }) = &roster {
            if let Some(expected) = fleet.filter(|it| *it != roster.fleet).map(Pin::Fleet) {
                let what = format!(
                    "the roster belongs to {}, expected {expected}",
                    Pin::Fleet(roster.fleet)
                );
                return Err(self.records.damaged("", what));
            }
            for listed in &roster.nodes {
                nodes.push(self.node(listed.did).listed_as(listed, fleet.is_some())?);
            }
        } else {
            nodes.extend(Self::dids_in(&self.records)?.into_iter().map(|did| self.node(did)));
        }
        let readable = |node: NodeArchive| match (node.recorded_keys()?, &node.separate_keys) {
            (Some(Some(_)), None) if !node.has_key_objects()? => Ok(node.without_keys()),
            (Some(recorded), Some(given))
                if recorded.as_ref() != Some(given) && !node.has_key_objects()? =>
            {
                let recorded = recorded.unwrap_or_else(|| self.records.url().clone());
                Err(ArchiveError::OtherKeys { given: given.clone(), recorded })
            }
            _ => Ok(node),
        };
        Ok(Contents { roster, nodes: nodes.into_iter().map(readable).collect::<Result<_, _>>()? })
    }

    /// Lists the nodes that have a directory in `bucket`.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn dids_in(bucket: &Bucket) -> Result<Vec<PublicKey>, ArchiveError> {
        let names = bucket.directories(Self::NODES)?;
        Ok(names.iter().filter_map(|name| PublicKey::from_multibase(name).ok()).collect())
    }
}

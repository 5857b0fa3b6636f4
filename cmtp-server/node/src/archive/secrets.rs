//! [ARC-13] [ARC-14] The objects with the part of a node that its journal lacks, and with its report.
//!
//! Settings, policies and peers are in the journal. Everything here blocks.

use std::time::Duration;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, Object};
use cmtp_server_store::node_keys::Encrypted;
use serde::{Deserialize, Serialize};

use crate::archive::KeysAt;
use crate::archive::signed::Signed;

/// A node's online keys and API keys.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Secrets {
    /// Higher than that of every earlier version.
    pub(crate) number: u64,
    pub online_keys: Encrypted,
    pub apis: Vec<ApiSecrets>,
}

/// The keys of one API.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApiSecrets {
    #[serde(flatten)]
    pub keys: KeysAt,
    /// The file with their names and groups.
    pub file: Encrypted,
}

/// The sign of life of a node that is in no fleet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SingleReport {
    /// Microseconds since 1970. It is later than every earlier report, and not before the journal's last entry.
    pub time: u64,
    /// The seconds within which a running node reports again, even after some failures.
    pub(crate) silence: u64,
    pub stopped: bool,
    /// The number of the node's [`Secrets`].
    pub(crate) secrets: u64,
}

/// Both objects, as far as the node has signed them.
#[derive(Debug, Default)]
pub struct ArchivedSecrets {
    pub secrets: Option<Signed<Secrets>>,
    pub report: Option<Signed<SingleReport>>,
}

impl Secrets {
    pub(super) const OBJECT: &'static str = "secrets";

    /// Reads the object, whatever it holds. With many API keys, it is as large as a part.
    fn object(node: &NodeArchive) -> Result<Option<Object>, ArchiveError> {
        match node.keys.get_part(Self::OBJECT) {
            Err(ArchiveError::Damaged { .. }) => Ok(None),
            read => read,
        }
    }
}

impl SingleReport {
    pub(super) const OBJECT: &'static str = "single-report";

    /// Reads the report, if the node has signed it. Also returns the time at which it was stored.
    pub fn read(node: &NodeArchive) -> Result<Option<(Self, u64)>, ArchiveError> {
        let verify = |object: Object| {
            let signed = Signed::verify(Self::OBJECT, &object.bytes, &node.did)?;
            Some((signed.content, object.modified))
        };
        Ok(node.keys.get_signed(Self::OBJECT)?.and_then(verify))
    }

    pub fn silence(&self) -> Duration {
        Duration::from_secs(self.silence)
    }

    /// Returns the time by which a running node has replaced this report.
    pub const fn until(&self) -> u64 {
        self.time.saturating_add(self.silence.saturating_mul(1_000_000))
    }
}

impl ArchivedSecrets {
    pub fn read(node: &NodeArchive) -> Result<Self, ArchiveError> {
        // A running node writes the report last, so it names no later secrets.
        let report = node.keys.get_signed(SingleReport::OBJECT)?;
        Ok(Self::verify(node, report.as_ref(), Secrets::object(node)?.as_ref()))
    }

    pub(super) fn verify(
        node: &NodeArchive,
        report: Option<&Object>,
        secrets: Option<&Object>,
    ) -> Self {
        Self {
            secrets: secrets.and_then(|it| Signed::verify(Secrets::OBJECT, &it.bytes, &node.did)),
            report: report
                .and_then(|it| Signed::verify(SingleReport::OBJECT, &it.bytes, &node.did)),
        }
    }

    /// Returns the secrets, unless the report is missing or names later ones.
    pub(super) fn reported(&self) -> Option<&Signed<Secrets>> {
        let number = self.report.as_ref()?.content.secrets;
        self.secrets.as_ref().filter(|it| it.content.number >= number)
    }

    /// [ARC-15] Returns whether the secrets are the node's last, for a journal whose last entry has the time
    /// `last_entry`, and whose last key list has the number `key_list`.
    pub fn are_current(&self, last_entry: u64, key_list: u64) -> bool {
        self.reported().zip(self.report.as_ref()).is_some_and(|(secrets, report)| {
            secrets.key_list.min(report.key_list) >= key_list
                && last_entry <= report.content.until()
        })
    }

    /// Returns the API keys in the secrets, whether or not those are current.
    pub fn api_keys(&self) -> impl Iterator<Item = &KeysAt> {
        self.secrets.iter().flat_map(|it| &it.content.apis).map(|it| &it.keys)
    }
}

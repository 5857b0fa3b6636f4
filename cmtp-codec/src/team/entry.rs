//! The journal records that describe a team.

use std::collections::BTreeSet;

use cmtp_spec::{EntryType, FieldIndex, Opcode, Status, binding};
use serde::{Deserialize, Serialize};

use crate::journal::{Record, read_links};
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::session::{Message, Random, did};

/// The content of a `team` entry. It is permanent, so it MUST NOT contain a name (`[TEM-4]`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TeamEntry {
    /// Random bytes that keep the entry's public digest from confirming a guess.
    pub salt: Random,
    /// Microseconds since 1970.
    pub time: u64,
    /// The persona or invitation that changes.
    #[serde(with = "did")]
    pub key: PublicKey,
    /// The change.
    pub change: Change,
}

/// A change to a team. Exhaustive, because a reader that skipped one would grant the wrong rights.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase")]
pub enum Change {
    /// Adds a member, or replaces its groups.
    Add {
        /// The member's groups.
        groups: BTreeSet<String>,
    },
    /// Creates an invitation.
    Invite {
        /// The groups of the future member.
        groups: BTreeSet<String>,
        /// The first second in which it is expired.
        ends: u64,
    },
    /// Uses an invitation.
    Join {
        /// The invitation's public key.
        #[serde(with = "did")]
        invitation: PublicKey,
    },
    /// Blocks a persona.
    Remove,
    /// Cancels an invitation.
    Cancel,
}

/// The name that the operator gave to a member or an invitation.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Naming {
    /// The persona, or the invitation's public key.
    #[serde(with = "did", alias = "persona", alias = "invitation")]
    pub key: PublicKey,
    /// The name.
    pub name: String,
}

impl Message for TeamEntry {}

impl TeamEntry {
    /// Reads a record, if it is a readable `team` entry.
    pub fn read(record: &Record) -> Option<Self> {
        if record.entry.entry_type != EntryType::TEAM {
            return None;
        }
        Self::from_bytes(&record.hidden.content(&record.entry.seal)?).ok()
    }
}

impl Naming {
    /// Reads the record at `index`, if it is a successful request to add or invite that was not
    /// erased.
    pub fn read(index: u64, record: &Record) -> Option<Self> {
        let entry = &record.entry;
        // An outcome that follows an intent came from a service outside the node.
        let is_local = entry.entry_type == EntryType::OUTCOME && record.begin == index;
        (is_local && entry.status < Status::BAD_REQUEST).then(|| Self::in_record(record))?
    }

    /// Reads the first record of a request to add or invite, whatever its outcome.
    pub fn in_record(record: &Record) -> Option<Self> {
        if record.entry.opcode != Opcode::IW {
            return None;
        }
        let links = read_links(record.hidden.content(&record.entry.seal)?, 0).ok()?;
        Self::requested(links.first()?.layer()?)
    }

    /// Reads the origin of a request to add or invite.
    pub fn requested(origin: &Layer) -> Option<Self> {
        let target = origin.text(FieldIndex::TARGET)?;
        let is_naming = [binding::TEAM_ADD, binding::TEAM_INVITE].contains(&target);
        is_naming.then(|| serde_json::from_slice(origin.data()?).ok())?
    }
}

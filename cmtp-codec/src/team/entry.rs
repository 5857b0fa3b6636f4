//! The journal records that describe a team.

use std::collections::BTreeSet;

use cmtp_spec::{EntryType, FieldIndex, Opcode, Status, Step, binding};
use serde::{Deserialize, Serialize};

use crate::chain::Link;
use crate::journal::{Record, read_links};
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::session::{Message, Random, did};
use crate::team::Changed;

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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Naming {
    /// The index of the `team` entry that added or invited it.
    pub entry: u64,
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
        if !is_local || entry.opcode != Opcode::IW || entry.status >= Status::BAD_REQUEST {
            return None;
        }
        let links = read_links(record.hidden.content(&entry.seal)?, 0).ok()?;
        let name = Self::requested(links.first()?.layer()?)?;
        let serve = links.iter().filter_map(Link::layer).find(|it| it.step == Step::SERVE)?;
        Some(Self { entry: Changed::from_bytes(serve.data()?).ok()?.entry, name })
    }

    /// Returns the name in a request to add or invite, whether or not the request is valid.
    pub fn requested(origin: &Layer) -> Option<String> {
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }
        if ![binding::TEAM_ADD, binding::TEAM_INVITE].contains(&origin.text(FieldIndex::TARGET)?) {
            return None;
        }
        serde_json::from_slice::<Named>(origin.data()?).ok().map(|it| it.name)
    }
}

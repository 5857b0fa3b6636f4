//! [FLT-18] The last roster that a node has accepted, with its orders. It outlasts the bucket.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_client_audit::archive::{Archive, ArchiveError, NodeArchive, STATE_DIRECTORY};
use cmtp_codec::fleet::{NodeState, Roster, RosterChange};
use cmtp_codec::{Digest, PublicKey, Verified};
use serde::{Deserialize, Serialize};

use crate::fleet::{Membership, Order, StandingOrder, open_erasures};

/// A roster that its fleet has signed, and whose standing order was read.
pub(super) struct KnownRoster {
    pub(super) roster: Verified<Roster>,
    pub(super) standing: StandingOrder,
    /// The team key of each user in the standing order, and whether they are blocked.
    pub(super) blocks: Vec<(PublicKey, bool)>,
    pub(super) file: RosterFile,
}

/// Its form in the data directory.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RosterFile {
    pub(super) roster: String,
    /// The text of each order, by its digest.
    pub(super) orders: BTreeMap<String, String>,
}

impl RosterFile {
    /// Reads the file, if there is one.
    pub(super) fn load(data: &Path) -> io::Result<Option<Self>> {
        let path = data.join(STATE_DIRECTORY).join(FILE);
        let parse = |bytes: Vec<u8>| Ok(Some(serde_json::from_slice(&bytes)?));
        match fs::read(&path).and_then(parse) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io::Error::other(format!("{}: {error}; delete it", path.display()))),
            file => file,
        }
    }

    pub(super) fn save(&self, data: &Path) -> io::Result<()> {
        let directory = data.join(STATE_DIRECTORY);
        fs::create_dir_all(&directory)?;
        write_whole(&directory.join(FILE), &serde_json::to_vec(self)?, Existing::Replace)
    }
}

impl KnownRoster {
    /// Returns `None` unless `file` has a roster of `fleet`, and its standing order.
    pub(super) fn new(file: RosterFile, fleet: &PublicKey) -> Option<Self> {
        let roster = Roster::verify(file.roster.as_bytes()).ok().filter(|it| it.fleet == *fleet)?;
        let standing: StandingOrder = match StandingOrder::id_in(&roster) {
            Some(id) => {
                let text = file.orders.get(&id.to_string());
                serde_json::from_str(text.filter(|it| Digest::of(it.as_bytes()) == id)?).ok()?
            }
            None => StandingOrder::default(),
        };
        let blocks = standing.users.iter().map(|(key, it)| Some((key.parse().ok()?, it.blocked)));
        let blocks = blocks.collect::<Option<_>>()?;
        Some(Self { roster, standing, blocks, file })
    }

    /// Returns the first fact of this roster that `next` has lost.
    pub(super) fn loss_in(&self, next: &Self) -> Option<String> {
        if next.roster.number <= self.roster.number && *next.roster != *self.roster {
            return Some(RosterChange::Older(self.roster.number).to_string());
        }
        // Checkpoints are left to auditors, because a roster that was lost may have had later ones.
        for before in &self.roster.nodes {
            let number = before.certificate.number;
            // [FLT-22] The node may have another number.
            let Some(now) = next.roster.find(&before.did) else {
                return Some(RosterChange::Dropped(number).to_string());
            };
            if finality(now.state) < finality(before.state) {
                return Some(RosterChange::Revived(number).to_string());
            }
        }
        if !next.standing.includes(&self.standing) {
            return Some("it has lost a change of the blocked users or closed erasures".to_owned());
        }
        // [FLT-21] Without a standing order, an erasure is closed without a record.
        StandingOrder::id_in(&self.roster)?;
        let is_lost = |id: &&Digest| {
            !next.roster.erasures.contains(id) && !next.standing.closed.covers(id, &self.roster)
        };
        let lost = open_erasures(&self.roster).iter().find(is_lost)?;
        Some(format!("it has lost erasure {:.8}", lost.to_string()))
    }

    /// Returns whether the archive lacks one of its orders. Blocks.
    pub(super) fn has_missing_order(&self, archive: &Archive) -> Result<bool, ArchiveError> {
        for text in self.file.orders.values() {
            if Order::text(archive, &Digest::of(text.as_bytes()))?.is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Uploads it for the maintenance job, after its orders. Blocks.
    pub(super) fn offer(&self, own: &NodeArchive) -> Result<(), ArchiveError> {
        let orders = Vec::from_iter(self.file.orders.values());
        own.keys.put(Membership::ORDERS_COPY, serde_json::to_vec(&orders).unwrap_or_default())?;
        own.keys.put(Membership::ROSTER_COPY, self.file.roster.clone()).map(drop)
    }
}

/// Returns a number that never decreases for a node.
pub const fn finality(state: NodeState) -> u8 {
    match state {
        NodeState::Active => 0,
        NodeState::Retired | NodeState::Lost => 1,
        NodeState::Revoked => 2,
    }
}

const FILE: &str = "roster";

//! [FLT-17] The order that stays in the roster: the fleet's silence, its blocked users and its closed erasures.

use std::collections::BTreeMap;

use cmtp_client_audit::archive::{Archive, ArchiveError};
use cmtp_codec::Digest;
use cmtp_codec::fleet::Roster;
use serde::{Deserialize, Serialize};

use crate::fleet::{ClosedErasures, Order, Pace};

/// A standing order. A roster without one has the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StandingOrder {
    /// Random text that keeps the digest from confirming a guess.
    pub salt: String,
    pub silence: Pace,
    /// The last change for each user, by their key in the team.
    pub users: BTreeMap<String, Block>,
    pub closed: ClosedErasures,
}

/// A block, or its end. The greater of two replaces the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Block {
    /// Microseconds since 1970.
    pub time: u64,
    pub blocked: bool,
}

impl StandingOrder {
    /// Returns the digest that `roster` lists twice.
    pub fn id_in(roster: &Roster) -> Option<Digest> {
        match roster.erasures[..] {
            [first, second, ..] if first == second => Some(first),
            _ => None,
        }
    }

    /// Makes `id` the standing order of `roster`.
    pub fn list(id: Digest, roster: &mut Roster) {
        roster.erasures = [&[id, id], open_erasures(roster)].concat();
    }

    /// Reads the standing order of `roster`. Blocks.
    pub fn read(archive: &Archive, roster: &Roster) -> Result<Self, ArchiveError> {
        let Some(id) = Self::id_in(roster) else { return Ok(Self::default()) };
        let order = Order::text(archive, &id)?.and_then(|it| serde_json::from_str(&it).ok());
        order.ok_or_else(|| Self::unreadable(archive, &id))
    }

    pub(super) fn unreadable(archive: &Archive, id: &Digest) -> ArchiveError {
        let what = "the list of closed erasures and blocked users is missing, changed or from a later release; start a node that has read it, so that the maintenance job puts it back. If none has, delete fleet/roster and fleet/roster-copy, start the nodes, and repeat the last blocks, erasures and retirements";
        archive.keys.damaged(&Order::name(id), what)
    }

    /// Returns the digest by which a node confirms the blocks, unless there has never been one.
    pub fn digest_of_users(&self) -> Option<Digest> {
        let text = serde_json::to_vec(&self.users).unwrap_or_default();
        (!self.users.is_empty()).then(|| Digest::of(&text))
    }

    /// Returns whether it has every change of `other`, or a later one.
    pub fn includes(&self, other: &Self) -> bool {
        other.users.iter().all(|(key, block)| self.users.get(key) >= Some(block))
            && self.closed.includes(&other.closed)
    }

    /// Adds the changes of `other` that are later than its own.
    pub fn merge(&mut self, other: Self) {
        for (key, block) in other.users {
            let own = self.users.entry(key).or_insert(block);
            *own = block.max(*own);
        }
        self.closed.merge(other.closed);
    }
}

/// Returns the orders of `roster` without the standing one.
pub fn open_erasures(roster: &Roster) -> &[Digest] {
    &roster.erasures[if StandingOrder::id_in(roster).is_some() { 2 } else { 0 }..]
}

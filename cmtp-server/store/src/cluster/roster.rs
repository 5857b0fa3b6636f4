//! The members of a cluster, and which of them vote.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A member's number. A cluster never uses one twice.
pub type MemberId = u64;

/// A member, as the others reach and authenticate it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub id: MemberId,
    /// `HOST:PORT` of its member port.
    pub address: String,
    /// Its member key, as a DID.
    pub key: String,
}

/// A membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// Voters and learners, ordered by id.
    pub(crate) members: Vec<Peer>,
    /// One set of voters, or the old and the new one during a change.
    pub(crate) voters: Vec<BTreeSet<MemberId>>,
}

impl Roster {
    pub(crate) fn peer(&self, id: MemberId) -> Option<&Peer> {
        self.members.iter().find(|peer| peer.id == id)
    }

    pub(crate) fn is_voter(&self, id: MemberId) -> bool {
        self.voters.iter().any(|set| set.contains(&id))
    }

    /// Returns the voters of all sets.
    pub(crate) fn voting(&self) -> impl Iterator<Item = &Peer> {
        self.members.iter().filter(|peer| self.is_voter(peer.id))
    }

    /// Whether `agrees` is true for a majority of each set of voters.
    pub(crate) fn has_majority(&self, agrees: impl Fn(MemberId) -> bool) -> bool {
        self.majority_value(agrees).unwrap_or(false)
    }

    /// Returns the greatest value that a majority of each set of voters reaches, or `None` if there
    /// are no voters.
    pub(crate) fn majority_value<T: Ord>(&self, value: impl Fn(MemberId) -> T) -> Option<T> {
        let of_set = |set: &BTreeSet<MemberId>| {
            let mut values: Vec<T> = set.iter().copied().map(&value).collect();
            values.sort_unstable();
            values.into_iter().rev().nth(set.len() / 2)
        };
        self.voters.iter().map(of_set).min().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_needs_a_majority_of_both_sets() {
        let roster = |sets: &[&[MemberId]]| Roster {
            members: Vec::new(),
            voters: sets.iter().map(|set| set.iter().copied().collect()).collect(),
        };
        assert_eq!(roster(&[&[1, 2, 3]]).majority_value(|id| id), Some(2));
        assert_eq!(roster(&[&[1, 2, 3, 4]]).majority_value(|id| id), Some(2));
        assert_eq!(roster(&[&[3, 4, 5], &[1]]).majority_value(|id| id), Some(1));
        assert!(!roster(&[&[1, 2]]).has_majority(|id| id == 1));
        assert!(!roster(&[]).has_majority(|_| true));
    }
}

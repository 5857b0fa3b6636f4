//! A node's team: its members, their groups, and invitations (`cmtp-spec/spec/32-teams.md`).
//!
//! This module does no I/O and makes no access decisions. A node and an auditor both pass journal
//! records to [`Team::read`], so they agree on who was a member when.

mod entry;
mod invitation;
mod messages;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::journal::Record;
use crate::key::PublicKey;

pub use entry::{Change, Naming, TeamEntry};
pub use invitation::{Invitation, NotAnInvitation};
pub use messages::{
    Add, Changed, Invite, Join, ListedMember, Page, Remove, check_group, check_name,
};

/// The members, removed personas and invitations of a node.
#[derive(Clone, Debug, Default)]
pub struct Team {
    members: BTreeMap<PublicKey, Member>,
    /// Names by the index of the entry that added or invited their member.
    names: HashMap<u64, String>,
}

/// A member, a removed persona or an invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its state.
    pub state: MemberState,
    /// Its groups. Empty after a removal.
    pub groups: BTreeSet<String>,
    /// Time of the last change, in seconds since 1970.
    pub since: u64,
    /// The first second in which an invitation is expired.
    pub ends: Option<u64>,
    /// The entry that added or invited it.
    named_by: Option<u64>,
}

/// The state of a [`Member`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberState {
    /// A member.
    Active,
    /// An unused invitation, which may have expired.
    Invited,
    /// A blocked persona.
    Removed,
}

impl Team {
    /// Applies the journal record at `index`, if it changes the team or gives a name.
    pub fn read(&mut self, index: u64, record: &Record) {
        if let Some(entry) = TeamEntry::read(record) {
            self.apply(index, &entry);
        } else if let Some(naming) = Naming::read(index, record) {
            self.set_name(naming);
        }
    }

    /// Applies the `team` entry at `index`.
    pub fn apply(&mut self, index: u64, entry: &TeamEntry) {
        let previous = self.members.remove(&entry.key).and_then(|it| it.named_by);
        let mut member = Member {
            state: MemberState::Active,
            groups: BTreeSet::new(),
            since: entry.time / 1_000_000,
            ends: None,
            named_by: Some(index),
        };
        match &entry.change {
            Change::Add { groups } => member.groups.clone_from(groups),
            Change::Invite { groups, ends } => {
                (member.state, member.ends) = (MemberState::Invited, Some(*ends));
                member.groups.clone_from(groups);
            }
            Change::Join { invitation } => {
                if let Some(invited) = self.members.remove(invitation) {
                    (member.groups, member.named_by) = (invited.groups, invited.named_by);
                }
            }
            Change::Remove => (member.state, member.named_by) = (MemberState::Removed, previous),
            Change::Cancel => {}
        }
        if let Some(previous) = previous.filter(|it| member.named_by != Some(*it)) {
            self.erase_name(previous);
        }
        if entry.change != Change::Cancel {
            self.members.insert(entry.key, member);
        }
    }

    /// Names the member that an entry added or invited.
    pub fn set_name(&mut self, naming: Naming) {
        self.names.insert(naming.entry, naming.name);
    }

    /// Drops the name that was given for the entry at `index`.
    pub fn erase_name(&mut self, index: u64) {
        self.names.remove(&index);
    }

    /// Returns the member, removed persona or invitation with this key.
    pub fn get(&self, key: &PublicKey) -> Option<&Member> {
        self.members.get(key)
    }

    /// Returns the name of a member, removed persona or invitation, unless it was erased.
    pub fn name(&self, key: &PublicKey) -> Option<&str> {
        self.names.get(&self.get(key)?.named_by?).map(String::as_str)
    }

    /// Returns the groups of an active member.
    pub fn groups(&self, persona: &PublicKey) -> Option<&BTreeSet<String>> {
        self.get(persona).filter(|it| it.state == MemberState::Active).map(|it| &it.groups)
    }

    /// Returns whether a persona is blocked.
    pub fn is_removed(&self, persona: &PublicKey) -> bool {
        self.get(persona).is_some_and(|it| it.state == MemberState::Removed)
    }

    /// Returns everything with a key above `after`, ordered by key.
    pub fn after(&self, after: Option<PublicKey>) -> impl Iterator<Item = (&PublicKey, &Member)> {
        self.members.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
    }

    /// Returns the number of members, removed personas and invitations.
    pub fn size(&self) -> usize {
        self.members.len()
    }
}

impl Member {
    /// Returns whether this is an invitation that can be used at `now`, in seconds since 1970.
    pub fn is_open_invitation(&self, now: u64) -> bool {
        self.ends.is_some_and(|ends| now < ends)
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;
    use crate::key::SigningKey;
    use crate::session::Random;

    fn key(seed: u8) -> PublicKey {
        SigningKey::from_seed(&[seed; 32]).unwrap().public()
    }

    fn entry(seed: u8, change: Change) -> TeamEntry {
        TeamEntry { salt: Random([0; 32]), time: 5_000_000, key: key(seed), change }
    }

    #[test]
    fn a_name_follows_its_invitation_and_outlives_a_removal() {
        // [TEM-3] [TEM-4]
        let (mut team, groups) = (Team::default(), BTreeSet::from(["editors".to_owned()]));
        team.apply(1, &entry(9, Change::Invite { groups: groups.clone(), ends: 7 }));
        team.set_name(Naming { entry: 1, name: "ada".to_owned() });
        assert_eq!(team.groups(&key(9)), None);
        assert_eq!(
            [6, 7].map(|now| team.get(&key(9)).unwrap().is_open_invitation(now)),
            [true, false]
        );
        team.apply(3, &entry(1, Change::Join { invitation: key(9) }));
        assert_eq!((team.name(&key(1)), team.groups(&key(1))), (Some("ada"), Some(&groups)));
        assert_eq!(team.get(&key(9)), None);
        team.apply(5, &entry(1, Change::Remove));
        assert_eq!((team.name(&key(1)), team.groups(&key(1))), (Some("ada"), None));
        team.erase_name(1);
        assert!(team.is_removed(&key(1)) && team.name(&key(1)).is_none());
    }

    #[test]
    fn replacing_or_cancelling_drops_the_old_name() {
        let (mut team, groups) = (Team::default(), BTreeSet::new);
        team.apply(1, &entry(1, Change::Add { groups: groups() }));
        team.apply(2, &entry(9, Change::Invite { groups: groups(), ends: 7 }));
        (1..=2).for_each(|entry| team.set_name(Naming { entry, name: "old".to_owned() }));
        team.apply(5, &entry(1, Change::Add { groups: groups() }));
        team.apply(6, &entry(9, Change::Cancel));
        assert_eq!((team.size(), team.names.len()), (1, 0));
    }
}

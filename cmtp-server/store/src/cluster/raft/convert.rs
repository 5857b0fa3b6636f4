//! Conversions between our types and openraft's.

use std::collections::BTreeMap;
use std::io;

use openraft::{
    CommittedLeaderId, Entry, EntryPayload, LogId, Membership, Snapshot, SnapshotMeta,
    StoredMembership, TokioRuntime,
};

use crate::cluster::entry::{Command, LogPosition, LogRecord, Payload, Vote};
use crate::cluster::mark::Mark;
use crate::cluster::roster::{MemberId, Peer, Roster};

openraft::declare_raft_types!(
    pub(super) Types: D = Command, R = bool, NodeId = MemberId, Node = Location, Entry = Entry<Types>,
    SnapshotData = Mark, AsyncRuntime = TokioRuntime
);

/// A [`Peer`] without its id, which openraft stores separately.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Location {
    address: String,
    key: String,
}

impl Location {
    pub(super) fn of(Peer { id, address, key }: Peer) -> (MemberId, Self) {
        (id, Self { address, key })
    }

    pub(super) fn peer(&self, id: MemberId) -> Peer {
        Peer { id, address: self.address.clone(), key: self.key.clone() }
    }
}

impl From<LogId<MemberId>> for LogPosition {
    fn from(LogId { leader_id, index }: LogId<MemberId>) -> Self {
        Self { term: leader_id.term, leader: leader_id.node_id, index }
    }
}

impl From<LogPosition> for LogId<MemberId> {
    fn from(LogPosition { term, leader, index }: LogPosition) -> Self {
        Self::new(CommittedLeaderId::new(term, leader), index)
    }
}

impl From<openraft::Vote<MemberId>> for Vote {
    fn from(openraft::Vote { leader_id, committed }: openraft::Vote<MemberId>) -> Self {
        Self { term: leader_id.term, member: leader_id.node_id, is_granted: committed }
    }
}

impl From<Vote> for openraft::Vote<MemberId> {
    fn from(Vote { term, member, is_granted }: Vote) -> Self {
        Self { committed: is_granted, ..Self::new(term, member) }
    }
}

impl From<&Membership<MemberId, Location>> for Roster {
    fn from(membership: &Membership<MemberId, Location>) -> Self {
        let members = membership.nodes().map(|(&id, location)| location.peer(id));
        Self { members: members.collect(), voters: membership.get_joint_config().clone() }
    }
}

impl From<Roster> for Membership<MemberId, Location> {
    fn from(Roster { members, voters }: Roster) -> Self {
        let members: BTreeMap<_, _> = members.into_iter().map(Location::of).collect();
        Self::new(voters, members)
    }
}

pub(super) fn payload(entry: Entry<Types>) -> (LogPosition, Payload) {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(command) => Payload::Command(command),
        EntryPayload::Membership(membership) => Payload::Roster((&membership).into()),
    };
    (entry.log_id.into(), payload)
}

pub(super) fn encode(entry: Entry<Types>) -> LogRecord {
    let (position, payload) = payload(entry);
    LogRecord { position, data: payload.encode() }
}

pub(super) fn decode(LogRecord { position, data }: LogRecord) -> io::Result<Entry<Types>> {
    let payload = match Payload::decode(data)? {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(command) => EntryPayload::Normal(command),
        Payload::Roster(roster) => EntryPayload::Membership(roster.into()),
    };
    Ok(Entry { log_id: position.into(), payload })
}

pub(super) fn membership(mark: &Mark) -> StoredMembership<MemberId, Location> {
    StoredMembership::new(mark.roster_at.map(Into::into), mark.roster.clone().into())
}

pub(super) fn snapshot(mark: Mark) -> Snapshot<Types> {
    let meta = SnapshotMeta {
        last_log_id: mark.applied.map(Into::into),
        last_membership: membership(&mark),
        snapshot_id: String::new(),
    };
    Snapshot { meta, snapshot: Box::new(mark) }
}

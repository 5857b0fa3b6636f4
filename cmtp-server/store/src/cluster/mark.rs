//! The replicated state besides the journal, including the fence between epochs.

use std::io;

use serde::{Deserialize, Serialize};

use crate::cluster::entry::{Command, LogPosition, Payload, Proposal};
use crate::cluster::roster::{MemberId, Roster};

/// The state after some entry of the Raft log.
///
/// A saved mark is Raft's snapshot. It needs no data, because the journal is never truncated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Mark {
    /// The last applied entry.
    pub applied: Option<LogPosition>,
    pub(crate) roster: Roster,
    /// The entry that set the roster.
    pub(crate) roster_at: Option<LogPosition>,
    pub(crate) epoch: u64,
    /// The length of the journal as of `applied`. The journal itself may be longer.
    pub(crate) next: u64,
    pub(crate) level: u32,
    /// The greatest id that a member ever had.
    pub(crate) last_member: MemberId,
}

impl Mark {
    /// Applies an entry. Returns its proposal, if it has one that belongs in the journal.
    pub(crate) fn apply(&mut self, position: LogPosition, payload: Payload) -> Option<Proposal> {
        self.applied = Some(position);
        match payload {
            Payload::Blank => {}
            Payload::Roster(roster) => {
                let ids = roster.members.iter().map(|peer| peer.id);
                self.last_member = ids.fold(self.last_member, MemberId::max);
                (self.roster, self.roster_at) = (roster, Some(position));
            }
            Payload::Command(Command::Begin) => self.epoch = position.index,
            Payload::Command(Command::Level(level)) => self.level = self.level.max(level),
            // [CLU-6] A proposal of another epoch, or for another index, is void on every member.
            Payload::Command(Command::Propose(proposal)) => {
                if proposal.epoch == self.epoch && proposal.first == self.next {
                    self.next += proposal.count;
                    return Some(proposal);
                }
            }
        }
        None
    }

    /// [CLU-22] Fails if the cluster uses a format above level `supported`.
    pub(crate) fn check_level(&self, supported: u32) -> io::Result<()> {
        if self.level <= supported {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the cluster uses format level {}, but this release supports only level {supported}; \
             install a newer release",
            self.level
        )))
    }
}

//! Changes of the roster and of the format level, which only the leader makes.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::consensus::Origin;
use crate::cluster::entry::Command;
use crate::cluster::epoch::{Epoch, ProposeError};
use crate::cluster::raft::{RaftView, RosterChange};
use crate::cluster::roster::{MemberId, Peer};

/// The reason why the roster or the level did not change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("{0}; check `cmtpd cluster status`, and try again")]
    Interrupted(#[from] ProposeError),
    #[error(
        "member {id} already has the address {address}; remove it first, or use another address"
    )]
    AddressTaken { id: MemberId, address: String },
    #[error("a cluster has at most {MEMBERS_MAX} members")]
    Full,
    #[error("there is no member {0}")]
    Unknown(MemberId),
    #[error("member {0} was removed or got another address in the meantime")]
    Changed(MemberId),
    #[error("member {0} is the only voter, so it cannot be removed")]
    LastVoter(MemberId),
    #[error("member {0} {end}", end = Self::LEADER_END)]
    Leader(MemberId),
    #[error(
        "without member {0}, the reachable voters would not be a majority; start or remove the \
         unreachable members first"
    )]
    NoMajority(MemberId),
    #[error("member {0} is not reachable, so its release is unknown; start or remove it first")]
    Unreachable(MemberId),
}

impl MembershipError {
    /// The end of the message of [`Self::Leader`]. An error crosses the member port only as text, and
    /// `cluster remove` of another release recognizes it by these words, so they must not change.
    pub const LEADER_END: &str = "leads the cluster; run `cmtpd cluster transfer` first";
}

impl Epoch {
    /// [CLU-19] Adds a learner. Returns its id, and what it has to know for its first start.
    pub async fn add(
        &self,
        address: String,
        key: String,
    ) -> Result<(MemberId, Origin), MembershipError> {
        let (raft, _changing) = (&self.consensus.raft, self.consensus.changing.lock().await);
        let members = self.finish_change().await?.roster.members;
        self.check_address_free(&address)?;
        if members.len() >= MEMBERS_MAX {
            return Err(MembershipError::Full);
        }
        // A learner that got the log from its start would miss the journal from before the cluster.
        self.commit(raft.purge()).await?;
        let id = raft.storage().applied(|mark| mark.last_member) + 1;
        self.commit(raft.change(RosterChange::AddLearner(Peer { id, address, key }))).await?;
        Ok((id, self.origin()))
    }

    /// Returns the committed roster, as a member that it includes needs it for its first start.
    pub fn origin(&self) -> Origin {
        self.consensus.raft.storage().applied(|mark| Origin::Joined {
            index: mark.roster_at.map_or(0, |it| it.index),
            members: mark.roster.members.clone(),
        })
    }

    /// Fails if a member of the committed roster has `address`.
    pub fn check_address_free(&self, address: &str) -> Result<(), MembershipError> {
        let holder = self.consensus.raft.storage().applied(|mark| {
            mark.roster.members.iter().find(|peer| peer.address == address).map(|peer| peer.id)
        });
        match holder {
            Some(id) => Err(MembershipError::AddressTaken { id, address: address.into() }),
            None => Ok(()),
        }
    }

    /// Whether member `id` is this one, or has responded to a recent ping.
    pub fn responds(&self, id: MemberId) -> bool {
        id == self.consensus.id()
            || self.consensus.contacts.of(id).is_some_and(|it| it.is_reachable())
    }

    /// [CLU-44] Gives `member` another address, if the roster still has it unchanged.
    pub async fn change_address(
        &self,
        member: &Peer,
        address: String,
    ) -> Result<(), MembershipError> {
        let _changing = self.consensus.changing.lock().await;
        // openraft would add a member that it does not have.
        if self.finish_change().await?.roster.peer(member.id) != Some(member) {
            return Err(MembershipError::Changed(member.id));
        }
        self.check_address_free(&address)?;
        let change = RosterChange::SetAddress(Peer { address, ..member.clone() });
        Ok(self.commit(self.consensus.raft.change(change)).await?)
    }

    /// [CLU-20] Removes another member, if a majority of the remaining voters responds.
    pub async fn remove(&self, id: MemberId) -> Result<(), MembershipError> {
        let _changing = self.consensus.changing.lock().await;
        let (mut roster, own) = (self.finish_change().await?.roster, self.consensus.id());
        roster.peer(id).ok_or(MembershipError::Unknown(id))?;
        let change = match roster.is_voter(id) {
            true if roster.voting().count() == 1 => return Err(MembershipError::LastVoter(id)),
            true => RosterChange::RemoveVoter(id),
            false => RosterChange::RemoveLearner(id),
        };
        roster.voters.iter_mut().for_each(|voters| voters.retain(|voter| *voter != id));
        let reachable = self.reachable_voters();
        if !roster.has_majority(|it| it == own || reachable.iter().any(|(peer, _)| peer.id == it)) {
            return Err(MembershipError::NoMajority(id));
        }
        if id == own {
            return Err(MembershipError::Leader(id));
        }
        Ok(self.commit(self.consensus.raft.change(change)).await?)
    }

    /// [CLU-22] Raises the format level to the highest that all members support, and returns it.
    pub async fn upgrade(&self) -> Result<u32, MembershipError> {
        let (consensus, _changing) = (&self.consensus, self.consensus.changing.lock().await);
        let (contacts, mut level) = (consensus.contacts.all(), consensus.settings.level);
        for Peer { id, .. } in consensus.members().into_iter().filter(|it| it.id != consensus.id())
        {
            let contact = contacts.get(&id).filter(|contact| contact.is_reachable());
            level = level.min(contact.ok_or(MembershipError::Unreachable(id))?.report.level);
        }
        if level > consensus.raft.storage().applied(|mark| mark.level) {
            self.commit(consensus.raft.commit(Command::Level(level))).await?;
        }
        Ok(consensus.raft.storage().applied(|mark| mark.level))
    }

    /// [WHD-13] Returns whether every member reads MASKED frames. A sole member raises the level before it adds another.
    pub(crate) fn reads_masked(&self) -> bool {
        self.consensus.raft.storage().applied(|mark| mark.level) >= super::MASKED_LEVEL
            || self.consensus.members().len() == 1
    }

    /// Promotes learners as they catch up, until the epoch ends.
    pub async fn keep_roster(&self) -> Result<(), ProposeError> {
        while !self.has_ended() {
            let applied = self.consensus.report().applied;
            sleep(PROMOTION_INTERVAL).await;
            let _changing = self.consensus.changing.lock().await;
            let learners = self.promotable(&self.finish_change().await?, applied);
            if !learners.is_empty() {
                self.commit(self.consensus.raft.change(RosterChange::Promote(learners))).await?;
            }
        }
        Ok(())
    }

    /// Finishes a change that an earlier leader began, and returns the resulting state.
    async fn finish_change(&self) -> Result<RaftView, ProposeError> {
        let raft = &self.consensus.raft;
        if raft.storage().applied(|mark| mark.roster.voters.len() > 1) {
            self.commit(raft.change(RosterChange::Promote(BTreeSet::new()))).await?;
        }
        // The view may lag behind the entry that was just applied.
        Ok(raft.storage().applied(|mark| RaftView {
            roster: mark.roster.clone(),
            roster_index: mark.roster_at.map(|it| it.index),
            ..raft.view()
        }))
    }

    /// [CLU-19] Returns the learners that have applied entry `applied`, if they make the number of
    /// voters odd and every voter knows their keys.
    fn promotable(&self, view: &RaftView, applied: Option<u64>) -> BTreeSet<MemberId> {
        let (contacts, voters) = (self.consensus.contacts.all(), view.roster.voting().count());
        let report = |id| contacts.get(&id).filter(|it| it.is_reachable()).map(|it| &it.report);
        let knows_all = |peer: &Peer| {
            peer.id == self.consensus.id()
                || report(peer.id).is_some_and(|it| it.roster_index >= view.roster_index)
        };
        let is_ready = |peer: &&Peer| {
            !view.roster.is_voter(peer.id)
                && knows_all(peer)
                && report(peer.id).is_some_and(|it| it.applied >= applied)
        };
        let wanted = 1 + voters % 2;
        let ready = view.roster.members.iter().filter(is_ready).take(wanted);
        let ready: BTreeSet<_> = ready.map(|peer| peer.id).collect();
        let is_possible = ready.len() == wanted && voters + wanted <= VOTERS_MAX;
        if is_possible && view.roster.voting().all(knows_all) { ready } else { BTreeSet::new() }
    }
}

/// More voters would only slow down commits.
pub(super) const VOTERS_MAX: usize = 7;
pub const MEMBERS_MAX: usize = 16;
/// A learner has caught up if it is at most this far behind.
const PROMOTION_INTERVAL: Duration = Duration::from_millis(500);

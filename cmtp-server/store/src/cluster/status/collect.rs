//! Assembly of the status from a member's own state and its contacts.

use std::time::Duration;

use cmtp_spec::SECOND;
use tokio::time::{Instant, sleep};

use crate::cluster::consensus::Consensus;
use crate::cluster::contacts::Contact;
use crate::cluster::election::Role;
use crate::cluster::problem::{MemberProblem, ProblemKind};
use crate::cluster::roster::{MemberId, Peer};
use crate::cluster::status::{CONFIRM_TIMEOUT, ClusterStatus, MemberRole, MemberStatus};

impl Consensus {
    /// Returns the cluster as this member sees it.
    pub fn status(&self) -> ClusterStatus {
        let (view, contacts) = (self.raft.view(), self.contacts.all());
        let leader = match &*self.role().borrow() {
            Role::Leader => Some(self.id()),
            Role::Follower(leader) => Some(leader.id),
            Role::Leaderless(_) => None,
        };
        let (own, clocks) = (self.report(), self.clocks());
        let member = |Peer { id, address, key }| {
            let (contact, is_own) = (contacts.get(&id), id == self.id());
            let report = if is_own { Some(&own) } else { contact.map(|it| &*it.report) };
            let problem = match contact.filter(|it| it.is_reachable()) {
                _ if is_own => own.problem.clone(),
                Some(contact) => self.problem_of(id, contact),
                None => self.contacts.error(id).map(|error| {
                    MemberProblem::new(
                        ProblemKind::Unreachable,
                        format!("is not reachable: {error}"),
                    )
                }),
            };
            let skew =
                |time: u64| time.wrapping_sub(clocks.own).cast_signed() / SECOND.cast_signed();
            let role = match view.roster.is_voter(id) {
                _ if leader == Some(id) => MemberRole::Leader,
                true => MemberRole::Follower,
                false => MemberRole::Learner,
            };
            MemberStatus {
                id,
                role,
                address,
                key,
                reachable: is_own
                    || leader == Some(id)
                    || contact.is_some_and(Contact::is_reachable),
                rolled_back: problem.as_ref().is_some_and(|it| it.kind == ProblemKind::RolledBack),
                version: report.map(|it| it.version.clone()),
                level: report.map(|it| it.level),
                entries: report.map(|it| it.health.entries),
                erased: report.map(|it| it.health.erased),
                erasing: report.is_some_and(|it| it.health.erasing),
                room: report.map(|it| it.health.room),
                clock_skew: clocks.of(id).map(skew),
                catching_up: report.is_some_and(|it| it.is_catching_up),
                problem,
            }
        };
        ClusterStatus {
            reporter: self.id(),
            leader,
            term: view.vote.term,
            level: self.raft.storage().applied(|mark| mark.level),
            removed: self.contacts.is_removed(),
            members: self.members().into_iter().map(member).collect(),
        }
    }

    /// Returns the worst problem of another member that responds.
    pub(in crate::cluster) fn problem_of(
        &self,
        id: MemberId,
        contact: &Contact,
    ) -> Option<MemberProblem> {
        let reported = contact.report.problem.clone();
        let found = self.raft.storage().progress.problem(id, self.raft.view().vote, contact.since);
        // The member's own report names the cause, if it knows it.
        match reported {
            Some(problem) if problem.kind.blocks_commits() => Some(problem),
            _ => found.or(reported),
        }
    }

    /// [CLU-17] Waits until all reachable members have completed the erasure that entry `note`
    /// records. Returns the members that have not.
    pub async fn unconfirmed(&self, note: u64) -> Vec<MemberId> {
        let started = Instant::now();
        loop {
            let is_late = started.elapsed() > CONFIRM_TIMEOUT;
            if let Some(members) = self.status().unconfirmed(note, is_late) {
                return members;
            }
            sleep(CONFIRM_POLL).await;
        }
    }
}

const CONFIRM_POLL: Duration = Duration::from_millis(50);

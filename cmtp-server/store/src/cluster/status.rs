//! A report on a cluster and its members, for operators and as metrics.

mod collect;

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};

use crate::cluster::CHANGES_LEVEL;
use crate::cluster::clocks::CLOCK_SKEW_MAX;
use crate::cluster::membership::VOTERS_MAX;
use crate::cluster::problem::{MemberProblem, ProblemKind};
use crate::cluster::roster::MemberId;

/// A cluster as one member sees it. Only the leader knows how replication is going.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The member that made this report.
    pub reporter: u64,
    /// The leader, if the reporter knows one.
    pub leader: Option<u64>,
    /// The Raft term, which grows with each election.
    pub term: u64,
    /// The format level in use.
    pub level: u32,
    /// Whether the reporter was removed from the cluster. `members` is then outdated.
    #[serde(default)]
    pub removed: bool,
    /// The members, ordered by id.
    pub members: Vec<MemberStatus>,
}

/// One member of a cluster. The optional fields are from its last report, if there is one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member's id.
    pub id: u64,
    /// The member's role.
    pub role: MemberRole,
    /// The address of its member port.
    pub address: String,
    /// Its member key, as a DID.
    pub key: String,
    /// Whether the reporter has heard from it in the last two seconds.
    pub reachable: bool,
    /// Whether it has lost entries that it acknowledged, and does not have them again yet.
    pub rolled_back: bool,
    /// Its release.
    pub version: Option<String>,
    /// The highest format level that its release supports.
    pub level: Option<u32>,
    /// The length of its journal.
    pub entries: Option<u64>,
    /// It has completed all erasures that are recorded before this entry.
    pub erased: Option<u64>,
    /// Whether it is still destroying the keys of an erasure, an expiry or a key rotation.
    pub erasing: bool,
    /// Its free disk space, in bytes.
    pub room: Option<u64>,
    /// Seconds by which its clock is ahead of the reporter's.
    pub clock_skew: Option<i64>,
    /// Whether it has yet to catch up with a leader since its start.
    #[serde(default)]
    pub catching_up: bool,
    /// Its worst problem. See also [`ClusterStatus::problem`].
    pub problem: Option<MemberProblem>,
}

/// The role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MemberRole {
    /// It serves all requests.
    Leader,
    /// It has a copy of the journal, and votes.
    Follower,
    /// It has or is getting a copy of the journal, and does not vote.
    Learner,
}

/// The cluster's format level is too low for a change.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster uses format level {level}, but this change needs level {CHANGES_LEVEL}; run this release on every member first"
)]
pub struct NeedsUpgrade {
    level: u32,
}

/// The cardinality is low, because a cluster has few members.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLabel {
    member: MemberId,
}

impl ClusterStatus {
    /// Returns the members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members.iter().filter(|member| member.role != MemberRole::Learner)
    }

    /// Returns the number of voters that respond and can store entries.
    pub fn working_voters(&self) -> usize {
        self.voters().filter(|it| it.is_working()).count()
    }

    /// Returns the reason why the leader cannot commit, if too few voters work. Only the
    /// leader's own report has it.
    pub fn outage(&self) -> Option<String> {
        let (working, voters) = (self.working_voters(), self.voters().count());
        let text =
            || format!("nothing can be committed, because only {working} of {voters} voters work");
        (self.is_from_leader() && 2 * working <= voters).then(text)
    }

    /// Returns a member's worst problem: its own field, or one that follows from the other fields.
    pub fn problem(&self, member: &MemberStatus) -> Option<MemberProblem> {
        if member.problem.is_some() || !self.is_from_leader() {
            return member.problem.clone();
        }
        let skew = member.clock_skew.unwrap_or(0).unsigned_abs();
        let (kind, detail) = if member.rolled_back {
            (ProblemKind::RolledBack, "has lost entries that it acknowledged".to_owned())
        } else if !member.reachable {
            (ProblemKind::Unreachable, "is not reachable".to_owned())
        } else if skew > CLOCK_SKEW_MAX.as_secs() {
            (
                ProblemKind::WrongClock,
                format!("has a clock that differs from the leader's by {skew} s"),
            )
        } else {
            let needs_voters = member.role == MemberRole::Learner && self.spare_reason().is_none();
            let missing = self.voters().find(|it| needs_voters && !it.is_working())?;
            let detail = format!(
                "does not vote until member {} works again or is removed, because every voter must \
                 know its key",
                missing.id
            );
            (ProblemKind::NotPromoted, detail)
        };
        Some(MemberProblem::new(kind, detail))
    }

    /// Returns the reason why learners get no vote even if all members work, if there is one.
    pub fn spare_reason(&self) -> Option<&'static str> {
        let voters = self.voters().count();
        let learners = self.members.iter().filter(|it| it.role == MemberRole::Learner);
        let wanted = 1 + voters % 2;
        match learners.filter(|it| it.reachable).count() {
            0 => None,
            _ if voters + wanted > VOTERS_MAX => Some("more voters would only slow down commits"),
            ready if ready < wanted => {
                Some("the number of voters must be odd, so it needs a second one")
            }
            _ => None,
        }
    }

    /// Returns the problems that the reporter sees, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        self.members
            .iter()
            .filter_map(|member| Some(member_warning(member, &self.problem(member)?)))
            .collect()
    }
}

#[doc(hidden)]
impl ClusterStatus {
    /// [CLU-31] Checks that the team and the settings may change. A sole member raises the level before it adds
    /// another.
    pub fn check_level(&self) -> Result<(), NeedsUpgrade> {
        if self.level < CHANGES_LEVEL && self.members.len() > 1 {
            return Err(NeedsUpgrade { level: self.level });
        }
        Ok(())
    }

    /// Returns the members that have not completed the erasure in entry `note`. Returns `None` while
    /// one of them is reachable and worth waiting for, unless the caller `is_late`.
    pub fn unconfirmed(&self, note: u64, is_late: bool) -> Option<Vec<MemberId>> {
        let left = || self.members.iter().filter(|member| member.erased <= Some(note));
        let is_final = is_late || !left().any(|member| member.reachable);
        is_final.then(|| left().map(|member| member.id).collect())
    }

    pub fn is_from_leader(&self) -> bool {
        self.leader == Some(self.reporter)
    }

    pub fn register(&self, registry: &mut Registry) {
        let mut add = |name: &str, help: &str, value: u64| {
            let gauge: Gauge = Gauge::default();
            gauge.set(value.cast_signed());
            registry.register(name, help, gauge);
        };
        add(
            "cluster_has_leader",
            "Whether this member knows a leader",
            self.leader.is_some().into(),
        );
        add("cluster_is_leader", "Whether this member is the leader", self.is_from_leader().into());
        add("cluster_term", "Raft term, which grows with each election", self.term);
        add("cluster_voters", "Number of members that vote", self.voters().count() as u64);
        if !self.is_from_leader() {
            return;
        }
        let help = "Number of voters that respond to the leader and store its entries";
        add("cluster_voters_reachable", help, self.working_voters() as u64);
        let own = self.members.iter().find(|member| member.id == self.reporter);
        let entries = own.and_then(|own| own.entries).unwrap_or(0);
        let lag: Family<MemberLabel, Gauge> = Family::default();
        let problems: Family<MemberLabel, Gauge> = Family::default();
        for member in &self.members {
            let label = MemberLabel { member: member.id };
            problems.get_or_create(&label).set(self.problem(member).is_some().into());
            let Some(theirs) = member.entries else { continue };
            lag.get_or_create(&label).set(entries.saturating_sub(theirs).cast_signed());
        }
        registry.register("cluster_lag", "Number of the leader's entries that a member lacks", lag);
        let help = "Whether a member has a problem, which cmtpd cluster status names";
        registry.register("cluster_member_problem", help, problems);
    }
}

impl MemberStatus {
    fn is_working(&self) -> bool {
        let is_blocked = self.problem.as_ref().is_some_and(|it| it.kind.blocks_commits());
        self.reachable && !self.rolled_back && !is_blocked
    }
}

/// Returns `problem` as a sentence about `member`.
pub fn member_warning(member: &MemberStatus, problem: &MemberProblem) -> String {
    format!("member {} at {} {}", member.id, member.address, problem.detail)
}

/// Time for members to complete an erasure: enough to move a WAL file on a slow disk.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);

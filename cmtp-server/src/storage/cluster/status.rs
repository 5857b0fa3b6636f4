//! A report on a cluster and its members, for operators and as metrics.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::storage::cluster::PEERS_LEVEL;
use crate::storage::cluster::consensus::Consensus;
use crate::storage::cluster::election::{CLOCK_SKEW_MAX, Contact, Role};
use crate::storage::cluster::roster::{MemberId, Peer};

/// A cluster as one member sees it. Only the leader knows the state of the others.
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
    /// Whether it has lost entries that it acknowledged, and must be replaced.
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

/// The cardinality is low, because a cluster has few members.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLabel {
    member: MemberId,
}

impl Consensus {
    /// Returns the cluster as this member sees it.
    pub(crate) fn status(&self) -> ClusterStatus {
        let (view, contacts) = (self.raft.view(), self.election.contacts());
        let leader = match &*self.role().borrow() {
            Role::Leader => Some(self.id()),
            Role::Follower(leader) => Some(leader.id),
            Role::Leaderless(_) => None,
        };
        let own = self.report();
        let member = |Peer { id, address, key }| {
            let (contact, is_own) = (contacts.get(&id), id == self.id());
            let report = if is_own { Some(&own) } else { contact.map(|it| &it.report) };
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
                rolled_back: self.raft.storage().is_rolled_back(id),
                version: report.map(|it| it.version.clone()),
                level: report.map(|it| it.level),
                entries: report.map(|it| it.health.entries),
                erased: report.map(|it| it.health.erased),
                erasing: report.is_some_and(|it| it.health.erasing),
                room: report.map(|it| it.health.room),
                clock_skew: report.map(|_| contact.map_or(0, |it| it.skew / 1_000_000)),
            }
        };
        ClusterStatus {
            reporter: self.id(),
            leader,
            term: view.vote.term,
            level: self.raft.storage().applied(|mark| mark.level),
            members: self.members().into_iter().map(member).collect(),
        }
    }
}

impl Consensus {
    /// [CLU-17] Waits until all reachable members have completed the erasure that entry `note`
    /// records. Returns the members that have not.
    pub(crate) async fn unconfirmed(&self, note: u64) -> Vec<MemberId> {
        let started = Instant::now();
        loop {
            let mut members = self.status().members;
            members.retain(|member| member.erased <= Some(note));
            if !members.iter().any(|member| member.reachable) || started.elapsed() > CONFIRM_TIMEOUT
            {
                return members.iter().map(|member| member.id).collect();
            }
            sleep(CONFIRM_POLL).await;
        }
    }
}

impl ClusterStatus {
    /// Returns the members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.members.iter().filter(|member| member.role != MemberRole::Learner)
    }

    /// [CLU-31] Returns whether every member can apply a `peers` entry. A sole member raises the level
    /// before it adds another.
    pub(crate) fn allows_peers(&self) -> bool {
        let is_sole_member = matches!(&self.members[..], [only] if only.level >= Some(PEERS_LEVEL));
        self.level >= PEERS_LEVEL || is_sole_member
    }

    /// Returns the problems that the leader sees, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |member: &MemberStatus| {
            let skew = member.clock_skew.unwrap_or(0).unsigned_abs();
            let problem = if member.rolled_back {
                "has lost entries that it acknowledged; remove it, and join again".to_owned()
            } else if !member.reachable {
                "is not reachable".to_owned()
            } else if skew > CLOCK_SKEW_MAX.as_secs() {
                format!("has a clock that differs from the leader's by {skew} s")
            } else {
                return None;
            };
            Some(format!("member {} at {} {problem}", member.id, member.address))
        };
        self.members.iter().filter(|_| self.is_from_leader()).filter_map(warning).collect()
    }

    pub(crate) fn is_from_leader(&self) -> bool {
        self.leader == Some(self.reporter)
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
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
        let reachable = self.voters().filter(|it| it.reachable && !it.rolled_back).count() as u64;
        add("cluster_voters_reachable", "Number of voters that respond to the leader", reachable);
        let own = self.members.iter().find(|member| member.id == self.reporter);
        let entries = own.and_then(|own| own.entries).unwrap_or(0);
        let lag: Family<MemberLabel, Gauge> = Family::default();
        for member in &self.members {
            let Some(theirs) = member.entries else { continue };
            let label = MemberLabel { member: member.id };
            lag.get_or_create(&label).set(entries.saturating_sub(theirs).cast_signed());
        }
        registry.register("cluster_lag", "Number of the leader's entries that a member lacks", lag);
    }
}

/// Enough to move a WAL file on a slow disk.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(20);
const CONFIRM_POLL: Duration = Duration::from_millis(50);

//! The state of a fleet, from its roster and its nodes' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartKind, PartReader};
use cmtp_codec::Digest;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_server_node::fleet::{NodeReport, Pace, ReportObject, StandingOrder, open_erasures};
use cmtp_server_store::clock::micros;
use cmtp_view::printable;
use serde::{Deserialize, Serialize};

use crate::fleet::blocks::block_problem;
use crate::fleet::outcome::Outcome;
use crate::fleet::retired::{Progress, next_part};
use crate::fleet::retired_keys::RetiredKeys;
use crate::fleet::stopped::Attempts;
use crate::fleet::{Fleet, FleetError};

/// The state of a fleet. Its text is safe for a terminal.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct FleetStatus {
    /// The roster's number.
    pub roster: u64,
    /// The time of the roster, in microseconds since 1970.
    pub time: u64,
    /// The nodes of the roster, and then those that wait.
    pub nodes: Vec<NodeLine>,
    /// The last erasures that are done, and then the open ones.
    pub erasures: Vec<ErasureLine>,
    /// The time since which the whole archive was found free of erased keys, in microseconds since 1970. `None` while
    /// that of a node is not being checked.
    pub keys_checked: Option<u64>,
    /// The number of users that are blocked.
    pub blocked: usize,
    /// Everything that is not as it should be, one sentence each.
    pub problems: Vec<String>,
    /// The losses that nothing can repair, one sentence each.
    pub warnings: Vec<String>,
}

/// One node of a [`FleetStatus`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct NodeLine {
    /// Its number, unless it waits.
    pub number: Option<u32>,
    /// Its name.
    pub name: String,
    /// `running`, `stopped`, `silent`, `waiting`, `retired`, `lost` or `revoked`.
    pub state: &'static str,
    /// The number of entries under its checkpoint in the roster.
    pub entries: u64,
    /// Its DID.
    pub did: String,
}

/// One erasure of a [`FleetStatus`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErasureLine {
    /// The order's digest.
    pub id: String,
    /// The number of messages that the nodes have erased.
    pub messages: u64,
    /// Whether every node has done it.
    pub is_done: bool,
    /// The messages that were kept although they may match, and that the preview did not have, as `NODE/ENTRY`.
    #[serde(default)]
    pub unsearched: Vec<String>,
    /// The time when the maintenance job closed it, in microseconds since 1970.
    pub time: Option<u64>,
    /// If it is done, the numbers of the nodes whose archives are not being checked for keys that have come back.
    #[serde(default)]
    pub unchecked: Vec<u32>,
}

/// The open orders that one node has done.
#[derive(Default)]
pub(super) struct Erased {
    messages: BTreeMap<String, u64>,
    unsearched: BTreeMap<String, Vec<u64>>,
}

/// The state of an active node.
struct Activity {
    state: &'static str,
    /// Its report, if it runs.
    report: Option<NodeReport>,
    problems: Vec<String>,
}

impl ErasureLine {
    pub(super) fn new(id: &Digest) -> Self {
        Self {
            id: id.to_string(),
            messages: 0,
            is_done: true,
            unsearched: Vec::new(),
            time: None,
            unchecked: Vec::new(),
        }
    }

    /// Adds the result of one node. Returns whether it has one.
    pub(super) fn add(&mut self, listed: &RosterNode, erased: &Erased) -> bool {
        let Some(messages) = erased.messages.get(&self.id) else { return false };
        self.messages = self.messages.saturating_add(*messages);
        let entries = erased.unsearched.get(&self.id).into_iter().flatten();
        self.unsearched.extend(entries.map(|it| format!("{}/{it}", listed.certificate.number)));
        true
    }

    /// [ERA-10] Names the messages that were not searched, until a day after it was closed.
    pub(super) fn problem(&self, now: u64) -> Option<String> {
        let is_recent = self.time.is_none_or(|time| now.saturating_sub(time) < micros(NOTICE_TIME));
        (is_recent && !self.unsearched.is_empty()).then(|| {
            format!(
                "erasure {:.8} has kept messages that could not be fully searched: {}; check them with `cmtp audit show`",
                self.id,
                self.unsearched.join(", ")
            )
        })
    }
}

impl fmt::Display for ErasureLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (id, messages) = (printable(&self.id).to_string(), self.messages);
        match (self.is_done, messages) {
            (true, 0) => {
                write!(f, "erasure {id:.8} found no message; check the user's name or the filters")
            }
            (true, _) if !self.unchecked.is_empty() => {
                let nodes = Vec::from_iter(self.unchecked.iter().map(|it| format!("node {it}")));
                write!(
                    f,
                    "erasure {id:.8} was done: {messages} messages; not checked now in the archive of {}",
                    nodes.join(", ")
                )
            }
            (true, _) => write!(f, "erasure {id:.8} is done on every node: {messages} messages"),
            (false, _) => write!(f, "erasure {id:.8} is open: {messages} messages so far"),
        }
    }
}

impl Fleet {
    /// Returns the state. `expected` has the digest of the keys that some APIs should have.
    ///
    /// # Errors
    /// If the storage fails, or there is no roster.
    pub fn status(&self, expected: &BTreeMap<String, String>) -> Result<FleetStatus, FleetError> {
        let rosters = self.rosters()?;
        let roster = rosters.newest.as_ref().ok_or_else(|| self.no_roster())?;
        let now = self.readers_time();
        let Outcome { problems, mut erasures, .. } = self.outcome(roster)?;
        let mut problems = Vec::from_iter(problems.iter().map(|it| printable(it).to_string()));
        let (mut nodes, mut running) = (Vec::new(), Vec::new());
        let mut open = Vec::from_iter(open_erasures(roster).iter().map(ErasureLine::new));
        let standing = match StandingOrder::read(&self.archive, roster) {
            Err(error @ ArchiveError::Damaged { .. }) => {
                problems.push(error.to_string());
                StandingOrder::default()
            }
            read => read?,
        };
        if let Err(lost) = rosters.check_complete() {
            problems.push(lost.to_string());
        } else if rosters.is_replaced {
            problems.push(
                "the roster is missing or older than its copy; the maintenance job repairs that"
                    .to_owned(),
            );
        }
        for id in self.erasures_without_order(&rosters)? {
            problems.push(format!(
                "erasure {:.8} has lost its order; start a node that has read it, or else repeat the erasure and run: cmtpd fleet recover",
                id.to_string()
            ));
        }
        let missed = self.nodes_that_missed_erasures(roster)?;
        for RosterNode { name, certificate, .. } in &missed {
            problems.push(format!(
                "{name} (node {}) may have missed erasures, because the bucket has lost objects or has some that fail verification; repeat those since the time of the loss or of the copy that was put back, and confirm with: cmtpd fleet recover",
                certificate.number
            ));
        }
        let age = Duration::from_secs(now.saturating_sub(roster.time) / 1_000_000);
        if age > ROSTER_AGE_MAX {
            problems.push(format!("the maintenance job has not run for {}", format_duration(age)));
        }
        let retired = roster.nodes.iter().filter(|it| it.state != NodeState::Active).count();
        let mut checks = Vec::new();
        for listed in &roster.nodes {
            let RosterNode { name, did, certificate, .. } = listed;
            let mut state = listed.state.as_str();
            let checked = if listed.state == NodeState::Active {
                let activity = self.activity(&standing, listed, now)?;
                state = activity.state;
                problems.extend(activity.problems);
                let checked = activity.report.as_ref().and_then(|it| it.keys_checked);
                running.extend(activity.report.map(|report| (name, report)));
                checked
            } else {
                let keys: RetiredKeys = self.read_state(&RetiredKeys::name(did))?;
                keys.checked_at(now, retired, ROSTER_AGE_MAX)
            };
            checks.push((
                certificate.number,
                checked.filter(|_| missed.iter().all(|it| it.did != *did)),
            ));
            let erased = if open.is_empty() { Erased::default() } else { self.erased_by(listed)? };
            let advice = match state {
                "stopped" | "silent" => "; start it, or retire it and delete its volume",
                "running" => "",
                _ => "; the maintenance job does that",
            };
            for line in &mut open {
                if !line.add(listed, &erased) {
                    line.is_done = false;
                    problems.push(format!(
                        "{name} (node {}) has not done erasure {:.8}{advice}",
                        certificate.number, line.id
                    ));
                }
            }
            let number = Some(certificate.number);
            nodes.push(NodeLine {
                number,
                name: name.clone(),
                state,
                entries: listed.size(),
                did: did.to_string(),
            });
        }
        for applicant in self.applicants(roster, now)? {
            let name = applicant.report.name;
            let is_taken =
                roster.nodes.iter().any(|it| it.name == name && it.state == NodeState::Active);
            problems.push(match is_taken {
                true if running.iter().any(|it| *it.0 == name) => format!(
                    "{name} has a new data directory, and the old one has reported lately; if both run, give each its own fleet.name"
                ),
                true => format!("{name} has a new data directory; if the old one is lost, run: cmtpd fleet retire {name}"),
                false => format!("{name} waits for the maintenance job to certify it"),
            });
            nodes.push(NodeLine {
                number: None,
                name,
                state: "waiting",
                entries: 0,
                did: applicant.did.to_string(),
            });
        }
        problems.extend(key_problems(&running, expected));
        problems.extend(difference(&running, "policies", |it| it.policies.as_ref()));
        problems.extend(difference(&running, "withheld paths", |it| it.withheld.as_ref()));
        if nodes.is_empty() {
            problems.push(FleetError::NoNodes(self.archive.records.url().to_string()).to_string());
        }
        erasures.extend(open);
        // [FLT-23]
        for line in erasures.iter_mut().filter(|it| it.is_done) {
            line.unchecked = checks.iter().filter(|it| it.1.is_none()).map(|it| it.0).collect();
        }
        problems.extend(self.volume_problems(roster, &erasures, standing.silence, now)?);
        problems.extend(erasures.iter().filter_map(|it| it.problem(now)));
        let blocked = standing.users.values().filter(|it| it.blocked).count();
        Ok(FleetStatus {
            roster: roster.number,
            time: roster.time,
            nodes,
            erasures,
            keys_checked: checks.iter().map(|it| it.1).min().flatten(),
            blocked,
            problems,
            warnings: self.lost_archives(roster)?,
        })
    }

    /// Names each node that no longer runs, and whose archive is gone.
    fn lost_archives(&self, roster: &Roster) -> Result<Vec<String>, ArchiveError> {
        let mut warnings = Vec::new();
        for listed in
            roster.nodes.iter().filter(|it| it.state != NodeState::Active && it.size() > 0)
        {
            let archive = self.archive.node(listed.did);
            if matches!(archive.records.get(NodeArchive::CHECKPOINT), Ok(None))
                && next_part(&archive, PartKind::Records, 0)?.is_none()
            {
                warnings.push(format!(
                    "the archive of {} (node {}) is lost with its {} entries, so an audit of the whole fleet says invalid; audit the other nodes with --node",
                    listed.name,
                    listed.certificate.number,
                    listed.size()
                ));
            }
        }
        Ok(warnings)
    }

    fn activity(
        &self,
        standing: &StandingOrder,
        listed: &RosterNode,
        now: u64,
    ) -> Result<Activity, ArchiveError> {
        let pace = standing.silence;
        let name = &listed.name;
        let object = self.report_object(&listed.did)?;
        let mut activity = Activity { state: "stopped", report: None, problems: Vec::new() };
        let problems = &mut activity.problems;
        match object.report().filter(|it| !it.report.is_outdated(listed.size())) {
            _ if object.is_countersigned(&self.id) => problems.push(format!(
                "the retirement of {name} is unfinished; run: cmtpd fleet retire {name}"
            )),
            Some(stored) if stored.report.stopped_at.is_some() => {
                problems.extend(block_problem(standing, listed, Some(&stored.report)));
                if object.has_start_mark()? {
                    problems.push(format!(
                        "{name} has tried to start since its stop, and does not serve; see its log"
                    ));
                }
                let attempts: Attempts = self.read_state(Attempts::OBJECT)?;
                if attempts.has(listed.certificate.number, stored.time) {
                    problems.push(format!("the maintenance job has not finished retiring {name}; run: cmtpd fleet retire {name}"));
                }
                if self.is_overdue(listed, &object, pace, now)? {
                    problems.push(format!("{name} is stopped, and keeps its calls beyond retention.age; start it, or retire it and delete its volume"));
                }
            }
            Some(stored) if object.age(now) < object.silence(pace) => {
                let report = stored.report;
                problems
                    .extend(report.trouble.iter().map(|it| format!("{name}: {}", printable(it))));
                problems.extend(block_problem(standing, listed, Some(&report)));
                activity.state = "running";
                activity.report = Some(report);
            }
            _ => {
                problems.push(format!("{name} does not report; start it, or if its volume is lost, run: cmtpd fleet retire {name}"));
                activity.state = "silent";
            }
        }
        Ok(activity)
    }

    /// [FLT-19] Names each node that the job has retired, and whose volume may have calls that should be gone.
    fn volume_problems(
        &self,
        roster: &Roster,
        erasures: &[ErasureLine],
        pace: Pace,
        now: u64,
    ) -> Result<Vec<String>, ArchiveError> {
        let attempts: Attempts = self.read_state(Attempts::OBJECT)?;
        let mut problems = Vec::new();
        for listed in roster.nodes.iter().filter(|it| it.state == NodeState::Retired) {
            let number = listed.certificate.number;
            let Some(retired) = attempts.time(number) else { continue };
            if erasures.iter().any(|it| it.time.is_none_or(|closed| closed >= retired))
                || self.is_overdue(listed, &self.report_object(&listed.did)?, pace, now)?
            {
                problems.push(format!(
                    "the maintenance job has retired {} (node {number}), so erasure and retention do not reach its volume; delete that, and confirm with: cmtpd fleet retire {number}",
                    listed.name
                ));
            }
        }
        Ok(problems)
    }

    /// Returns whether a node has been stopped for longer than a restart, and has entries that should expire.
    fn is_overdue(
        &self,
        listed: &RosterNode,
        stop: &ReportObject,
        pace: Pace,
        now: u64,
    ) -> Result<bool, ArchiveError> {
        let Some(age) = self.retention.filter(|_| stop.age(now) >= pace.silence()) else {
            return Ok(false);
        };
        let first = match PartReader::new(self.archive.node(listed.did).without_keys()).read_from(0)
        {
            Err(error) if error.is_unreadable() => None,
            commits => commits?.first().map(|it| it.time),
        };
        Ok(first.unwrap_or(listed.since).saturating_add(micros(age)) < now)
    }

    pub(super) fn erased_by(&self, listed: &RosterNode) -> Result<Erased, ArchiveError> {
        if listed.state == NodeState::Active {
            let report = self.report_object(&listed.did)?.report().map(|it| it.report);
            let erased = report.map(|it| Erased { messages: it.erased, unsearched: it.unsearched });
            return Ok(erased.unwrap_or_default());
        }
        let progress: Progress = self.read_state(&Progress::name(&listed.did))?;
        let unsearched = progress.unsearched.into_iter().map(|(id, it)| (id, Vec::from_iter(it)));
        Ok(Erased { messages: progress.erased, unsearched: unsearched.collect() })
    }
}

/// Compares the API keys of the `running` nodes with the `expected` ones, or else with each other.
fn key_problems(
    running: &[(&String, NodeReport)],
    expected: &BTreeMap<String, String>,
) -> Vec<String> {
    let apis = BTreeSet::from_iter(
        running.iter().flat_map(|(_, it)| it.api_keys.keys()).chain(expected.keys()),
    );
    let mut problems = Vec::new();
    for api in apis {
        let mut groups: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
        running
            .iter()
            .for_each(|(name, it)| groups.entry(it.api_keys.get(api)).or_default().push(name));
        let shown = printable(api);
        let invalid =
            groups.iter().filter(|(it, _)| it.is_some_and(|it| it == NodeReport::INVALID_KEYS));
        let invalid = invalid.flat_map(|(_, names)| names);
        problems.extend(
            invalid.map(|name| {
                format!("{name} can't read {shown}.json, and accepts none of its keys")
            }),
        );
        match expected.get(api) {
            Some(_) if groups.keys().all(Option::is_none) && !running.is_empty() => {
                problems.push(format!(
                    "no node serves an API named {shown}; name the file after its API"
                ));
            }
            Some(digest) => {
                let others = groups
                    .iter()
                    .filter(|(it, _)| **it != Some(digest))
                    .flat_map(|(_, names)| names);
                problems.extend(
                    others.map(|name| format!("{name} does not have the keys of {shown}.json")),
                );
            }
            None if groups.len() > 1 => {
                problems.push(format!("the keys of {shown} differ: {}", versus(groups.values())));
            }
            None => {}
        }
    }
    problems
}

/// Compares a digest in the reports of the `running` nodes. `subject` is a plural.
fn difference(
    running: &[(&String, NodeReport)],
    subject: &str,
    digest_of: fn(&NodeReport) -> Option<&String>,
) -> Option<String> {
    let mut groups: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
    for (name, report) in running {
        if let Some(digest) = digest_of(report) {
            groups.entry(digest).or_default().push(name);
        }
    }
    (groups.len() > 1).then(|| format!("the {subject} differ: {}", versus(groups.values())))
}

fn versus<'a>(groups: impl Iterator<Item = &'a Vec<&'a str>>) -> String {
    Vec::from_iter(groups.map(|names| names.join(" and "))).join(" versus ")
}

const NOTICE_TIME: Duration = Duration::from_secs(24 * 3600);
/// Five runs.
const ROSTER_AGE_MAX: Duration = Duration::from_secs(300);

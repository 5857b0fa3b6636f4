//! The state of a fleet, from its roster and its nodes' reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cmtp_base::text::format_duration;
use cmtp_client::archive::ArchiveError;
use cmtp_codec::fleet::{NodeState, RosterNode};
use cmtp_view::printable;
use serde::Serialize;

use crate::clock;
use crate::fleet::retired::Progress;
use crate::fleet::{Fleet, FleetError};
use crate::node::fleet::NodeReport;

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
    /// Everything that is not as it should be, one sentence each.
    pub problems: Vec<String>,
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

impl Fleet {
    /// Returns the state. `expected` has the digest of the keys that some APIs should have.
    ///
    /// # Errors
    /// If the storage fails, or there is no roster.
    pub fn status(&self, expected: &BTreeMap<String, String>) -> Result<FleetStatus, FleetError> {
        let roster = self.roster()?.roster;
        let (mut nodes, mut problems, mut running) = (Vec::new(), Vec::new(), Vec::new());
        let age = Duration::from_secs(clock::now().saturating_sub(roster.time) / 1_000_000);
        if age > ROSTER_AGE_MAX {
            problems.push(format!("the maintenance job has not run for {}", format_duration(age)));
        }
        for listed in &roster.nodes {
            let RosterNode { name, did, certificate, .. } = listed;
            let mut state = listed.state.as_str();
            if listed.state == NodeState::Active {
                state = match self.report(did)? {
                    Some((report, _)) if report.is_stopped => "stopped",
                    Some((report, age)) if age < NodeReport::SILENCE => {
                        problems.extend(
                            report.trouble.as_ref().map(|it| format!("{name}: {}", printable(it))),
                        );
                        running.push((name, report.api_keys));
                        "running"
                    }
                    _ => {
                        problems.push(format!("{name} does not report; if its volume is lost, run: cmtpd fleet retire {name}"));
                        "silent"
                    }
                };
            }
            let erased =
                if roster.erasures.is_empty() { BTreeMap::new() } else { self.erased_by(listed)? };
            let advice = match state {
                "stopped" | "silent" => "; start it, or retire it and delete its volume",
                "running" => "",
                _ => "; the maintenance job does that",
            };
            let open = roster
                .erasures
                .iter()
                .map(ToString::to_string)
                .filter(|id| !erased.contains_key(id));
            problems.extend(open.map(|id| {
                format!("{name} (node {}) has not done erasure {id:.8}{advice}", certificate.number)
            }));
            let number = Some(certificate.number);
            nodes.push(NodeLine {
                number,
                name: name.clone(),
                state,
                entries: listed.size(),
                did: did.to_string(),
            });
        }
        for applicant in self.applicants(&roster)? {
            let name = applicant.report.name;
            problems.push(match roster.nodes.iter().any(|it| it.name == name && it.state == NodeState::Active) {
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
        Ok(FleetStatus { roster: roster.number, time: roster.time, nodes, problems })
    }

    /// Returns the open orders that are done for a node, each with the number of messages.
    pub(super) fn erased_by(
        &self,
        listed: &RosterNode,
    ) -> Result<BTreeMap<String, u64>, ArchiveError> {
        Ok(match listed.state {
            NodeState::Active => {
                self.report(&listed.did)?.map(|(it, _)| it.erased).unwrap_or_default()
            }
            _ => Progress::read(&self.archive, &listed.did)?.erased,
        })
    }
}

/// Compares the API keys of the `running` nodes with the `expected` ones, or else with each other.
fn key_problems(
    running: &[(&String, BTreeMap<String, String>)],
    expected: &BTreeMap<String, String>,
) -> Vec<String> {
    let apis = BTreeSet::from_iter(
        running.iter().flat_map(|(_, keys)| keys.keys()).chain(expected.keys()),
    );
    let mut problems = Vec::new();
    for api in apis {
        let mut groups: BTreeMap<Option<&String>, Vec<&str>> = BTreeMap::new();
        running.iter().for_each(|(name, keys)| groups.entry(keys.get(api)).or_default().push(name));
        let shown = printable(api);
        match expected.get(api) {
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
                let groups = Vec::from_iter(groups.values().map(|names| names.join(" and ")));
                problems.push(format!("the keys of {shown} differ: {}", groups.join(" versus ")));
            }
            None => {}
        }
    }
    problems
}

/// Five runs.
const ROSTER_AGE_MAX: Duration = Duration::from_secs(300);

//! [FLT-15] The last state of a node.

use std::time::Duration;

use cmtp_client_audit::AuditOptions;
use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartKind};
use cmtp_codec::Digest;
use cmtp_codec::audit::Finding;
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_codec::log::SignedCheckpoint;
use cmtp_server_node::fleet::{Pace, ReportObject, StandingOrder};
use cmtp_server_node::upload::is_archive_damage;
use cmtp_server_store::clock;

use crate::fleet::checkpoint::{Step, advance};
use crate::fleet::stopped::Attempts;
use crate::fleet::{Fleet, FleetError, FleetKey};

/// The result of [`Fleet::retire`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Retirement {
    /// The node's line in the new roster.
    pub node: RosterNode,
    /// The time of the stop up to which its archive is complete, by its own clock, in microseconds since 1970.
    /// `None` unless it is retired, and its report still exists.
    pub stop_time: Option<u64>,
    /// The first damage that the audit of its archive has found.
    pub damage: Option<String>,
}

/// An active node's last report, and the facts to compare it with.
struct LastReport {
    archive: NodeArchive,
    object: ReportObject,
    /// The audit of its archive, if the node has reported a stop.
    audited: Audited,
    /// The storage's time, in microseconds since 1970.
    now: u64,
    silence: Duration,
}

/// The state that a retirement should end in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Goal {
    RetiredOrLost,
    /// Retired, if the report with this time is still its last.
    RetiredAfter(u64),
    Revoked,
}

/// The result of an audit.
#[derive(Default)]
struct Audited {
    entries: u64,
    root: Option<Digest>,
    /// The first finding that concerns the archive.
    damage: Option<String>,
}

impl Fleet {
    /// [FLT-7] Retires or revokes the node with this number, or the active one with this name. To retire a
    /// node that has stopped, it audits that node's archive.
    ///
    /// # Errors
    /// If the storage fails, or there is no such node. Unless the node is to be revoked, also if it is
    /// running, or has entries that its archive has lost.
    pub fn retire(
        &self,
        key: &FleetKey,
        node: &str,
        revokes: bool,
    ) -> Result<Retirement, FleetError> {
        let goal = if revokes { Goal::Revoked } else { Goal::RetiredOrLost };
        let retirement = self.end_node(key, node, goal)?;
        let mut attempts: Attempts = self.read_state(Attempts::OBJECT)?;
        if attempts.remove(retirement.node.certificate.number) {
            self.write_state(key, Attempts::OBJECT, &attempts)?;
        }
        Ok(retirement)
    }

    /// [FLT-19] Retires a node only if its last report is that of the stop at this time.
    pub(super) fn retire_after_stop(
        &self,
        key: &FleetKey,
        node: &str,
        stop: u64,
    ) -> Result<Retirement, FleetError> {
        self.end_node(key, node, Goal::RetiredAfter(stop))
    }

    fn end_node(&self, key: &FleetKey, node: &str, goal: Goal) -> Result<Retirement, FleetError> {
        self.check_key(key)?;
        let revokes = goal == Goal::Revoked;
        let mut current = self.roster()?.into_inner();
        let position = find(&current, node)?;
        let namesakes = Vec::from_iter(current.nodes.iter().filter(|it| it.name == node));
        // A revocation does not wait for the node to stop, and the stolen disk may be an earlier one's.
        // [FLT-22] A node that returns after a recovery may find its name taken.
        let candidates = namesakes.iter().filter(|it| revokes || it.state == NodeState::Active);
        if candidates.count() > 1 && node.parse::<u32>().is_err() {
            let line = |it: &&RosterNode| format!("{} ({})", it.certificate.number, it.state);
            let nodes = Vec::from_iter(namesakes.iter().map(line)).join(", ");
            return Err(FleetError::WhichNode { name: node.to_owned(), nodes });
        }
        let listed = &mut current.nodes[position];
        let archive = self.archive.node(listed.did);
        let is_active = listed.state == NodeState::Active;
        // These two steps can take long, and the job changes the roster every minute.
        let checked = match advance(listed, &archive, None) {
            // The checkpoint is final, so it must not stay behind for lack of a proof.
            Ok(Step::Unproved(it)) if is_active => match it.is_in(&archive) {
                Err(ArchiveError::Frozen { .. }) if revokes => None,
                is_in => is_in?.then_some(it),
            },
            _ => None,
        };
        let mut last = None;
        if is_active && !revokes {
            let pace = StandingOrder::read(&self.archive, &current)?.silence;
            last = Some(self.last_report(&archive, pace)?);
        }
        let node = self.change_roster(key, |roster| {
            let listed = roster.nodes.get_mut(position).filter(|it| it.did == archive.did);
            let listed = listed.ok_or_else(|| FleetError::NoNode(node.to_owned()))?;
            if listed.state == NodeState::Active {
                let damage = match advance(listed, &archive, checked.as_ref()) {
                    // Such a node can still be listed as lost.
                    Err(error @ ArchiveError::Damaged { .. }) => Some(error.to_string()),
                    // A thief must not delay the revocation by uploading a frozen object.
                    Err(ArchiveError::Frozen { .. }) if revokes => None,
                    advanced => advanced.map(|_step| None)?,
                };
                listed.state = match &last {
                    Some(last) => last.decide(listed, damage, key, goal)?,
                    None if revokes => NodeState::Revoked,
                    None => return Err(FleetError::NoNode(node.to_owned())),
                };
            }
            if revokes {
                listed.state = NodeState::Revoked;
            }
            Ok(listed.clone())
        })?;
        let report = match node.state {
            NodeState::Retired => ReportObject::read(&archive)?.report(),
            _ => None,
        };
        let stop_time =
            report.filter(|it| it.report.stopped_at == Some(node.size())).map(|it| it.time);
        Ok(Retirement { node, stop_time, damage: last.and_then(|it| it.audited.damage) })
    }

    fn last_report(&self, archive: &NodeArchive, pace: Pace) -> Result<LastReport, FleetError> {
        let (mut audited, mut audited_stop) = (Audited::default(), None);
        // The node may start during a long audit.
        loop {
            let now = self.storage_time()?;
            // Without the report of its stop, the node would be listed as lost.
            archive.keys.check_not_frozen(ReportObject::NAME)?;
            let object = ReportObject::read_to_replace(archive)?;
            object.create_if_missing()?;
            let stop = object.report().and_then(|it| it.report.stopped_at);
            if stop.is_none() || stop == audited_stop {
                let silence = object.silence(pace);
                return Ok(LastReport { archive: archive.clone(), object, audited, now, silence });
            }
            audited_stop = stop;
            audited = audit(archive)?;
        }
    }
}

impl LastReport {
    /// Returns the last state of the node. `damage` is that of its checkpoint.
    fn decide(
        &self,
        listed: &RosterNode,
        damage: Option<String>,
        key: &FleetKey,
        goal: Goal,
    ) -> Result<NodeState, FleetError> {
        let Self { archive, object, audited, now, silence } = self;
        let name = listed.name.clone();
        let is_countersigned = object.is_countersigned(&key.signer().public());
        let known = listed.size().max(audited.entries);
        let stored = object.report();
        let stop = stored.as_ref().filter(|it| !it.report.is_outdated(known)).map(|it| it.time);
        if matches!(goal, Goal::RetiredAfter(time) if stop != Some(time)) {
            return Err(FleetError::Running { name, seconds: object.age(*now).as_secs() });
        }
        let report = stored.map(|it| it.report);
        let Some(size) =
            report.as_ref().filter(|it| !it.is_outdated(known)).and_then(|it| it.stopped_at)
        else {
            let age = object.age(*now);
            let left = silence.saturating_sub(age);
            return match report {
                _ if left.is_zero() || is_countersigned => {
                    self.close(name, key).map(|()| NodeState::Lost)
                }
                Some(_) => Err(FleetError::Running { name, seconds: age.as_secs() }),
                None => Err(FleetError::NoReport { name, seconds: left.as_secs() + 1 }),
            };
        };
        let tree = listed.checkpoint.as_ref().map(SignedCheckpoint::untrusted);
        let is_whole = tree.is_some_and(|it| it.size == size && Some(it.root) == audited.root);
        let damage = damage.or_else(|| audited.damage.clone()).or_else(|| {
            (!is_whole)
                .then(|| format!("its parts or its checkpoint lack some of its {size} entries"))
        });
        match damage {
            None => self.close(name, key).map(|()| NodeState::Retired),
            // It can't start to repair that.
            Some(_) if is_countersigned => Ok(NodeState::Lost),
            Some(damage) => {
                let report = archive.keys.below(ReportObject::NAME).url().to_string();
                Err(FleetError::Incomplete { name, damage, report })
            }
        }
    }

    /// [FLT-15] Keeps the node from starting again, or fails if it has just started.
    fn close(&self, name: String, key: &FleetKey) -> Result<(), FleetError> {
        let is_signed = self.object.countersign(key.signer())?;
        if is_signed { Ok(()) } else { Err(FleetError::Running { name, seconds: 0 }) }
    }
}

/// Returns the position of the node with this number, or of the active one with this name.
fn find(roster: &Roster, node: &str) -> Result<usize, FleetError> {
    let is_named = |it: &RosterNode| it.name == node && it.state == NodeState::Active;
    let is_numbered = |it: &RosterNode| node.parse() == Ok(it.certificate.number);
    let at = roster.nodes.iter().position(is_numbered).or(roster.nodes.iter().position(is_named));
    at.ok_or_else(|| FleetError::NoNode(node.to_owned()))
}

/// Audits an archive, until the first finding of damage.
fn audit(archive: &NodeArchive) -> Result<Audited, FleetError> {
    if matches!(archive.checkpoint(), Ok(None)) {
        return Ok(Audited {
            damage: Some("its checkpoint is missing".to_owned()),
            ..Audited::default()
        });
    }
    let mut options = AuditOptions::default();
    options.pin = Some(archive.did);
    let mut audit = archive.start_audit(&options)?;
    let first_damage = |findings: Vec<Finding>| findings.into_iter().find(is_archive_damage);
    let mut finding = None;
    while finding.is_none() && audit.step()? {
        finding = first_damage(audit.findings());
    }
    let (summary, last) = audit.finish(clock::now())?;
    let damage = finding.or_else(|| first_damage(last)).map(|it| describe(&it, archive));
    Ok(Audited { entries: summary.entries, root: summary.root, damage: damage.transpose()? })
}

/// Returns the text of `finding`, with the name of its part.
fn describe(finding: &Finding, archive: &NodeArchive) -> Result<String, ArchiveError> {
    let Some(index) = finding.index else { return Ok(finding.to_string()) };
    let parts = |is_recent| archive.parts(PartKind::Records, is_recent, index);
    let part = [parts(false)?, parts(true)?].concat().into_iter().find(|it| it.first <= index);
    let objects = part.map(|part| {
        let url = |kind| archive.bucket(kind).below(&part.name(kind)).url().to_string();
        format!(" (in {} and {})", url(PartKind::Records), url(PartKind::Keys))
    });
    Ok(format!("{finding}{}", objects.unwrap_or_default()))
}

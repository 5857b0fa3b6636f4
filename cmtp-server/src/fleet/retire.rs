//! [FLT-15] The last state of a node.

use cmtp_client::archive::{ArchiveError, NodeArchive, Shelf};
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};

use crate::fleet::checkpoint::{Step, advance};
use crate::fleet::{Fleet, FleetError, FleetKey};
use crate::node::fleet::{NodeReport, StoredReport};

/// An active node's last report, and the facts to compare it with.
struct LastReport {
    archive: NodeArchive,
    stored: StoredReport,
    /// The number of entries from the first that have their records and keys, if the node has reported a stop.
    uploaded: u64,
    /// The storage's time, in microseconds since 1970.
    now: u64,
}

impl Fleet {
    /// [FLT-7] Retires or revokes the node with this number, or the active one with this name.
    ///
    /// # Errors
    /// If the storage fails, or there is no such node. Unless the node is to be revoked, also if it is
    /// running, or has entries that its archive has lost.
    pub fn retire(
        &self,
        key: &FleetKey,
        node: &str,
        revokes: bool,
    ) -> Result<RosterNode, FleetError> {
        self.check_key(key)?;
        let mut current = self.roster()?.into_inner();
        let position = find(&current, node)?;
        let listed = &mut current.nodes[position];
        let archive = self.archive.node(listed.did);
        let is_active = listed.state == NodeState::Active;
        // These two steps can take long, and the job changes the roster every minute.
        let checked = match advance(listed, &archive, None) {
            // The checkpoint is final, so it must not stay behind for lack of a proof.
            Ok(Step::Unproved(it)) if is_active && it.is_in(&archive)? => Some(it),
            _ => None,
        };
        let last = if is_active && !revokes { self.last_report(&archive)? } else { None };
        self.change_roster(key, |roster| {
            let applicants = last.as_ref().map(|it| self.applicants(roster, it.now));
            let applicants = applicants.transpose()?.unwrap_or_default();
            let listed = roster.nodes.get_mut(position).filter(|it| it.did == archive.did);
            let listed = listed.ok_or_else(|| FleetError::NoNode(node.to_owned()))?;
            if listed.state == NodeState::Active {
                // A node whose archive is damaged can still be listed as lost.
                match advance(listed, &archive, checked.as_ref()) {
                    Ok(_) | Err(ArchiveError::Damaged { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
                let is_replaced = applicants.iter().any(|it| it.report.name == listed.name);
                listed.state = match &last {
                    Some(last) => last.decide(listed, is_replaced, key)?,
                    None => NodeState::Lost,
                };
            }
            if revokes {
                listed.state = NodeState::Revoked;
            }
            Ok(listed.clone())
        })
    }

    fn last_report(&self, archive: &NodeArchive) -> Result<Option<LastReport>, ArchiveError> {
        let now = self.storage_time()?;
        let Some(stored) = NodeReport::read(archive)? else { return Ok(None) };
        let uploaded = match stored.report.stopped_at {
            Some(_) => uploaded(archive, Shelf::Records)?.min(uploaded(archive, Shelf::Keys)?),
            None => 0,
        };
        Ok(Some(LastReport { archive: archive.clone(), stored, uploaded, now }))
    }
}

impl LastReport {
    /// Returns the last state of the node. It `is_replaced` if a new data directory runs under its name.
    fn decide(
        &self,
        listed: &RosterNode,
        is_replaced: bool,
        key: &FleetKey,
    ) -> Result<NodeState, FleetError> {
        let Self { archive, stored, uploaded, now } = self;
        let name = listed.name.clone();
        let age = stored.age(*now);
        // A node with later entries has started again since it reported that stop.
        let stopped_at = stored.report.stopped_at.filter(|it| *it >= listed.size().max(*uploaded));
        match stopped_at {
            Some(size) if size == listed.size() && size == *uploaded => {
                match stored.countersign(archive, key.signer())? {
                    true => Ok(NodeState::Retired),
                    false => Err(FleetError::Running { name, seconds: 0 }),
                }
            }
            _ if is_replaced => Ok(NodeState::Lost),
            Some(_) => {
                let report = archive.keys.below(NodeReport::OBJECT).url().to_string();
                Err(FleetError::Incomplete { name, report })
            }
            None if age < NodeReport::SILENCE => {
                Err(FleetError::Running { name, seconds: age.as_secs() })
            }
            None => Ok(NodeState::Lost),
        }
    }
}

/// Returns the position of the node with this number, or of the active one with this name.
fn find(roster: &Roster, node: &str) -> Result<usize, FleetError> {
    let is_named = |it: &RosterNode| it.name == node && it.state == NodeState::Active;
    let is_numbered = |it: &RosterNode| node.parse() == Ok(it.certificate.number);
    let at = roster.nodes.iter().position(is_numbered).or(roster.nodes.iter().position(is_named));
    at.ok_or_else(|| FleetError::NoNode(node.to_owned()))
}

/// Returns the number of entries that the parts on `shelf` have without a gap. It reads only listings.
fn uploaded(archive: &NodeArchive, shelf: Shelf) -> Result<u64, ArchiveError> {
    let mut end = 0;
    loop {
        // [ARC-3] A merged part exists before the recent ones go, so this order misses neither.
        let mut parts = archive.parts(shelf, true, end)?;
        parts.extend(archive.parts(shelf, false, end)?);
        parts.sort_unstable_by_key(|part| part.first);
        let reached =
            parts.iter().fold(end, |end, it| if it.first <= end { end.max(it.end) } else { end });
        if reached == end {
            return Ok(end);
        }
        end = reached;
    }
}

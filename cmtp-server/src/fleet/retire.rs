//! [FLT-15] The last state of a node.

use cmtp_client::archive::{ArchiveError, NodeArchive, Shelf};
use cmtp_codec::fleet::{NodeState, Roster, RosterNode};
use cmtp_codec::journal::Record;
use cmtp_codec::log::{Levels, SignedCheckpoint};

use crate::fleet::checkpoint::{Step, advance, read_tree};
use crate::fleet::{Fleet, FleetError, FleetKey};
use crate::node::fleet::{NodeReport, StoredReport};
use crate::storage::journal::has_damaged_key;

/// An active node's last report, and the facts to compare it with.
struct LastReport {
    archive: NodeArchive,
    stored: StoredReport,
    /// The tree of the archived entries, if the node has reported a stop, or else the damage in their parts.
    archived: Result<Levels, String>,
    /// The storage's time, in microseconds since 1970.
    now: u64,
}

impl Fleet {
    /// [FLT-7] Retires or revokes the node with this number, or the active one with this name. To retire a
    /// node that has stopped, it reads that node's whole archive.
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
        let namesakes = Vec::from_iter(current.nodes.iter().filter(|it| it.name == node));
        // A revocation does not wait for the node to stop, and the stolen disk may be an earlier one's.
        if revokes && namesakes.len() > 1 && node.parse::<u32>().is_err() {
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
            Ok(Step::Unproved(it)) if is_active && it.is_in(&archive)? => Some(it),
            _ => None,
        };
        let last = if is_active && !revokes { self.last_report(&archive)? } else { None };
        self.change_roster(key, |roster| {
            let listed = roster.nodes.get_mut(position).filter(|it| it.did == archive.did);
            let listed = listed.ok_or_else(|| FleetError::NoNode(node.to_owned()))?;
            if listed.state == NodeState::Active {
                // A node whose archive is damaged can still be listed as lost.
                let damage = damage_of(advance(listed, &archive, checked.as_ref()))?.err();
                listed.state = match &last {
                    Some(last) => last.decide(listed, damage, key)?,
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
        let archived = match stored.report.stopped_at {
            Some(_) => damage_of(read_archive(archive))?,
            None => Ok(Levels::default()),
        };
        Ok(Some(LastReport { archive: archive.clone(), stored, archived, now }))
    }
}

impl LastReport {
    /// Returns the last state of the node. `damage` is that of its checkpoint.
    fn decide(
        &self,
        listed: &RosterNode,
        damage: Option<String>,
        key: &FleetKey,
    ) -> Result<NodeState, FleetError> {
        let Self { archive, stored, archived, now } = self;
        let name = listed.name.clone();
        let known = listed.size().max(archived.as_ref().map_or(0, Levels::size));
        // A node with later entries has started again since it reported that stop.
        let Some(size) = stored.report.stopped_at.filter(|it| *it >= known) else {
            let age = stored.age(*now);
            return match age < NodeReport::SILENCE {
                true => Err(FleetError::Running { name, seconds: age.as_secs() }),
                false => Ok(NodeState::Lost),
            };
        };
        let is_listed = |levels: &Levels| {
            let tree = listed.checkpoint.as_ref().map(SignedCheckpoint::untrusted);
            tree.is_some_and(|it| it.size == size && it.root == levels.root())
        };
        let damage = damage.or_else(|| match archived {
            Ok(levels) if is_listed(levels) => None,
            Ok(_) => Some(format!("its parts or its checkpoint lack some of its {size} entries")),
            Err(damage) => Some(damage.clone()),
        });
        match damage {
            None if stored.countersign(archive, key.signer())? => Ok(NodeState::Retired),
            None => Err(FleetError::Running { name, seconds: 0 }),
            // It can't start to repair that.
            Some(_) if stored.is_countersigned => Ok(NodeState::Lost),
            Some(damage) => {
                let report = archive.keys.below(NodeReport::OBJECT).url().to_string();
                Err(FleetError::Incomplete { name, damage, report })
            }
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

/// Reads the objects that a node's proofs are made from, and returns the tree of its entries.
fn read_archive(archive: &NodeArchive) -> Result<Levels, ArchiveError> {
    archive.key_list()?.ok_or_else(|| archive.records.damaged(NodeArchive::KEY_LIST, "missing"))?;
    let mut damaged = None;
    let tree = read_tree(archive.clone(), |record, levels| {
        let Record { hidden, entry, .. } = record;
        if has_damaged_key(record) || hidden.keys.has_cores() && hidden.cores(&entry.seal).is_none()
        {
            damaged.get_or_insert(levels.size() - 1);
        }
    })?;
    let Some(index) = damaged else { return Ok(tree) };
    let parts = |is_recent| archive.parts(Shelf::Keys, is_recent, index);
    let part = [parts(false)?, parts(true)?].concat().into_iter().find(|it| it.first <= index);
    let name = part.map(|it| it.name(Shelf::Keys)).unwrap_or_default();
    Err(archive.keys.damaged(&name, format_args!("a key does not decrypt entry {index}")))
}

/// Separates damage in the archive from a failure of the storage.
fn damage_of<T>(read: Result<T, ArchiveError>) -> Result<Result<T, String>, ArchiveError> {
    match read {
        Err(error @ ArchiveError::Damaged { .. }) => Ok(Err(error.to_string())),
        read => read.map(Ok),
    }
}

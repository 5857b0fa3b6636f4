//! [FLT-4] The step from a node's checkpoint in the roster to its newer one in the archive.

use std::fmt::Display;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartReader};
use cmtp_codec::fleet::RosterNode;
use cmtp_codec::log::{Checkpoint, Growth};

/// The result of [`advance`].
pub(super) enum Step {
    Done,
    /// The node's proof starts from another size, because it had not seen the last roster.
    Unproved(Unproved),
}

/// Two checkpoints of a node.
#[derive(PartialEq, Eq)]
pub(super) struct Unproved {
    old: Checkpoint,
    new: Checkpoint,
}

/// Takes the node's archived checkpoint, if that provably extends the listed one. `checked` needs no proof.
pub(super) fn advance(
    listed: &mut RosterNode,
    archive: &NodeArchive,
    checked: Option<&Unproved>,
) -> Result<Step, ArchiveError> {
    let damaged = |what: &dyn Display| archive.records.damaged(NodeArchive::CHECKPOINT, what);
    let Some(mut growth) = archive.checkpoint()? else {
        return listed.checkpoint.as_ref().map_or(Ok(Step::Done), |_| Err(damaged(&"missing")));
    };
    let new = growth.checkpoint.untrusted().clone();
    // A log that follows a restore from the archive has the same first entries.
    let mut known = listed
        .checkpoint
        .as_ref()
        .map(|it| Checkpoint { origin: new.origin.clone(), ..it.untrusted().clone() });
    if known.as_ref() == Some(&new) {
        return Ok(Step::Done);
    }
    let key = archive.key_list()?.and_then(|list| list.log_keys(&new.origin).pop());
    let key =
        key.ok_or_else(|| damaged(&"the node's key list is missing, or has no key for it"))?;
    if let Some(old) = known.take_if(|it| it.size < new.size && it.size != growth.old) {
        let unproved = Unproved { old, new };
        if checked != Some(&unproved) {
            return Ok(Step::Unproved(unproved));
        }
        growth = Growth { old: 0, path: Vec::new(), ..growth };
    }
    growth.verify(known.as_ref(), &key).map_err(|error| damaged(&error))?;
    // The cosignatures are in the archive, and would make the roster large.
    listed.checkpoint =
        Some(growth.checkpoint.signed_only_by(&key).map_err(|error| damaged(&error))?);
    Ok(Step::Done)
}

impl Unproved {
    /// Returns whether the archived entries have both trees. It reads all parts.
    pub(super) fn is_in(&self, archive: &NodeArchive) -> Result<bool, ArchiveError> {
        let (mut parts, mut levels) =
            (PartReader::new(archive.clone().without_keys()), archive.first_tree()?);
        let mut matches = 0;
        while levels.size() < self.new.size {
            let commits = match parts.read_from(levels.size()) {
                Err(ArchiveError::Damaged { .. }) => Vec::new(),
                commits => commits?,
            };
            let Some(first) = commits.first() else { break };
            let skipped = levels.size().saturating_sub(first.first) as usize;
            for record in commits.iter().flat_map(|commit| &commit.pieces).skip(skipped) {
                levels.push(record.entry.leaf(), |_, _| {});
                let is_reached =
                    |it: &Checkpoint| it.size == levels.size() && it.root == levels.root();
                matches += u8::from(is_reached(&self.old) || is_reached(&self.new));
            }
        }
        Ok(matches == 2)
    }
}

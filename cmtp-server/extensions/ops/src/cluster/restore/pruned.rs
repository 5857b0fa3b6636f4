//! [PRU-9] Restores the part of a journal before its base from the archive, so that the result fits on the node's disk.

use std::fs;
use std::path::Path;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive};
use cmtp_client_audit::{AuditError, Journal, Next};
use cmtp_codec::audit::Finding;
use cmtp_codec::journal::{Base, Commit};
use cmtp_codec::log::Tile;
use cmtp_server_core::config::{JOURNAL, LOG};
use cmtp_server_node::backup::files::create_private_dir;
use cmtp_server_store::journal::base;
use cmtp_server_store::log::edge::{Edge, TileName};
use cmtp_server_store::log::{CHECKPOINT, LogDir};
use cmtp_server_store::node_keys::NodeKeys;

use crate::cluster::restore::archived::unusable;
use crate::cluster::restore::{RestoreError, at};

/// Returns the archive's base, if a journal of `size` entries ends before it.
pub(super) fn base_after(size: u64, archive: &NodeArchive) -> Result<Option<Base>, RestoreError> {
    match archive.base() {
        Err(ArchiveError::Damaged { .. }) => {
            let what = "the node has not signed its object base; to restore all entries instead, delete that object";
            Err(unusable(archive, what))
        }
        base => Ok(base.map_err(AuditError::from)?.filter(|it| it.index > size)),
    }
}

/// Replaces the journal in `staging` by the archive's entries before `base`. The tiles go to the log `number`.
pub(super) fn replace_journal(
    staging: &Path,
    archive: &NodeArchive,
    mut base: Base,
    number: u32,
    keys: &NodeKeys,
) -> Result<(), RestoreError> {
    let dir = staging.join(JOURNAL);
    fs::remove_dir_all(&dir).map_err(at(&dir))?;
    create_private_dir(&dir)?;
    // The backup's checkpoints are older than the base.
    let logs = staging.join(LOG);
    for log in fs::read_dir(&logs).into_iter().flatten().flatten().filter(|it| it.path().is_dir()) {
        let _none = fs::remove_dir_all(log.path().join("tile"));
        let _none = fs::remove_file(log.path().join(CHECKPOINT));
    }
    let mut source = Journal::of_archive(archive.clone(), 0);
    if archive.merged_until(0..base.index).map_err(AuditError::from)? < base.index {
        base.log_start = base.edge.size();
        source.use_base(base.clone().into());
    }
    let log = LogDir::new(logs.join(number.to_string()));
    let mut edge = Edge::default();
    let mut segments = base.segments.iter().peekable();
    let mut commits: Vec<Commit> = Vec::new();
    while let Some(&segment) = segments.peek() {
        let commit = match source.read()? {
            Next::Commit(commit) => *commit,
            Next::Broken { index, what, .. } => {
                return Err(unusable(archive, Finding::at(index, what)));
            }
            Next::End => return Err(unusable(archive, "it ends before its base")),
            _ => continue,
        };
        let mut files = Vec::new();
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            if index == edge.size() && index < base.edge.size() {
                edge.push(&piece.entry.to_bytes(), &mut files);
            }
        }
        files.retain(|it| matches!(it.name, TileName::Hashes(tile) if tile.leaf(Tile::FULL) > base.log_start));
        log.write(&files).map_err(at(&logs))?;
        let end = commit.first + commit.pieces.len() as u64;
        if !base.is_pruned(commit.first) {
            commits.push(commit);
        }
        if end >= segment.span().end {
            let written =
                base::write_kept(&dir, &archive.did, segment.number, commits.drain(..).map(Ok));
            if written.map_err(at(&dir))?.as_ref() != Some(segment) {
                return Err(unusable(archive, "it lacks a commit that its base lists"));
            }
            segments.next();
        }
    }
    if base.log_start < base.edge.size() && edge.into_levels().root() != base.edge.root() {
        return Err(unusable(archive, "its entries are not those of its base"));
    }
    let signed = base::replace(&dir, &base, keys).map_err(at(&dir))?;
    base::finish(&dir, &signed).map_err(at(&dir))
}

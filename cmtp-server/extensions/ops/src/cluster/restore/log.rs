//! [ARC-9] Gives a restored directory the archive's log, so that it passes an audit before its first start.

use std::io::ErrorKind;
use std::path::Path;

use cmtp_client_audit::{Journal, Next, RecordKeys};
use cmtp_server_core::config::{JOURNAL, LOG};
use cmtp_server_store::log::edge::Edge;
use cmtp_server_store::log::{LogDir, SignedTree, newest_checkpoint};
use cmtp_server_store::node_keys::NodeKeys;

use crate::cluster::restore::{RestoreError, at};

/// Writes the tiles and the checkpoint of `tree` as log `number`, unless the backup has a later checkpoint.
///
/// The journal in `staging` must be verified, and continue that tree.
pub(super) fn write(
    staging: &Path,
    number: u32,
    tree: &SignedTree,
    keys: &NodeKeys,
) -> Result<(), RestoreError> {
    let logs = staging.join(LOG);
    let newest = newest_checkpoint(&logs, keys).map_err(RestoreError::ForeignLog)?;
    if newest.is_some_and(|(newest, it)| (newest, it.size) >= (number, tree.size)) {
        return Ok(());
    }
    let log = LogDir::new(logs.join(number.to_string()));
    let mut journal = Journal::open(&staging.join(JOURNAL), RecordKeys::Nowhere)?.entries_only();
    log.share_older_tiles(journal.base()).map_err(at(&logs))?;
    let mut edge = Edge::at(journal.base());
    while edge.size() < tree.size {
        let entries = match journal.read()? {
            Next::Commit(commit) => commit.pieces.iter().map(|it| it.entry.to_bytes()).collect(),
            Next::Entries(entries) => entries,
            Next::Broken { .. } | Next::End => {
                return Err(at(&staging.join(JOURNAL))(ErrorKind::UnexpectedEof.into()));
            }
            _ => continue,
        };
        let first = journal.next_index() - entries.len() as u64;
        let mut full = Vec::new();
        for (index, entry) in (first..tree.size).zip(&entries) {
            if index == edge.size() {
                edge.push(entry, &mut full);
            }
        }
        full.retain(|file| !log.has(file));
        log.write(&full).map_err(at(&logs))?;
    }
    log.write(&edge.partial()).and_then(|()| log.write_checkpoint(&tree.note)).map_err(at(&logs))
}

//! Trees that are marked in the key list. Entries from before a mark are proved against them.
//! `[NKY-12]`

use std::path::Path;

use cmtp_codec::log::{Checkpoint, LogProof};
use tlog_tiles::tlog::Hash;

use crate::node_keys::NodeKeys;
use crate::storage::log::continuity::newest;
use crate::storage::log::directory::LogDir;
use crate::storage::log::{LogError, SignedTree, prove};

/// Returns the smallest marked tree that covers entry `index`, with a checkpoint of log `number`.
/// If `size` is given, only a mark of that size matches.
///
/// The log has signed the same text before, so the signature is identical.
pub(crate) fn marked_tree(
    keys: &NodeKeys,
    number: u32,
    index: u64,
    size: Option<u64>,
) -> Result<Option<SignedTree>, LogError> {
    let marks = keys.list().marks().filter(|mark| mark.size > index);
    let marks = marks.filter(|mark| size.is_none_or(|size| size == mark.size));
    let Some(mark) = marks.min_by_key(|mark| mark.size) else { return Ok(None) };
    let signer = keys.log_signer(number)?;
    let origin = signer.public().name().to_owned();
    let checkpoint = Checkpoint { origin, size: mark.size, root: mark.root }.sign(&signer);
    let (size, root) = (mark.size, Hash(mark.root.0));
    Ok(Some(SignedTree { size, root, note: checkpoint.note().into() }))
}

/// Proves entry `index` against a marked tree, for the node whose logs are under `root`. Returns
/// `None` if no mark covers the entry.
///
/// # Errors
/// [`LogError`] if the proof cannot be built from the log's files.
pub fn marked_proof(
    root: &Path,
    keys: &NodeKeys,
    index: u64,
) -> Result<Option<LogProof>, LogError> {
    let Some((number, _)) = newest(root, keys)? else { return Ok(None) };
    let Some(tree) = marked_tree(keys, number, index, None)? else { return Ok(None) };
    prove(&LogDir::new(root.join(number.to_string())), &tree, index).map(Some)
}

//! Trees that are marked in the key list. Entries from before a mark are proved against them.
//! `[NKY-12]`

use std::path::Path;

use cmtp_codec::Mark;
use cmtp_codec::audit::TreeHead;
use cmtp_codec::log::{Checkpoint, LogProof};
use tlog_tiles::tlog::Hash;

use crate::node_keys::NodeKeys;
use crate::storage::log::continuity::newest;
use crate::storage::log::cosigned::better;
use crate::storage::log::directory::LogDir;
use crate::storage::log::{LogError, SignedTree, prove};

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
    let Some((number, stored)) = newest(root, keys)? else { return Ok(None) };
    let stored = TreeHead { size: stored.size, root: stored.root };
    let signer = keys.log_signer(number)?;
    let dir = LogDir::new(root.join(number.to_string()));
    let mut marks: Vec<_> = keys.list().marks().filter(|mark| mark.size > index).collect();
    marks.sort_by_key(|mark| mark.size);
    let mut failure = None;
    // A restore may have lost the trees of some marks.
    for Mark { size, root } in marks {
        let checkpoint = Checkpoint { origin: signer.public().name().to_owned(), size, root };
        let note = checkpoint.sign(&signer).note().into();
        let bare = SignedTree { size, root: Hash(root.0), note };
        let cosigned = better(&dir, signer.public(), &(size..=size), &bare)
            .into_iter()
            .find(|it| it.root == bare.root);
        match prove(&dir, stored, &cosigned.unwrap_or(bare), index) {
            Ok(proof) => return Ok(Some(proof)),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(None), Err)
}

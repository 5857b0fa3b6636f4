//! Checks that the journal is consistent with every known checkpoint of this node's logs. See
//! `cmtp-spec/spec/18-log.md`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::Digest;
use cmtp_codec::log::{Checkpoint, SignedCheckpoint, parse_log_origin};
use tlog_tiles::TileHashReader;
use tlog_tiles::tlog::{Hash, tree_hash};

use crate::clock::now_seconds;
use crate::journal::Follower;
use crate::log::cosigners::{Cosigners, WitnessView};
use crate::log::directory::{CHECKPOINT, LogDir};
use crate::log::edge::Edge;
use crate::log::sequencer::READ_BATCH;
use crate::log::{LogError, SignedTree};
use crate::node_keys::NodeKeys;

/// The checkpoints that the node is known to have signed, from its disk and from witnesses.
#[derive(Debug, Default)]
pub struct KnownCheckpoints(Vec<KnownCheckpoint>);

#[derive(Debug)]
struct KnownCheckpoint {
    number: u32,
    /// Size of the tree.
    size: u64,
    /// `None` if a witness reported only the size.
    checkpoint: Option<Checkpoint>,
    /// `None` if the checkpoint is from the node's own disk.
    witness: Option<String>,
}

impl KnownCheckpoints {
    /// Collects the checkpoints under `root`, and those that witnesses have of log `number` and
    /// later logs.
    pub fn gather(
        root: &Path,
        keys: &NodeKeys,
        number: u32,
        cosigners: &mut Cosigners,
    ) -> Result<Self, LogError> {
        let mut known = own(root, keys)?;
        known.extend(lost(root, keys));
        // [LOG-23] A witness may know of logs that were started after the backup was made.
        for later in 0..LOGS_MAX {
            let number = number.saturating_add(later);
            let views = cosigners.views(&keys.log_signer(number)?);
            if views.is_empty() && later > 0 {
                break;
            }
            known.extend(views.into_iter().map(|WitnessView { witness, size, checkpoint }| {
                KnownCheckpoint {
                    number,
                    size,
                    checkpoint: checkpoint.map(|checkpoint| checkpoint.untrusted().clone()),
                    witness: Some(witness),
                }
            }));
        }
        Ok(Self(known))
    }

    /// [LOG-19] Returns the number for a log that follows all known logs, and the checkpoint text
    /// that it cites. The journal is at log `current`.
    ///
    /// The text is that of the newest known checkpoint. If there is none, it describes the journal
    /// as it is now.
    pub fn next(
        &self,
        current: u32,
        journal: &Follower,
        keys: &NodeKeys,
    ) -> Result<(u32, String), LogError> {
        let last = self.0.iter().map(|known| known.number).fold(current, u32::max);
        let next = last.saturating_add(1);
        // A backup that is restored twice has no record of the log started after the first restore.
        // Only a witness or the clock can prevent reusing that number.
        let is_witnessed = self.0.iter().any(|known| known.witness.is_some());
        let seconds = u32::try_from(now_seconds()).unwrap_or(0);
        let next = if is_witnessed { next } else { next.max(seconds) };
        let texts =
            self.0.iter().filter_map(|known| Some((known.number, known.checkpoint.as_ref()?)));
        let newest = texts.max_by_key(|(number, checkpoint)| (*number, checkpoint.size));
        let text = match newest {
            Some((_, checkpoint)) => checkpoint.text(),
            None => {
                let (size, nothing) = (journal.durable(), SignedTree::nothing());
                let dir = LogDir::new(PathBuf::new());
                let root = root_at(size, journal, &dir, &nothing, &Edge::default())?;
                let origin = keys.log_key(current)?.name().to_owned();
                Checkpoint { origin, size, root: Digest(root.0) }.text()
            }
        };
        Ok((next, text))
    }

    /// [LOG-23] Checks that the journal, as log `number`, is consistent with every known
    /// checkpoint.
    pub(crate) fn check(
        &self,
        number: u32,
        journal: &Follower,
        dir: &LogDir,
        last: &SignedTree,
        edge: &Edge,
    ) -> Result<(), LogError> {
        let entries = journal.durable();
        let newest = self.0.iter().max_by_key(|known| known.number);
        if let Some(KnownCheckpoint { number: newer, witness, .. }) =
            newest.filter(|it| it.number > number)
        {
            let who = match witness {
                Some(witness) => format!("witness {witness}"),
                None => "this data directory".to_owned(),
            };
            return Err(LogError::Newer { who, number: *newer, current: number });
        }
        for KnownCheckpoint { number: of, size, checkpoint, witness } in &self.0 {
            let size = *size;
            // The checkpoint on disk was already compared when the tree was restored.
            let (true, Some(witness)) = (*of == number, witness) else { continue };
            if size > entries {
                return Err(LogError::WitnessAhead { witness: witness.clone(), size, entries });
            }
            // A witness that reported only a size is checked later, by asking it to cosign.
            let Some(checkpoint) = checkpoint else { continue };
            let root = match root_at(size, journal, dir, last, edge) {
                // So is one that is older than the tiles.
                Err(LogError::Pruned { .. }) => continue,
                root => root?,
            };
            if root.0 != checkpoint.root.0 {
                return Err(LogError::WitnessOther { witness: witness.clone(), size });
            }
        }
        Ok(())
    }
}

/// Computes the root hash of the journal's first `size` entries.
fn root_at(
    size: u64,
    journal: &Follower,
    dir: &LogDir,
    last: &SignedTree,
    edge: &Edge,
) -> Result<Hash, LogError> {
    if size <= last.size {
        let reader = TileHashReader::new(last.size, last.root, dir);
        if let Ok(root) = tree_hash(size, &reader) {
            return Ok(root);
        }
    }
    let start = Edge::at(&journal.base());
    if size < start.size() {
        return Err(LogError::Pruned { start: start.size() });
    }
    let mut edge = if (start.size()..=size).contains(&edge.size()) { edge.clone() } else { start };
    while edge.size() < size {
        let left = usize::try_from(size - edge.size()).unwrap_or(READ_BATCH);
        let entries = journal.entries(edge.size(), left.min(READ_BATCH))?;
        if entries.is_empty() {
            break;
        }
        // Discard the files. They are written when the tree is signed.
        let mut full = Vec::new();
        entries.iter().for_each(|entry| edge.push(entry, &mut full));
    }
    Ok(edge.root())
}

/// Returns the number and last checkpoint of the newest log under `root`.
pub fn newest(root: &Path, keys: &NodeKeys) -> Result<Option<(u32, Checkpoint)>, LogError> {
    let newest = own(root, keys)?.into_iter().max_by_key(|known| known.number);
    Ok(newest.and_then(|known| Some((known.number, known.checkpoint?))))
}

/// [LOG-19] Copies the newest checkpoint under `replaced` to the restored logs under `root`, so that
/// the next log cites it. A damaged checkpoint is skipped.
pub fn keep_lost_checkpoint(replaced: &Path, root: &Path, keys: &NodeKeys) -> Result<(), LogError> {
    let known = own(replaced, keys).into_iter().flatten().chain(lost(replaced, keys));
    let newest = known.chain(lost(root, keys)).max_by_key(|known| (known.number, known.size));
    let Some(KnownCheckpoint { number, checkpoint: Some(checkpoint), .. }) = newest else {
        return Ok(());
    };
    fs::create_dir_all(root)?;
    // The signature is deterministic, so this is the note that the node published.
    let note = checkpoint.sign(&keys.log_signer(number)?);
    write_whole(&root.join(LOST), note.note().as_bytes(), Existing::Replace)?;
    Ok(())
}

/// [ARC-9] Like [`keep_lost_checkpoint`], for a checkpoint from the archive whose entries never arrived there.
pub fn keep_lost_claim(
    claim: &SignedCheckpoint,
    root: &Path,
    keys: &NodeKeys,
) -> Result<(), LogError> {
    let order = |known: KnownCheckpoint| (known.number, known.size);
    if verified(claim, keys).map(order) > lost(root, keys).map(order) {
        fs::create_dir_all(root)?;
        write_whole(&root.join(LOST), claim.note().as_bytes(), Existing::Replace)?;
    }
    Ok(())
}

/// Reads the last checkpoint of the data that a restore replaced.
fn lost(root: &Path, keys: &NodeKeys) -> Option<KnownCheckpoint> {
    verified(&SignedCheckpoint::parse(&fs::read_to_string(root.join(LOST)).ok()?).ok()?, keys)
}

fn verified(note: &SignedCheckpoint, keys: &NodeKeys) -> Option<KnownCheckpoint> {
    let (_, number) = parse_log_origin(&note.untrusted().origin)?;
    let checkpoint = note.verify(&keys.log_key(number).ok()?).ok()?.into_inner();
    Some(KnownCheckpoint {
        number,
        size: checkpoint.size,
        checkpoint: Some(checkpoint),
        witness: None,
    })
}

/// Reads the last checkpoint of each log in the data directory.
fn own(root: &Path, keys: &NodeKeys) -> Result<Vec<KnownCheckpoint>, LogError> {
    let mut known = Vec::new();
    let dirs = match fs::read_dir(root) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(known),
        dirs => dirs?,
    };
    for dir in dirs {
        let dir = dir?;
        let name = dir.file_name();
        let Some(number) = name.to_str().and_then(|name| name.parse().ok()) else { continue };
        let note = match fs::read_to_string(dir.path().join(CHECKPOINT)) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            note => note?,
        };
        let checkpoint = SignedCheckpoint::parse(&note)?.verify(&keys.log_key(number)?)?;
        let checkpoint = checkpoint.into_inner();
        let size = checkpoint.size;
        known.push(KnownCheckpoint { number, size, checkpoint: Some(checkpoint), witness: None });
    }
    Ok(known)
}

/// The file with the last checkpoint of the data that a restore replaced.
const LOST: &str = "lost-checkpoint";
/// Maximum number of logs to query witnesses for. A node is not expected to lose more than that.
const LOGS_MAX: u32 = 16;

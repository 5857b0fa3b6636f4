//! The transparency log: a publicly auditable Merkle tree whose leaves are the journal's entries.
//! See `cmtp-spec/spec/18-log.md`.
//!
//! The log never runs ahead of the journal: only durable entries become leaves. It never signs a
//! checkpoint that contradicts an earlier one.

mod continuity;
mod cosigned;
mod cosigners;
mod directory;
pub mod edge;
mod prune;
mod repair;
mod sequencer;
mod stamps;
mod subtrees;

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use cmtp_codec::audit::TreeHead;
use cmtp_codec::log::{
    Checkpoint, CheckpointError, Growth, LogProof, NoteSigner, SignedCheckpoint, VerifierKey,
};
use cmtp_codec::{Digest, Mark};
use parking_lot::Mutex;
use tlog_tiles::TileHashReader;
use tlog_tiles::tlog::{
    self, EMPTY_HASH, HashReader, check_record, check_tree, prove_record, prove_tree,
    stored_hash_index, tree_hash,
};
use tokio::sync::{oneshot, watch};

use crate::journal::Follower;
pub use crate::log::continuity::KnownCheckpoints;
pub use crate::log::continuity::keep_lost_checkpoint;
pub use crate::log::continuity::keep_lost_claim;
pub use crate::log::continuity::newest as newest_checkpoint;
use crate::log::cosigned::RecentCheckpoints;
pub use crate::log::cosigners::Cosigners;
pub use crate::log::cosigners::MemberCosigners;
pub use crate::log::cosigners::WitnessSettings;
pub use crate::log::directory::CHECKPOINT;
pub use crate::log::directory::KEPT_CHECKPOINTS;
pub use crate::log::directory::LogDir;
pub use crate::log::directory::log_name;
use crate::log::sequencer::{RecentSeals, Sequencer, SequencerTask, restore, without_repeats};
use crate::log::stamps::Stamps;
use crate::log::subtrees::KnownTiles;
use crate::node_keys::NodeKeysError;

/// A handle to a node's transparency log. It serves checkpoints and proofs while the sequencer
/// thread extends the tree.
pub struct TransparencyLog {
    dir: LogDir,
    pub stamps: Stamps,
    journal: Follower,
    last_repair: repair::LastRepair,
    published: watch::Receiver<SignedTree>,
    recent: Arc<Mutex<RecentSeals>>,
    running: Mutex<Option<(Sender<SequencerTask>, JoinHandle<()>)>>,
    /// Whether to warn if a caller reports having seen a larger tree.
    may_warn: AtomicBool,
}

/// A signed tree head.
#[derive(Clone, Debug)]
pub struct SignedTree {
    pub size: u64,
    pub root: tlog::Hash,
    /// The checkpoint with its signatures.
    pub note: Arc<str>,
}

impl SignedTree {
    /// Returns the empty tree, for a log that has no checkpoint yet.
    pub fn nothing() -> Self {
        Self { size: 0, root: EMPTY_HASH, note: "".into() }
    }
}

/// Transparency log settings.
pub struct LogConfig<'a> {
    /// The log's number.
    pub number: u32,
    /// The log's directory, `DATA/log/NUMBER`.
    pub folder: &'a Path,
    /// Minimum time between two checkpoints.
    pub interval: Duration,
    /// The earlier checkpoints that the journal must be consistent with.
    pub past: &'a KnownCheckpoints,
}

impl TransparencyLog {
    /// Opens or creates the log in a directory, and starts its sequencer thread.
    ///
    /// # Errors
    /// [`LogError`] if the journal does not match the last signed checkpoint.
    pub fn open(
        config: &LogConfig<'_>,
        signer: NoteSigner,
        journal: Follower,
        cosigners: Cosigners,
    ) -> Result<Self, LogError> {
        Self::start(config, signer, journal, Some(cosigners))
    }

    /// Opens the log of a cluster member. It signs nothing until [`Self::lead`] is called.
    pub fn open_following(
        config: &LogConfig<'_>,
        signer: NoteSigner,
        journal: Follower,
    ) -> Result<Self, LogError> {
        Self::start(config, signer, journal, None)
    }

    fn start(
        config: &LogConfig<'_>,
        signer: NoteSigner,
        journal: Follower,
        cosigners: Option<Cosigners>,
    ) -> Result<Self, LogError> {
        let (signs, mut cosigners) = (cosigners.is_some(), cosigners.unwrap_or_default());
        let dir = LogDir::new(config.folder);
        let stored = dir.checkpoint()?;
        let last = match &stored {
            Some(note) => read(note, signer.public())?,
            None => SignedTree::nothing(),
        };
        let edge = restore(&dir, &journal, &last)?;
        config.past.check(config.number, &journal, &dir, &last, &edge)?;
        // The stored checkpoint is valid too, so a full disk does not keep the log from opening.
        if stored.is_some_and(|note| note != *last.note)
            && let Err(error) = dir.write_checkpoint(&last.note)
        {
            tracing::warn!(%error, "cannot remove repeated cosignatures from the last checkpoint");
        }
        if last.size > 0 {
            let tree = SignedCheckpoint::parse(&last.note)?;
            cosigners.check(&tree, &|before| consistency(&dir, &last, before))?;
        }
        let (publishing, published) = watch::channel(last.clone());
        let recent = Arc::new(Mutex::new(RecentSeals::default()));
        let sequencer = Sequencer {
            dir: dir.clone(),
            journal: journal.clone(),
            signer,
            cosigners,
            last_request: Some(Instant::now()),
            signs,
            interval: config.interval,
            edge,
            tiles: KnownTiles::default(),
            checkpoints: RecentCheckpoints::new(dir.clone(), last.clone()),
            last,
            published: publishing,
            recent: Arc::clone(&recent),
        };
        let (stop, stopped) = mpsc::channel();
        let thread = thread::Builder::new().name("cmtpd-log".to_owned());
        let thread = thread.spawn(move || sequencer.run(&stopped))?;
        let running = Mutex::new(Some((stop, thread)));
        // If this log follows another, a caller may know the earlier one, which had more entries.
        let may_warn = AtomicBool::new(config.number == 0);
        Ok(Self {
            stamps: Stamps::new(dir.clone()),
            dir,
            journal,
            last_repair: Mutex::default(),
            published,
            recent,
            running,
            may_warn,
        })
    }

    /// Starts signing checkpoints, and returns once one covers all entries.
    ///
    /// # Errors
    /// [`LogError`] if the journal is not consistent with `past`.
    pub async fn lead(
        &self,
        cosigners: Cosigners,
        interval: Duration,
        past: Arc<KnownCheckpoints>,
    ) -> Result<(), LogError> {
        let lead = move |sequencer: &mut Sequencer| {
            sequencer.interval = interval;
            sequencer.lead(cosigners, &past)
        };
        self.run(lead).await?
    }

    /// Signs a new log's first checkpoint without waiting for the interval, because no audit passes without one.
    pub fn sign_first(&self) {
        if self.checkpoint().size == 0 {
            // The sequencer signs after each task.
            drop(self.run(|_| {}));
        }
    }

    /// Stops signing checkpoints.
    pub fn follow(&self) {
        drop(self.run(|it| (it.signs, it.cosigners) = (false, Cosigners::default())));
    }

    /// Stores the leader's checkpoint. Returns `false` if it cannot be compared with the journal.
    ///
    /// # Errors
    /// [`LogError::Other`] if the journal has a different root.
    pub async fn adopt(&self, note: String) -> Result<bool, LogError> {
        self.run(move |sequencer| sequencer.adopt(&note)).await?
    }

    /// [LOG-29] Stores the cosigned checkpoints that the marks of a key list name, in the background.
    pub fn keep_marked(&self, marks: Vec<Mark>) {
        if marks.is_empty() {
            return;
        }
        drop(self.run(move |sequencer| {
            if let Err(error) = sequencer.checkpoints.store_marked(&marks) {
                tracing::warn!(%error, "cannot keep the cosignatures of a marked checkpoint");
            }
        }));
    }

    /// Queues a task for the sequencer thread, and returns a future of its result.
    fn run<T: Send + 'static, F: FnOnce(&mut Sequencer) -> T + Send + 'static>(
        &self,
        task: F,
    ) -> impl Future<Output = io::Result<T>> + use<T, F> {
        let (sender, result) = oneshot::channel();
        if let Some((tasks, _)) = &*self.running.lock() {
            // If the thread has exited, this drops the sender and the future returns an error.
            drop(tasks.send(Box::new(|sequencer| drop(sender.send(task(sequencer))))));
        }
        async { result.await.map_err(|_closed| io::Error::other("the log is closed")) }
    }

    /// Returns the latest checkpoint.
    pub fn checkpoint(&self) -> SignedTree {
        self.published.borrow().clone()
    }

    /// Handles a caller's report that it has seen `size` entries.
    ///
    /// If the log now has fewer, its data was restored from a backup, which only callers can know.
    /// Warns the operator once.
    pub fn report_seen_size(&self, size: u64) {
        let has = self.checkpoint().size;
        if size > has && self.may_warn.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                said = size,
                has,
                "a caller has seen more entries than this log has, and rejects the node; if the data was restored from a backup, \
                 start the node once with --follow-log"
            );
        }
    }

    /// Waits for a checkpoint over more than `size` leaves.
    pub async fn beyond(&self, size: u64) -> Option<SignedTree> {
        let mut published = self.published.clone();
        published.wait_for(|it| it.size > size).await.ok().map(|it| it.clone())
    }

    /// Returns the index of a recent entry with the seal hash F.
    pub fn find(&self, seal: &Digest) -> Option<u64> {
        self.recent.lock().find(seal)
    }

    /// [LOG-9] Proves that entry `index` is in `prefix`, the start of `tree`. Blocks on the disk.
    pub fn proof_in_prefix(
        &self,
        tree: &SignedTree,
        prefix: &SignedTree,
        index: u64,
    ) -> Result<LogProof, LogError> {
        let stored = TreeHead { size: tree.size, root: Digest(tree.root.0) };
        self.repairing(index, || prove(&self.dir, stored, prefix, index))
    }

    /// Signs the first `size` leaves of `tree` as a checkpoint of an earlier or the same log. That
    /// log had these leaves, so it contradicts none of its checkpoints. Blocks on the disk.
    pub fn prefix(
        &self,
        tree: &SignedTree,
        size: u64,
        signer: &NoteSigner,
    ) -> Result<SignedTree, LogError> {
        let root = self.root_at(tree, size)?;
        let checkpoint = Checkpoint { origin: signer.public().name().to_owned(), size, root };
        Ok(SignedTree {
            size,
            root: tlog::Hash(root.0),
            note: checkpoint.sign(signer).note().into(),
        })
    }

    /// Returns whether `tree` extends `earlier`. A restore may have lost that. Blocks on the disk.
    pub fn extends(&self, tree: &SignedTree, earlier: &SignedTree) -> Result<bool, LogError> {
        Ok(earlier.size <= tree.size && self.root_at(tree, earlier.size)?.0 == earlier.root.0)
    }

    /// [LOG-29] Returns the checkpoint of log `number` that has the most cosignatures, among `default`
    /// and the stored ones of `sizes` that `tree` extends. Blocks on the disk.
    pub fn most_cosigned(
        &self,
        tree: &SignedTree,
        number: u32,
        key: &VerifierKey,
        sizes: RangeInclusive<u64>,
        default: SignedTree,
    ) -> Result<SignedTree, LogError> {
        for stored in cosigned::better(&self.dir.sibling(number), key, &sizes, &default) {
            if self.extends(tree, &stored)? {
                return Ok(stored);
            }
        }
        Ok(default)
    }

    /// Returns the root of the first `size` leaves of `tree`. Blocks on the disk.
    pub fn root_at(&self, tree: &SignedTree, size: u64) -> Result<Digest, LogError> {
        let reader = TileHashReader::new(tree.size, tree.root, &self.dir);
        self.repairing(size, || {
            Ok(digests(tlog::tree_hash(size, &reader).map(|root| vec![root]))?[0])
        })
    }

    /// [LOG-7] Proves that `tree` extends the earlier tree of `old` leaves. Blocks on the disk.
    pub fn growth(&self, tree: &SignedTree, old: u64) -> Result<Growth, LogError> {
        let path = self.repairing(old, || consistency(&self.dir, tree, old))?;
        let checkpoint = SignedCheckpoint::parse(&tree.note)?;
        Ok(Growth { old, path, checkpoint })
    }

    /// Signs a final checkpoint over the durable entries, and stops the thread. Call it after
    /// closing the journal.
    pub fn close(&self) {
        let running = self.running.lock().take();
        if let Some((stop, thread)) = running {
            drop(stop);
            // The panic hook has already reported a panic.
            let _panicked = thread.join();
        }
    }
}

impl Drop for TransparencyLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// [LOG-9] Builds the inclusion proof for entry `index` in `tree` from the tiles of `stored`, which
/// extends it. After a restore, `tree` may have no tiles of its own.
fn prove(
    dir: &LogDir,
    stored: TreeHead,
    tree: &SignedTree,
    index: u64,
) -> Result<LogProof, LogError> {
    let reader = TileHashReader::new(stored.size, tlog::Hash(stored.root.0), dir);
    // The reader does not authenticate every tile, and a wrong proof would make its response invalid.
    let checked = prove_record(tree.size, index, &reader).and_then(|path| {
        let leaf = reader.read_hashes(&[stored_hash_index(0, index)])?.pop().unwrap_or(EMPTY_HASH);
        check_record(&path, tree.size, tree.root, index, leaf).map(|()| path)
    });
    let path = digests(checked)?;
    let checkpoint = SignedCheckpoint::parse(&tree.note)?;
    Ok(LogProof { index, path, checkpoint })
}

/// Parses and verifies a checkpoint that this log signed. Drops the repeated cosignatures that
/// earlier releases add.
pub fn read(note: &str, log: &VerifierKey) -> Result<SignedTree, LogError> {
    let note = without_repeats(note);
    let checkpoint = SignedCheckpoint::parse(&note)?.verify(log)?;
    let root = tlog::Hash(checkpoint.root.0);
    Ok(SignedTree { size: checkpoint.size, root, note: note.into() })
}

/// [LOG-7] Returns the hashes of a consistency proof from `old` leaves to `tree`. There are none if
/// `old` is 0 or the size of `tree`. Blocks on the disk.
fn consistency(dir: &LogDir, tree: &SignedTree, old: u64) -> Result<Vec<Digest>, LogError> {
    if old == 0 || old == tree.size {
        return Ok(Vec::new());
    }
    let reader = TileHashReader::new(tree.size, tree.root, dir);
    digests(prove_tree(tree.size, old, &reader).and_then(|path| {
        check_tree(&path, tree.size, tree.root, old, tree_hash(old, &reader)?).map(|()| path)
    }))
}

fn digests(proof: Result<Vec<tlog::Hash>, tlog::Error>) -> Result<Vec<Digest>, LogError> {
    let proof = proof.map_err(|error| LogError::Tiles { error: error.to_string() })?;
    Ok(proof.into_iter().map(|hash| Digest(hash.0)).collect())
}

/// An error opening or extending the transparency log.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// A file cannot be read or written.
    #[error("transparency log: {0}")]
    Io(#[from] io::Error),
    /// The last checkpoint was not signed by this node.
    #[error(
        "transparency log: the last checkpoint was not signed by this node: {0}; restore log/ from a backup"
    )]
    Checkpoint(#[from] CheckpointError),
    /// The checkpoint would be invalid with its new cosignatures.
    #[error(
        "transparency log: the checkpoint is published without its new cosignatures, which are malformed or too many; \
         check the number of witnesses"
    )]
    Cosignatures,
    /// The log's key is unavailable.
    #[error(transparent)]
    Key(#[from] NodeKeysError),
    /// The journal is older than the log.
    #[error(
        "transparency log: the last checkpoint has size {size}, but the journal has size {entries}: it was restored from a backup, \
         or copied without `cmtpd backup` while the node ran; start once with --follow-log to start a new log that records this, \
         or run `cmtpd journal check --repair` with a copy that has the missing entries"
    )]
    Smaller {
        /// Size of the signed tree.
        size: u64,
        /// Number of entries in the journal.
        entries: u64,
    },
    /// The journal does not match the signed tree.
    #[error(
        "transparency log: the journal does not match the signed checkpoint of size {size}; restore the data directory from a \
         newer backup, or start once with --follow-log to start a new log that records this"
    )]
    Other {
        /// Size of the signed tree.
        size: u64,
    },
    /// A newer log exists that the journal has no record of.
    #[error(
        "transparency log: {who} has a checkpoint of log {number}, but the journal is still at log {current}: it was restored from \
         a backup; start once with --follow-log to start a new log that records this, or restore a newer data directory"
    )]
    Newer {
        /// The holder of the checkpoint: a witness or the data directory.
        who: String,
        /// The newer log's number.
        number: u32,
        /// The journal's log number.
        current: u32,
    },
    /// A witness has cosigned more entries than the journal has.
    #[error(
        "transparency log: witness {witness} cosigned size {size}, but the journal has size {entries}: it was restored from a backup; \
         start once with --follow-log to start a new log that records this, or restore a newer data directory"
    )]
    WitnessAhead {
        /// The name of the witness's key.
        witness: String,
        /// Size of the cosigned tree.
        size: u64,
        /// Number of entries in the journal.
        entries: u64,
    },
    /// A witness has cosigned a different tree.
    #[error(
        "transparency log: witness {witness} cosigned a tree of size {size} that does not match the journal: another copy of this \
         node has extended the log; stop that copy and start this node once with --follow-log to start a new log, or restore \
         that copy's data directory"
    )]
    WitnessOther {
        /// The name of the witness's key.
        witness: String,
        /// Size of the cosigned tree.
        size: u64,
    },
    /// The new tree is not consistent with the previous one.
    #[error(
        "transparency log: not signing the tree of size {size}, which is inconsistent with the tree of size {before}: {error}"
    )]
    Different {
        /// Size of the new tree.
        size: u64,
        /// Size of the previous tree.
        before: u64,
        /// A description of the mismatch.
        error: String,
    },
    /// The tiles that a proof needs are older than `retention.log-age`.
    #[error(
        "transparency log: the hashes of the first {start} entries are pruned (retention.log-age)"
    )]
    Pruned {
        /// The first entry that has its hash.
        start: u64,
    },
    /// The tiles do not match the tree.
    #[error("transparency log: {error}")]
    Tiles {
        /// A description of the mismatch.
        error: String,
    },
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests;

//! The sequencer thread: adds durable journal entries to the tree, writes tiles and signs
//! checkpoints.

use std::collections::{HashSet, VecDeque};
use std::io;
use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use cmtp_codec::log::{Checkpoint, NoteSigner, SignedCheckpoint, Tile};
use cmtp_codec::{Digest, Entry};
use data_encoding::BASE64;
use parking_lot::Mutex;
use tlog_tiles::tlog::{self, check_tree, prove_tree};
use tokio::sync::watch;

use crate::journal::Check;
use crate::journal::{EntryBytes, Follower};
use crate::log::cosigned::RecentCheckpoints;
use crate::log::cosigners::Cosigners;
use crate::log::directory::LogDir;
use crate::log::edge::{Edge, TileFile};
use crate::log::subtrees::KnownTiles;
use crate::log::{KnownCheckpoints, LogError, SignedTree, consistency, read};
use crate::{descriptors, test_hooks};

/// State of the sequencer thread.
pub(crate) struct Sequencer {
    pub(crate) dir: LogDir,
    pub(crate) journal: Follower,
    pub(crate) signer: NoteSigner,
    pub(crate) cosigners: Cosigners,
    /// Time of the last request to the witnesses, or `None` if one is due now.
    pub(crate) last_request: Option<Instant>,
    pub(crate) interval: Duration,
    pub(crate) edge: Edge,
    pub(crate) tiles: KnownTiles,
    pub(crate) last: SignedTree,
    pub(crate) published: watch::Sender<SignedTree>,
    pub(crate) checkpoints: RecentCheckpoints,
    pub(crate) recent: Arc<Mutex<RecentSeals>>,
    /// False on a cluster member that does not lead.
    pub(crate) signs: bool,
}

/// A task for the sequencer thread.
pub(crate) type SequencerTask = Box<dyn FnOnce(&mut Sequencer) + Send>;

/// The seal hashes of the newest leaves.
#[derive(Debug, Default)]
pub(crate) struct RecentSeals {
    seals: VecDeque<Digest>,
    /// Index after the newest entry.
    next: u64,
}

impl RecentSeals {
    /// Returns the index of the entry with this seal hash F.
    ///
    /// The search is linear. Lookups are rare and mostly for the newest entries, so a hash table
    /// would cost more per entry.
    pub(crate) fn find(&self, seal: &Digest) -> Option<u64> {
        let age = self.seals.iter().rev().position(|it| it == seal)?;
        Some(self.next - 1 - age as u64)
    }

    fn push(&mut self, seal: Digest, index: u64) {
        if index != self.next {
            // A failed step is being repeated.
            let retained = self
                .next
                .checked_sub(index)
                .and_then(|again| self.seals.len().checked_sub(usize::try_from(again).ok()?));
            self.seals.truncate(retained.unwrap_or_default());
        }
        if self.seals.len() == RECENT {
            self.seals.pop_front();
        }
        self.seals.push_back(seal);
        self.next = index + 1;
    }
}

impl Sequencer {
    /// Runs until the sender of `tasks` is dropped. A last checkpoint then covers all durable
    /// entries.
    pub(crate) fn run(mut self, tasks: &Receiver<SequencerTask>) {
        let mut last_error = None;
        loop {
            let started = Instant::now();
            match self.step() {
                Ok(()) => last_error = None,
                Err(error) => {
                    // Log each kind of error once. Every step retries, with a different file name
                    // in the message.
                    let kind = Some(discriminant(&error));
                    if last_error != kind {
                        tracing::warn!(%error, "cannot extend the transparency log");
                        last_error = kind;
                    }
                }
            }
            let left = self.interval.saturating_sub(started.elapsed());
            match tasks.recv_timeout(left) {
                Ok(task) => task(&mut self),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if let Err(error) = self.step() {
            tracing::warn!(%error, "no checkpoint covers the last entries yet; the next start will sign one");
        }
    }

    /// Adds the new durable entries to the tree, and signs the result.
    fn step(&mut self) -> Result<(), LogError> {
        if !self.signs {
            return Ok(());
        }
        let Some(checkpoint) = self.sign()? else { return self.retry_witnesses() };
        let cosigned = self.cosign(&checkpoint);
        self.publish();
        cosigned
    }

    /// Makes the last checkpoint the one that proofs use.
    fn publish(&mut self) {
        if let Err(error) = self.checkpoints.push(&self.last) {
            tracing::warn!(%error, "cannot keep the last checkpoint that had more cosignatures");
        }
        self.published.send_replace(self.last.clone());
    }

    /// Signs and stores a checkpoint over all durable entries, unless the last one covers them.
    fn sign(&mut self) -> Result<Option<SignedCheckpoint>, LogError> {
        // [LOG-2] An entry MUST NOT be under a checkpoint before it is durable in the journal.
        let durable = self.journal.durable();
        if durable == self.last.size {
            return Ok(None);
        }
        test_hooks::delay_thread();
        self.extend(durable)?;
        let (size, root) = (self.edge.size(), self.edge.root());
        self.check_consistent(size, root)?;
        let origin = self.signer.public().name().to_owned();
        let checkpoint = Checkpoint { origin, size, root: Digest(root.0) }.sign(&self.signer);
        // [LOG-25] Store it before anyone else sees it, so that no other tree of this size is
        // signed after a crash.
        self.dir.write_checkpoint(checkpoint.note())?;
        self.last = SignedTree { size, root, note: checkpoint.note().into() };
        Ok(Some(checkpoint))
    }

    /// Extends the tree to `size` durable entries, and writes its tiles.
    fn extend(&mut self, size: u64) -> Result<(), LogError> {
        // If a step failed between the tiles and the checkpoint, redo it from the last signed tree.
        if self.edge.size() != self.last.size.max(self.journal.base().edge.size()) {
            self.edge = restore(&self.dir, &self.journal, &self.last)?;
        }
        self.journal.sync()?;
        let mut full = Vec::new();
        while self.edge.size() < size {
            let left = usize::try_from(size - self.edge.size()).unwrap_or(READ_BATCH);
            let entries = self.journal.entries(self.edge.size(), left.min(READ_BATCH))?;
            if entries.is_empty() {
                break;
            }
            self.take(&entries, &mut full);
            self.dir.write(&full)?;
            full.clear();
        }
        Ok(self.dir.write(&self.edge.partial())?)
    }

    /// [CLU-14] Starts signing, with a checkpoint over all entries that waits for no cosigner.
    pub(super) fn lead(
        &mut self,
        cosigners: Cosigners,
        past: &KnownCheckpoints,
    ) -> Result<(), LogError> {
        past.check(self.journal.log(), &self.journal, &self.dir, &self.last, &self.edge)?;
        self.sign()?;
        self.publish();
        (self.signs, self.cosigners, self.last_request) = (true, cosigners, None);
        Ok(())
    }

    /// [CLU-14] Stores the leader's checkpoint if the journal has the same root. Returns `false` if
    /// it is outdated, or the journal is still shorter.
    pub(super) fn adopt(&mut self, note: &str) -> Result<bool, LogError> {
        let tree = read(note, self.signer.public())?;
        if self.signs || !(self.last.size..=self.journal.durable()).contains(&tree.size) {
            return Ok(false);
        }
        self.extend(tree.size)?;
        if self.edge.root() != tree.root {
            return Err(LogError::Other { size: tree.size });
        }
        self.dir.write_checkpoint(&tree.note)?;
        self.last = tree;
        self.publish();
        Ok(true)
    }

    /// Adds the witnesses' cosignatures to the last checkpoint. Skips witnesses that do not respond
    /// in time.
    fn cosign(&mut self, checkpoint: &SignedCheckpoint) -> Result<(), LogError> {
        let (dir, last) = (&self.dir, &self.last);
        let lines = self
            .cosigners
            .request_cosignatures(checkpoint, &|before| consistency(dir, last, before));
        self.last_request = Some(Instant::now());
        // Each start and each epoch asks everyone again, also for a checkpoint that they have signed.
        let note = without_repeats(&format!("{checkpoint}{lines}"));
        if note == checkpoint.note() {
            return Ok(());
        }
        let cosigned =
            SignedCheckpoint::parse(&note).map_err(|_malformed| LogError::Cosignatures)?;
        self.dir.write_checkpoint(cosigned.note())?;
        self.last.note = cosigned.note().into();
        Ok(())
    }

    /// Retries the witnesses that have not cosigned the last checkpoint.
    fn retry_witnesses(&mut self) -> Result<(), LogError> {
        let is_due = self.last.size > 0
            && self.last_request.is_none_or(|last| last.elapsed() >= WITNESS_RETRY);
        if !is_due || !self.cosigners.any_missing(self.last.size) {
            return Ok(());
        }
        let checkpoint = SignedCheckpoint::parse(&self.last.note)?;
        let before = self.last.note.clone();
        self.cosign(&checkpoint)?;
        if before != self.last.note {
            self.publish();
        }
        Ok(())
    }

    fn take(&mut self, entries: &[EntryBytes], full: &mut Vec<TileFile>) {
        let mut recent = self.recent.lock();
        for entry in entries {
            if let Some(Entry { seal, .. }) = Entry::from_bytes(entry) {
                recent.push(seal, self.edge.size());
            }
            self.edge.push(entry, full);
        }
    }

    /// [LOG-5] Ensures that no smaller or different tree is signed. The tiles on disk must prove
    /// that the new tree extends the last one.
    fn check_consistent(&mut self, size: u64, root: tlog::Hash) -> Result<(), LogError> {
        let (before, same) = (&self.last, self.last.size == size);
        if before.size == 0 || same && before.root == root {
            return Ok(());
        }
        let reader = self.tiles.reader(&self.dir, size);
        prove_tree(size, before.size, &reader)
            .and_then(|proof| check_tree(&proof, size, root, before.size, before.root))
            .map_err(|error| LogError::Different {
                size,
                before: before.size,
                error: error.to_string(),
            })
    }
}

/// [LOG-25] Returns a note with only the first signature line of each key, which is the one that
/// verifiers read (LOG-15). Malformed text is left for the parser to reject.
pub(super) fn without_repeats(note: &str) -> String {
    let Some((text, lines)) = note.split_once("\n\n") else { return note.to_owned() };
    let mut keys = HashSet::new();
    let is_first = |line: &&str| key_of(line).is_none_or(|key| keys.insert(key));
    let lines: String = lines.split_inclusive('\n').filter(is_first).collect();
    format!("{text}\n\n{lines}")
}

/// Returns the name and the key id of a signature line.
fn key_of(line: &str) -> Option<(String, [u8; 4])> {
    let (name, signature) = line.trim_end().rsplit_once(' ')?;
    Some((name.to_owned(), *BASE64.decode(signature.as_bytes()).ok()?.first_chunk()?))
}

/// Restores the right edge of the last signed tree from the tiles, or from the journal if they are
/// unusable.
///
/// # Errors
/// [`LogError::Smaller`] or [`LogError::Other`] if the journal does not match the signed tree.
pub(crate) fn restore(
    dir: &LogDir,
    journal: &Follower,
    last: &SignedTree,
) -> Result<Edge, LogError> {
    if journal.durable() < last.size {
        return Err(LogError::Smaller { size: last.size, entries: journal.durable() });
    }
    // A new log starts with the tiles of the earlier ones.
    let base = journal.base();
    if last.size < base.index {
        dir.share_older_tiles(&base)?;
        return Ok(Edge::at(&base));
    }
    match from_files(dir, journal, last.size) {
        Ok(edge) if edge.root() == last.root => return Ok(edge),
        Err(error) if descriptors::ran_out(&error) => return Err(error.into()),
        Ok(_) => tracing::warn!(
            "the transparency log's tiles do not match its checkpoint; rebuilding them"
        ),
        Err(error) => tracing::warn!(%error, "rebuilding the transparency log's tiles"),
    }
    let edge = Edge::from_journal(journal, last.size, |full| dir.write(&full))?;
    if edge.root() == last.root { Ok(edge) } else { Err(LogError::Other { size: last.size }) }
}

fn from_files(dir: &LogDir, journal: &Follower, size: u64) -> io::Result<Edge> {
    let full = Tile::FULL as u64;
    let (mut levels, mut hashes) = (Vec::new(), size);
    for level in 0..u8::MAX {
        if hashes == 0 {
            break;
        }
        let (number, width) = (hashes / full, usize::try_from(hashes % full).unwrap_or(0));
        let data = match width {
            0 => Vec::new(),
            width => dir.read(Tile { level, number, width })?,
        };
        let (tile, _) = data.as_chunks::<{ tlog::HASH_SIZE }>();
        levels.push(tile.iter().copied().map(Digest).collect());
        hashes = number;
    }
    let bundle = usize::try_from(size % full).unwrap_or(0);
    let last = size - bundle as u64..size;
    let restore = |entries| Edge::restore(size, levels.clone(), entries);
    let edge = match journal.entries(last.start, bundle).map(restore) {
        Ok(Some(edge)) => Some(edge),
        _ => restore(without_damage(dir, journal, last)?),
    };
    edge.ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "a tile has the wrong number of hashes")
    })
}

/// [JRN-24] Reads the log's `last` entries from the journal, but takes damaged ones from the log's own bundle.
fn without_damage(
    dir: &LogDir,
    journal: &Follower,
    last: Range<u64>,
) -> io::Result<Vec<EntryBytes>> {
    let mut entries = Vec::new();
    let mut next = last.start;
    while next < last.end {
        let item = journal.item(next, Check::Signature)?;
        let part = next..item.entries().end.min(last.end);
        next = part.end;
        entries.extend(match item.into_commit() {
            Ok(_) => journal.entries(part.start, (part.end - part.start) as usize)?,
            Err(damage) => dir.entries(last.end, part).ok_or(damage)?,
        });
    }
    Ok(entries)
}

/// Number of entries read at a time.
pub(crate) const READ_BATCH: usize = 1 << 14;
/// Retry interval for witnesses. One that was down cosigns an idle log's checkpoint within this
/// time.
const WITNESS_RETRY: Duration = Duration::from_secs(5);
/// Number of seals that can be found without their index: more than one second at full load.
const RECENT: usize = 1 << 16;

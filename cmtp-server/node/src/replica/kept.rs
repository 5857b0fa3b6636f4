//! [PRU-10] Copying of the part before the base, to a member whose journal ends before the leader's base.
//!
//! The member collects it beside its own files, and replaces those once it has everything.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use cmtp_codec::journal::{Base, Commit, KeptSegment};
use cmtp_codec::log::Tile;
use cmtp_codec::{Digest, Entry};
use cmtp_server_builtin::evidence::retention::KEPT_BYTES;
use cmtp_server_core::config::{JOURNAL, LOG};
use cmtp_server_store::cluster::{Differs, Export};
use cmtp_server_store::journal::{base, take_commit, unless_pruned};
use cmtp_server_store::log::LogDir;
use cmtp_server_store::log::edge::{TileFile, TileName};
use cmtp_spec::EntryType;
use serde::{Deserialize, Serialize};

use crate::replica::Replica;
use crate::replica::import::EXPORT_BYTES;

/// Everything that the leader has of some entries before its base.
#[derive(Serialize, Deserialize)]
struct Batch {
    entries: Range<u64>,
    /// The number of the leader's log.
    log: u32,
    /// The level, number and hashes of each tile that these entries complete.
    tiles: Vec<(u8, u64, Vec<u8>)>,
    commits: Vec<u8>,
    /// The leader's base, in the last batch.
    base: Option<String>,
}

/// The batches that a member has received.
#[derive(Default)]
pub(super) struct Received {
    next: u64,
    segments: Vec<KeptSegment>,
    /// The commits for the next segment.
    commits: Vec<Commit>,
}

impl Replica {
    /// Reads the batch that starts at entry `from`, which is before the base.
    pub(super) fn export_kept(&self, from: u64) -> io::Result<Export> {
        let journal = self.journal().follow();
        let base = self.journal().base();
        let mut end = base.index.min(from.max(base.log_start) + LEAVES);
        let (mut commits, mut encoded) = (Vec::new(), Vec::new());
        let mut next = base.stored_from(from).start;
        while next < end {
            let commit = self.storage.commit(next)?;
            journal.check_keys(&commit)?;
            commit.encode(&mut encoded);
            commits.extend_from_slice(&encoded);
            let after = commit.first + commit.pieces.len() as u64;
            end = if commits.len() < EXPORT_BYTES { end.max(after) } else { after };
            next = base.stored_from(after).start;
        }
        let dir = LogDir::new(self.data.join(LOG).join(journal.log().to_string()));
        let tiles =
            Tile::covering(from.max(base.log_start)..end).filter(|it| it.width == Tile::FULL);
        // An audit of either member reports a missing tile.
        let tiles = tiles.filter_map(|it| Some((it.level, it.number, dir.read(it).ok()?)));
        let keys = self.journal().signing();
        let batch = Batch {
            entries: from..end,
            log: journal.log(),
            tiles: tiles.collect(),
            commits,
            base: (end == base.index).then(|| base.sign(&keys.public(), keys.layer_key())),
        };
        let commits = postcard::to_extend(&batch, MAGIC.to_vec()).map_err(io::Error::other)?;
        Ok(Export { commits: commits.into(), next: end, lacks_keys: true })
    }

    /// Takes a batch without its [`MAGIC`], and returns the entry that must follow.
    pub(super) fn import_kept(&self, batch: &[u8]) -> io::Result<u64> {
        let Batch { entries, log, tiles, commits, base } =
            postcard::from_bytes(batch).map_err(io::Error::other)?;
        let _maintenance = self.maintenance.lock();
        let _upkeep = self.journal().block_upkeep();
        let mut slot = self.received.lock();
        let received = if entries.start == 0 { Some(Received::default()) } else { slot.take() };
        let mut received = received
            .filter(|it| it.next == entries.start)
            .ok_or_else(|| io::Error::other("the leader has pruned its journal meanwhile"))?;
        let mut commits = Bytes::from(commits);
        while !commits.is_empty() {
            let commit = take_commit(&mut commits)?;
            let leaves = Vec::from_iter(commit.pieces.iter().map(|it| it.entry.leaf()));
            self.compare_leaves(commit.first, &leaves)?;
            received.commits.push(commit);
        }
        let mut files = Vec::new();
        for (level, number, data) in tiles {
            let tile = Tile { level, number, width: Tile::FULL };
            if level == 0 {
                let leaves = Vec::from_iter(data.as_chunks().0.iter().copied().map(Digest));
                self.compare_leaves(tile.first_leaf(), &leaves)?;
            }
            files.push(TileFile { name: TileName::Hashes(tile), data });
        }
        // The member does not prune meanwhile, which would remove the new segments.
        self.begin_import()?;
        LogDir::new(self.data.join(LOG).join(log.to_string())).write(&files)?;
        if base.is_some() || received.commits.iter().map(Commit::size).sum::<usize>() >= KEPT_BYTES
        {
            let number = base::next_number(&self.journal().base()) + received.segments.len() as u64;
            let commits = received.commits.drain(..).map(Ok);
            let node = self.journal().signing().public();
            received.segments.extend(base::write_kept(
                &self.data.join(JOURNAL),
                &node,
                number,
                commits,
            )?);
        }
        received.next = entries.end;
        match base {
            Some(file) => {
                let base = Base::read(file.as_bytes()).ok_or(io::ErrorKind::InvalidData)?;
                self.install(&Base { segments: received.segments, ..base })?;
            }
            None => *slot = Some(received),
        }
        Ok(entries.end)
    }

    /// [CLU-15] Fails if the journal's last entry is among the leader's `leaves` from entry `first` on, and differs.
    fn compare_leaves(&self, first: u64, leaves: &[Digest]) -> io::Result<()> {
        let entries = self.journal().entries();
        let position = entries.checked_sub(first + 1).and_then(|it| usize::try_from(it).ok());
        let Some(leaf) = position.and_then(|it| leaves.get(it)) else { return Ok(()) };
        let own = unless_pruned(self.journal().follow().entries(entries - 1, 1))?;
        match own.iter().flatten().filter_map(Entry::from_bytes).all(|it| it.leaf() == *leaf) {
            true => Ok(()),
            false => Err(io::Error::other(Differs { entries })),
        }
    }

    /// Replaces the whole journal by `base`.
    fn install(&self, base: &Base) -> io::Result<()> {
        let entries = self.journal().entries();
        if entries > base.index {
            return Err(io::Error::other("the journal already reaches the leader's base"));
        }
        tracing::info!(
            entries,
            base = base.index,
            "replacing the journal by the leader's kept commits"
        );
        if let Some(last) = entries.checked_sub(1) {
            self.storage.move_to_segment(last)?;
        }
        self.storage.appending(|appender| {
            // The log starts again from the base, because the tiles of its last checkpoint may be pruned.
            let mut log = self.log.lock();
            log.take().inspect(|(_, log)| log.close());
            LogDir::new(self.data.join(LOG).join("0")).skip_to(base)?;
            appender.replace_all(base)?;
            drop(log);
            self.rebuild_index()
        })?;
        self.note_list(self.note(EntryType::KEYS)?);
        Ok(())
    }
}

/// The start of a batch. No commit starts like this.
pub(super) const MAGIC: &[u8] = b"cmtp-kept/0\n";
/// The entries whose tiles are in one batch: a megabyte.
const LEAVES: u64 = 1 << 15;

//! Destruction of the keys in the journal's files. `cmtp-spec/spec/17-journal.md`, section Erasure.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use cmtp_codec::journal::{Degree, Erasure, Record, read_links};
use cmtp_codec::mesh::{FORWARDED_LAYERS, is_served};
use cmtp_codec::{Digest, Entry, Link, PublicKey, RedactedLayer};
use tokio::sync::oneshot;

use crate::index::{Index, Row, StoredRow};
use crate::journal::Journal;
use crate::journal::messages::MoveRequest;
use crate::journal::{base, unless_pruned};

impl Journal {
    /// Reads the piece of entry `index`.
    pub fn piece(&self, index: u64) -> io::Result<Record> {
        self.store.piece(index)
    }

    /// Visits the pieces of these entries, which are in ascending order, unless they are pruned. Reads each
    /// commit once.
    pub fn each_piece(
        &self,
        mut entries: &[u64],
        mut visit: impl FnMut(u64, Record),
    ) -> io::Result<()> {
        while !entries.is_empty() {
            // A budget of one byte ends after the first commit.
            let Some(pieces) = unless_pruned(self.store.pieces(entries, 1))? else {
                entries = &entries[1..];
                continue;
            };
            let (read, rest) = entries.split_at(pieces.len());
            read.iter().zip(pieces).for_each(|(&index, piece)| visit(index, piece));
            entries = rest;
        }
        Ok(())
    }

    /// Filters entries, in ascending order, to those with a key that `degree` destroys.
    pub fn with_keys(&self, entries: &[u64], degree: Degree) -> io::Result<Vec<u64>> {
        let mut keyed = Vec::new();
        self.store.each_remaining_piece(entries, |index, piece| {
            let keys = piece.hidden.keys;
            if keys.has_content() || (degree == Degree::Forget && keys.has_cores()) {
                keyed.push(index);
            }
        })?;
        Ok(keyed)
    }

    /// Destroys the keys of these entries, which must be in segments and in ascending order.
    pub fn destroy_moved(&self, pieces: &[u64], degree: Degree) -> Result<(), DestroyError> {
        let mut files = BTreeMap::<u64, Vec<u64>>::new();
        // [PRU-3] Pruning copies keys, and may have failed to remove a copy.
        let mut has_strays = self.store.has_strays.lock();
        let base = self.base();
        if *has_strays {
            base::finish(&self.dir, &base)?;
            *has_strays = false;
        }
        for &index in pieces.iter().filter(|it| !base.is_pruned(**it)) {
            let (_, first) = self.store.segment(index).ok_or(DestroyError::NotMoved)?;
            files.entry(first).or_default().push(index);
        }
        for (first, entries) in files {
            let (segment, _) = self.store.segment(first).ok_or(DestroyError::NotMoved)?;
            let destroyed = segment.destroy(&entries, degree);
            self.store.catalog.set_changed(first);
            self.store.filter_keys.erased(first..=entries.last().copied().unwrap_or(first));
            destroyed?;
        }
        Ok(())
    }

    /// Finishes the WAL file that holds `entry`, and waits until it has been moved to a segment.
    pub async fn move_to_segment(&self, entry: u64) -> Result<(), DestroyError> {
        let (moved, is_moved) = oneshot::channel();
        self.batcher.request_move(MoveRequest { entry, moved });
        match tokio::time::timeout(MOVE_TIMEOUT, is_moved).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(DestroyError::NotMoved),
        }
    }

    /// Calls `visit` for each of `entries` that the journal has, with its index.
    pub fn each_entry(&self, entries: Range<u64>, visit: impl FnMut(u64, Entry)) -> io::Result<()> {
        self.store.each_entry(entries, visit)
    }
}

/// Returns the caller and the origin hash L_0 of the message that starts with this piece.
///
/// [MSH-22] For a message that a peer forwarded, the hash is that of the forward layer.
pub fn caller_and_origin(piece: &Record) -> Option<(PublicKey, Digest)> {
    let cores = piece.hidden.cores(&piece.entry.seal)?;
    let links = read_links(cores, 0).ok()?;
    let is_served = is_served(piece.entry.opcode, links.iter().map(Link::step));
    let origin = links.first()?;
    match links.get(FORWARDED_LAYERS - 1).filter(|_| is_served).unwrap_or(origin) {
        Link::Core(RedactedLayer { core, .. }) => Some((origin.actor(), core.hash())),
        Link::Layer(_) => None,
    }
}

/// A message that has an erasure note, but whose keys may still exist because of a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// Index of the erasure note.
    pub noted: u64,
    /// The message's entries.
    pub pieces: Vec<u64>,
    pub degree: Degree,
}

impl Pending {
    /// Returns the index row for an erasure note. The row stays until the keys are destroyed.
    pub fn row(at: u64, erasure: &Erasure, degree: Degree) -> Row {
        let pieces = erasure.pieces.iter().flat_map(|index| index.to_be_bytes());
        let is_forgotten = u8::from(degree == Degree::Forget);
        Row { key: key(at), value: Some([is_forgotten].into_iter().chain(pieces).collect()) }
    }

    /// Removes the rows of these notes, after their keys have been destroyed.
    pub fn done(index: &Index, noted: impl IntoIterator<Item = u64>) {
        index.change(noted.into_iter().map(|at| Row { key: key(at), value: None }));
    }

    /// Returns all pending erasures in the index.
    pub fn all(index: &Index) -> io::Result<Vec<Self>> {
        let read = |(key, stored): (Vec<u8>, StoredRow)| {
            let noted = u64::from_be_bytes(*key.last_chunk()?);
            let (is_forgotten, pieces) = stored.value.split_first()?;
            let pieces = pieces.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
            let degree = if *is_forgotten == 0 { Degree::Redact } else { Degree::Forget };
            Some(Self { noted, pieces, degree })
        };
        index.all(PENDING).filter_map(|row| row.map(read).transpose()).collect()
    }
}

fn key(noted: u64) -> Vec<u8> {
    [&[PENDING][..], &noted.to_be_bytes()].concat()
}

/// An error destroying keys.
#[derive(Debug, thiserror::Error)]
pub enum DestroyError {
    #[error("a log can't be moved yet: has the disk room?")]
    NotMoved,
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Key prefix of pending erasures in the index.
const PENDING: u8 = b'x';
/// Timeout for a move. A 64 MiB WAL file takes a second or two, but a full disk blocks the move
/// entirely.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);

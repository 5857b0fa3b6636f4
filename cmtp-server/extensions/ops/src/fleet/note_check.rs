//! [FLT-23] The check that a node has journalled the notes in its archive. Anyone who can write to the bucket could
//! otherwise make the job destroy keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartKind, PartReader};
use cmtp_codec::fleet::{NodeState, RosterNode};
use cmtp_codec::journal::{Commit, Degree, Erasure, Expiry, Record};
use cmtp_codec::{Digest, Entry};
use cmtp_server_node::upload::{Destruction, ErasedMessage};
use cmtp_spec::{EntryType, JournalMode};

use crate::fleet::listed_tree::ListedTree;
use crate::fleet::retired::read_intact;
use crate::fleet::signers::Signers;

/// A reader of the notes of a node that no longer runs.
pub(super) struct NoteCheck<'a> {
    listed: &'a RosterNode,
    signers: Signers,
    tree: &'a mut ListedTree,
    /// It reads no keys.
    parts: PartReader,
    deadline: Instant,
    /// The entries that it has read lately. Those that it has not verified are `None`.
    entries: BTreeMap<u64, Option<Entry>>,
    /// The parts that it has read for the tree lately, by their first entry.
    compared: BTreeSet<u64>,
}

/// The notes in one commit.
#[derive(Default)]
pub(super) struct CheckedNotes {
    /// The keys that the verified ones name.
    pub(super) destroyed: Destruction,
    /// Whether one has failed, or the commit may be in the place of one with notes.
    pub(super) has_failed: bool,
}

/// The reason why a check has no result.
pub(super) enum Interrupted {
    /// The comparison with the listed tree continues in the next run.
    Paused,
    Storage(ArchiveError),
}

impl From<ArchiveError> for Interrupted {
    fn from(error: ArchiveError) -> Self {
        Self::Storage(error)
    }
}

impl<'a> NoteCheck<'a> {
    pub(super) fn new(
        archive: &NodeArchive,
        listed: &'a RosterNode,
        tree: &'a mut ListedTree,
        deadline: Instant,
    ) -> Result<Self, ArchiveError> {
        Ok(Self {
            listed,
            signers: Signers::read(archive, listed)?,
            tree,
            parts: PartReader::new(archive.clone().without_keys()),
            deadline,
            entries: BTreeMap::new(),
            compared: BTreeSet::new(),
        })
    }

    /// Returns whether `commits` have a note, and another part has other entries in their place.
    ///
    /// [ARC-18] Either part may be from the original of a restored node, whose notes would name the copy's calls.
    pub(super) fn is_disputed(&self, commits: &[Commit]) -> Result<bool, ArchiveError> {
        let archive = &self.parts.archive;
        let entries = BTreeMap::from_iter(records_of(commits).map(|(index, it)| (index, it.entry)));
        let bounds = entries.keys().next().zip(entries.keys().next_back());
        let Some((&first, &last)) = bounds.filter(|_| entries.values().any(is_note)) else {
            return Ok(false);
        };
        let mut parts = archive.parts(PartKind::Records, true, first)?;
        parts.extend(archive.parts(PartKind::Records, false, first)?);
        parts.retain(|it| it.first <= last);
        if parts.len() < 2 {
            return Ok(false);
        }
        for part in parts {
            let other = match archive.read(part) {
                Err(error) if error.is_unreadable() => None,
                read => read?,
            };
            let differs = |(index, record): (u64, &Record)| {
                entries.get(&index).is_some_and(|it| *it != record.entry)
            };
            if records_of(&other.unwrap_or_default()).any(differs) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Verifies `commit` and its notes.
    pub(super) fn notes(&mut self, commit: &Commit) -> Result<CheckedNotes, Interrupted> {
        self.limit_memory();
        self.add(commit);
        let mut notes = CheckedNotes::default();
        let mut erasures = Vec::new();
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let entry = &record.entry;
            if index >= self.listed.size() && !is_note(entry) {
                continue;
            }
            if self.entry(index)? != Some(*entry) {
                notes.has_failed = true;
            } else if Degree::of(entry.entry_type).is_some() {
                erasures.push((Erasure::read(record).unwrap_or_default().pieces, index, record));
            } else if is_valid_expiry(index, record) {
                notes.destroyed.add_note(index, record);
            } else {
                notes.has_failed |= is_note(entry);
            }
        }
        // In this order, it reads each part once.
        erasures.sort_by_key(|(pieces, ..)| pieces.first().copied());
        for (pieces, index, record) in erasures {
            match self.is_message_of(&record.entry, &pieces)? {
                true => notes.destroyed.add_note(index, record),
                false => notes.has_failed = true,
            }
        }
        Ok(notes)
    }

    /// Returns whether `pieces` are entries of the message that `note` erases.
    fn is_message_of(&mut self, note: &Entry, pieces: &[u64]) -> Result<bool, Interrupted> {
        let message = ErasedMessage::new(note, pieces);
        for &index in pieces {
            if !self.entry(index)?.is_some_and(|entry| message.has(index, &entry)) {
                return Ok(false);
            }
        }
        Ok(!pieces.is_empty())
    }

    /// Returns the entry that the node has journalled at `index`, if its signature or the listed tree shows that.
    fn entry(&mut self, index: u64) -> Result<Option<Entry>, Interrupted> {
        if !self.entries.contains_key(&index) && self.listed.state != NodeState::Revoked {
            self.limit_memory();
            for commit in read_intact(&mut self.parts, index)? {
                self.add(&commit);
            }
        }
        if self.verified(index).is_none() && index < self.listed.size() {
            if !self.tree.compare(&mut self.parts, self.listed, self.deadline)? {
                return Err(Interrupted::Paused);
            }
            if let Some(first) = self.tree.part_of(index).filter(|it| !self.compared.contains(it)) {
                let entries = self.tree.read(&mut self.parts, self.listed, first)?;
                self.limit_memory();
                self.entries.extend((first..).zip(entries.into_iter().map(Some)));
                self.compared.insert(first);
            }
        }
        Ok(self.verified(index))
    }

    fn verified(&self, index: u64) -> Option<Entry> {
        self.entries.get(&index).copied().flatten()
    }

    fn add(&mut self, commit: &Commit) {
        let is_signed = self.is_signed(commit);
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            let known = self.entries.entry(index).or_default();
            *known = known.or(is_signed.then_some(record.entry));
        }
    }

    /// Returns whether the signature of `commit` shows that the node has it at this position.
    fn is_signed(&mut self, commit: &Commit) -> bool {
        // [RCP-3] Only mode `wal` signs the position.
        if self.listed.state == NodeState::Revoked || commit.mode != JournalMode::WAL {
            return false;
        }
        // An earlier log may have gone on in the original of a restored node.
        let [listed, archived] = self.signers.last_logs;
        let later = (archived > listed && commit.first >= self.listed.size()).then_some(archived);
        later.into_iter().chain([listed]).any(|log| {
            let signer = self.signers.signer(commit, log);
            signer.is_some_and(|key| self.signers.trusts(&key, commit.time))
        })
    }

    fn limit_memory(&mut self) {
        if self.entries.len() > ENTRIES_MAX {
            self.entries.clear();
            self.compared.clear();
        }
    }
}

fn is_note(entry: &Entry) -> bool {
    entry.entry_type == EntryType::EXPIRED || Degree::of(entry.entry_type).is_some()
}

/// Returns whether `record` is an `expired` entry whose F is the digest of its content.
fn is_valid_expiry(index: u64, record: &Record) -> bool {
    let seal = record.entry.seal;
    Expiry::read(index, record).is_some()
        && record.hidden.content(&seal).is_some_and(|content| Digest::of(&content) == seal)
}

fn records_of(commits: &[Commit]) -> impl Iterator<Item = (u64, &Record)> {
    commits.iter().flat_map(|it| (it.first..).zip(&it.pieces))
}

/// They take about 30 MB.
const ENTRIES_MAX: usize = 200_000;

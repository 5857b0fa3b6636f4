//! The items that a reader returns: intact commits, and the gaps that damage leaves between them.

use std::ops::Range;

use cmtp_codec::journal::{Commit, EncryptionKeys, Hidden, Record};
use cmtp_codec::{Digest, Entry, Signature};
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status};

use crate::EntryBytes;
use crate::damage::{Cause, DamagedFile};

/// The next part of a journal.
#[derive(Debug)]
pub enum Item {
    /// A commit whose checksum is right.
    Commit(Commit),
    /// Damage.
    Gap(Box<Gap>),
}

/// One or more damaged commits in a row.
#[derive(Debug)]
pub struct Gap {
    /// The file and the entries.
    pub damage: DamagedFile,
    /// The parts that the other files of the segment still have.
    pub remains: Remains,
    /// The first entry that is known to be at fault.
    pub blamed: u64,
    /// The entries that could be decoded. One of them may be the one that was modified.
    pub decoded: Vec<EntryBytes>,
}

/// The parts of damaged commits that can be trusted.
#[derive(Debug)]
pub enum Remains {
    /// The entries and the keys, as one commit without a signature or ciphertexts.
    ///
    /// Each record begins a message, until [`crate::OpenMessages::follow`] has corrected that.
    Entries(Commit),
    /// All but the entries.
    Records(Commit),
    /// Nothing. This has the time of the previous commit, or 0 if that is unknown.
    Nothing(u64),
}

impl Item {
    /// Returns the indexes of its entries.
    pub fn entries(&self) -> Range<u64> {
        match self {
            Self::Commit(commit) => entries_of(commit),
            Self::Gap(gap) => gap.damage.entries.clone(),
        }
    }

    /// Returns the commit.
    ///
    /// # Errors
    /// The damage, if this is a gap.
    pub fn into_commit(self) -> Result<Commit, DamagedFile> {
        match self {
            Self::Commit(commit) => Ok(commit),
            Self::Gap(gap) => Err(gap.damage),
        }
    }
}

impl From<Gap> for Item {
    fn from(gap: Gap) -> Self {
        Self::Gap(Box::new(gap))
    }
}

impl Gap {
    /// Creates a gap in which no single entry is known to be at fault.
    pub const fn new(damage: DamagedFile, remains: Remains) -> Self {
        Self { blamed: damage.entries.start, damage, remains, decoded: Vec::new() }
    }

    /// Creates the gap for a commit whose entries have changed, in the segment that starts at `first`.
    pub fn of_entries(first: u64, commit: Commit) -> Self {
        let entries = entries_of(&commit);
        Self::new(
            DamagedFile { first, entries, cause: Cause::OtherEntries },
            Remains::Records(commit),
        )
    }

    /// Returns a commit for lists and searches, whose records can't be decrypted. They then count as damaged
    /// calls. If nothing remains, one record takes the place of all.
    pub fn stand_in(&self) -> Option<Commit> {
        let entries = &self.damage.entries;
        let unknown = |time, begin, keys| Record {
            entry: unknown_entry(time),
            begin,
            hidden: Hidden { keys, ..Hidden::EMPTIED },
        };
        match &self.remains {
            _ if entries.is_empty() => None,
            Remains::Entries(commit) => Some(commit.clone()),
            Remains::Records(commit) => {
                let has_keys = self.damage.cause != Cause::FewKeys;
                let piece = |it: &Record| {
                    unknown(
                        commit.time,
                        it.begin,
                        if has_keys { it.hidden.keys } else { LOST_KEYS },
                    )
                };
                Some(unsigned(commit.first, commit.pieces.iter().map(piece).collect()))
            }
            &Remains::Nothing(time) => {
                Some(unsigned(entries.start, vec![unknown(time, entries.start, LOST_KEYS)]))
            }
        }
    }
}

fn entries_of(commit: &Commit) -> Range<u64> {
    commit.first..commit.first.saturating_add(commit.pieces.len() as u64)
}

/// Returns a commit of these `pieces` that has no signature.
pub fn unsigned(first: u64, pieces: Vec<Record>) -> Commit {
    let time = pieces.first().map_or(0, |it| it.entry.time);
    let signature = Signature([0; 64]);
    Commit { first, durable: 0, mode: JournalMode::WAL, merge_delay: 0, time, signature, pieces }
}

/// Returns the entry of a call of which only the time is known.
pub(crate) const fn unknown_entry(time: u64) -> Entry {
    Entry {
        entry_type: EntryType::EXCHANGE,
        opcode: Opcode::S,
        flags: EntryFlags(0),
        status: Status::NONE,
        layers: 0,
        time,
        message_id: [0; 16],
        seal: Digest::ZERO,
    }
}

/// The stand-in for keys that are lost. Zeros would mean that the call was erased.
pub const LOST_KEYS: EncryptionKeys = EncryptionKeys([0xff; EncryptionKeys::LENGTH]);

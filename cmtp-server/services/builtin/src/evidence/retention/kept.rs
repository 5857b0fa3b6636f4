//! [PRU-2] Decides which commits the journal keeps before its base.

use std::io;
use std::ops::Range;

use cmtp_codec::Entry;
use cmtp_codec::journal::{Hidden, Record};
use cmtp_journal::{Item, Remains};
use cmtp_server_store::index::Index;
use cmtp_server_store::journal::Journal;
use cmtp_spec::{EntryType, Opcode, Status};

use crate::events::groups;
use crate::evidence::retention::ciphertext_size;

/// The commits of one or more files that are kept.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) commits: Vec<Range<u64>>,
    /// Their size, and that of the other commits, in bytes.
    pub(super) bytes: usize,
    pub(super) other_bytes: usize,
    /// Whether a call has ended, and retention has not destroyed it yet.
    pub(super) has_unexpired_call: bool,
}

impl Kept {
    /// Reads the segment that starts at entry `first`. Every commit with an entry from `tail` on is kept.
    ///
    /// # Errors
    /// If a commit is damaged, and may be needed. A repair needs it in its place. After the base, that is only known
    /// once the segment's calls have expired.
    pub(super) fn read(
        journal: &Journal,
        index: &Index,
        first: u64,
        tail: u64,
    ) -> io::Result<Self> {
        let mut kept = Self::default();
        let mut needed_damage = None;
        for item in journal.items_of(first)? {
            let item = item?;
            let entries = item.entries();
            let (commit, damage) = match item {
                Item::Commit(commit) => (commit, None),
                Item::Gap(gap) => match gap.remains {
                    Remains::Entries(commit) => (commit, Some(gap.damage)),
                    _ => return Err(gap.damage.into()),
                },
            };
            let mut is_kept = entries.end > tail;
            let mut emptied = 0;
            for (at, piece) in entries.clone().zip(&commit.pieces) {
                let is_destroyed = journal.is_destroyed(at, piece);
                is_kept |= is_needed(index, at, piece, is_destroyed)?;
                emptied += if is_destroyed { ciphertext_size(piece) } else { 0 };
                kept.has_unexpired_call |= ends_unexpired_call(at, piece);
            }
            match (is_kept, damage) {
                (true, Some(damage)) => needed_damage = needed_damage.or(Some(damage)),
                (true, None) => {
                    kept.commits.push(entries);
                    kept.bytes += commit.size() - emptied;
                    kept.other_bytes += emptied;
                }
                (false, _) => kept.other_bytes += commit.size(),
            }
        }
        let awaits_retention = kept.has_unexpired_call && first >= journal.base().index;
        match needed_damage {
            Some(damage) if !awaits_retention => Err(damage.into()),
            _ => Ok(kept),
        }
    }

    /// Adds the commits of a later file.
    pub(super) fn append(&mut self, mut later: Self) {
        self.commits.append(&mut later.commits);
        self.bytes += later.bytes;
    }
}

/// [RET-3] Whether an entry never expires: the node's own entries except `changes`, and successful
/// writes to IAM and the Registrar.
pub(super) fn is_permanent(entry: &Entry) -> bool {
    let is_done = entry.entry_type == EntryType::OUTCOME && entry.status < Status::BAD_REQUEST;
    let is_own = !entry.is_of_message() && entry.entry_type != EntryType::CHANGES;
    is_own || is_done && matches!(entry.opcode, Opcode::IW | Opcode::RW)
}

/// Retention decides by destroying keys, so this only has to add the entries that matter without theirs.
fn is_needed(index: &Index, at: u64, piece: &Record, is_destroyed: bool) -> io::Result<bool> {
    if piece.entry.is_of_message() && piece.entry.opcode == Opcode::IW {
        // Nothing is derived from an expired renewal, or from a forgotten login.
        return Ok(!is_destroyed);
    }
    if is_permanent(&piece.entry) {
        // Callers can cause any number of these, and an old one no longer matters.
        return Ok(![EntryType::SUMMARY, EntryType::MCP_REQUEST].contains(&piece.entry.entry_type));
    }
    // [GRP-5] A rebuild of the index applies the note of an erased group write at the write's own position.
    Ok(!is_destroyed || piece.entry.opcode == Opcode::EW && groups::erased(index, at)?.is_some())
}

/// A write to State, a channel or a contract may never expire, and so does not count.
fn ends_unexpired_call(at: u64, piece: &Record) -> bool {
    let Record { entry, begin, .. } = piece;
    let is_local_write = entry.entry_type == EntryType::OUTCOME && *begin == at;
    let ends_call = entry.is_of_message() && entry.ends_message() && !is_local_write;
    ends_call && piece.hidden.keys != Hidden::EMPTIED.keys && !is_permanent(entry)
}

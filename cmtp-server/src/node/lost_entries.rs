//! Detection of entries that a replay needs but cannot decrypt.
//!
//! No checksum covers the keys of a segment. A replay that skipped such an entry would build an
//! index without it, and the node would sign an older value as the current one.

use std::io;
use std::ops::RangeInclusive;

use cmtp_codec::Entry;
use cmtp_codec::journal::{Degree, Erasure, Expiry, Record};
use cmtp_spec::EntryType;

use crate::storage::journal::History;
use crate::storage::ledger::RebuildError;
use crate::storage::writes;

/// The lost entries at which a replay fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailOn {
    /// None: the index will not serve requests, or the operator has declared a loss.
    Nothing,
    /// Entries with a damaged key. A cluster member may import a destroyed key before its note.
    DamagedKeys,
    /// Also writes whose key is all zeros, although no later entry erases them.
    MissingKeys,
}

/// The check of one replay.
pub(super) struct LostEntries<'a> {
    history: &'a History,
    fail_on: FailOn,
    now: u64,
    /// The erased and expired entries, ascending. Read when the first destroyed key is met.
    erased: Option<Vec<RangeInclusive<u64>>>,
}

impl<'a> LostEntries<'a> {
    pub(super) const fn new(history: &'a History, fail_on: FailOn, now: u64) -> Self {
        Self { history, fail_on, now, erased: None }
    }

    /// [JRN-22] Fails if the index needs entry `at`, and its key is lost.
    pub(super) fn check(&mut self, at: u64, piece: &Record) -> Result<(), RebuildError> {
        if let Err(error) = self.history.check_key(at, piece) {
            if self.fail_on != FailOn::Nothing && self.is_needed(at, piece) {
                return Err(RebuildError::LostKey(at));
            }
            tracing::error!(%error, entry = at, "cannot read an entry; run `cmtpd journal check`");
        }
        let is_missing = self.fail_on == FailOn::MissingKeys
            && is_local_write(at, piece)
            && !piece.hidden.keys.has_content();
        match is_missing && !self.is_erased(at)? {
            true => Err(RebuildError::LostKey(at)),
            false => Ok(()),
        }
    }

    /// Returns whether an entry's content affects later responses.
    fn is_needed(&self, at: u64, piece: &Record) -> bool {
        match piece.entry.entry_type {
            EntryType::EXCHANGE
            | EntryType::SEGMENT
            | EntryType::SUMMARY
            | EntryType::API_KEYS
            | EntryType::TASK => false,
            EntryType::OUTCOME if is_local_write(at, piece) => true,
            // These only prevent a second execution, until their id expires.
            EntryType::INTENT | EntryType::OUTCOME | EntryType::REFUSAL => {
                writes::expiry(&piece.entry.message_id) >= self.now
            }
            _ => true,
        }
    }

    fn is_erased(&mut self, at: u64) -> io::Result<bool> {
        let erased = match &mut self.erased {
            Some(erased) => erased,
            unread => unread.insert(erased_after(self.history, at)?),
        };
        let position = erased.partition_point(|range| *range.end() < at);
        Ok(erased.get(position).is_some_and(|range| range.contains(&at)))
    }
}

/// Returns whether a piece is a write that the node executed itself.
fn is_local_write(at: u64, piece: &Record) -> bool {
    piece.entry.entry_type == EntryType::OUTCOME && piece.begin == at
}

/// Returns the entries that the notes after entry `at` erase, as ascending, disjoint ranges.
fn erased_after(history: &History, at: u64) -> io::Result<Vec<RangeInclusive<u64>>> {
    let is_note = |entry: &Entry| {
        entry.entry_type == EntryType::EXPIRED || Degree::of(entry.entry_type).is_some()
    };
    let mut ranges = Vec::new();
    let later = std::iter::once(at..=history.entries().saturating_sub(1));
    history.each_piece(later, is_note, |note| {
        ranges.extend(Erasure::read(note).into_iter().flat_map(|it| it.pieces).map(|it| it..=it));
        ranges.extend(Expiry::read(history.entries(), note).into_iter().flat_map(|it| it.pieces));
    })?;
    ranges.sort_unstable_by_key(|range| *range.start());
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start() <= kept.end();
        if overlaps {
            *kept = *kept.start()..=*kept.end().max(next.end());
        }
        overlaps
    });
    Ok(ranges)
}

//! Restores records of writes that were dropped while the clock was ahead.
//!
//! The node rejects every id up to the newest that it has dropped. If that one lies in the future,
//! no write would be served.

use std::io;
use std::sync::atomic::Ordering;

use cmtp_codec::Entry;
use cmtp_codec::journal::Degree;
use cmtp_spec::{EntryType, SECOND, limits};

use crate::index::{Index, Row};
use crate::journal::Journal;
use crate::writes::{PAGE, RECORD_LIFETIME, Writes, forgotten_row, id_of, id_time, rows};

/// The state that an attempt left. Another one makes sense only after that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecallAttempt {
    forgotten: u64,
    /// The clock, in units of [`RECORD_LIFETIME`].
    period: u64,
}

impl Writes {
    /// Whether [`Writes::recall`] is running, or will run at its next call.
    pub(crate) fn is_recall_due(&self, now: u64) -> bool {
        self.needed_attempt(now).is_some_and(|attempt| {
            self.recalled.try_lock().is_none_or(|last| *last != Some(attempt))
        })
    }

    /// The attempt to make now, if an id that may still be sent was dropped.
    fn needed_attempt(&self, now: u64) -> Option<RecallAttempt> {
        let forgotten = self.forgotten();
        (forgotten >= now.saturating_sub(WINDOW))
            .then_some(RecallAttempt { forgotten, period: now / RECORD_LIFETIME })
    }

    /// [IDM-3] If ids that may still be sent were dropped, reads their records from the journal
    /// again. Blocks on the disk.
    pub(crate) fn recall(&self, journal: &Journal, now: u64) -> io::Result<()> {
        let mut dropped = self.dropped.lock();
        let mut last = self.recalled.lock();
        let Some(attempt) = self.needed_attempt(now) else { return Ok(()) };
        if last.replace(attempt) == Some(attempt) {
            return Ok(());
        }
        // [PRU-5] The ids of pruned writes stay rejected.
        let pruned =
            Some(journal.base().time()).filter(|it| *it > 0).map_or(0, |it| it + WINDOW + 1);
        let from = now.saturating_sub(RECORD_LIFETIME).max(pruned);
        let Some(entries) = entries_of_writes(journal, from)? else { return Ok(()) };
        let (records, forgotten) = replay(journal, &entries, from)?;
        if forgotten >= attempt.forgotten {
            return Ok(());
        }
        let was_dropped = |id| (from..=attempt.forgotten).contains(&id_time(id));
        let records = records.range(&[0][..]..&[u8::MAX], usize::MAX)?;
        let records = records.iter().filter(|(key, _)| id_of(key).is_some_and(was_dropped));
        let rows = records
            .map(|(key, stored)| Row { key: key.clone(), value: Some(stored.value.clone()) });
        // The records must be there before their ids are accepted.
        self.index.change(rows.chain([forgotten_row(forgotten)]));
        self.forgotten.store(forgotten, Ordering::Release);
        dropped.clear();
        *last = Some(RecallAttempt { forgotten, ..attempt });
        tracing::info!(
            "the clock was set back; read the ids of recent writes from the journal again"
        );
        Ok(())
    }
}

/// The entries that may make a record for an id of `time` or later, or `None` if there are too
/// many.
fn entries_of_writes(journal: &Journal, time: u64) -> io::Result<Option<Vec<u64>>> {
    let follower = journal.follow();
    // A node accepts an id at most one window before its time.
    let earliest = time.saturating_sub(WINDOW);
    let mut next = follower.last_until(earliest)?.map_or(0, |it| it.index);
    let mut found = Vec::new();
    while found.len() <= ENTRIES_MAX {
        let page;
        (next, page) = follower.stored_entries(next, PAGE)?;
        if page.is_empty() {
            return Ok(Some(found));
        }
        for entry in &page {
            let is_wanted = Entry::from_bytes(entry).is_some_and(|it| {
                matches!(it.entry_type, EntryType::INTENT | EntryType::OUTCOME)
                    || it.claims_id()
                    || Degree::of(it.entry_type).is_some()
            });
            found.extend(is_wanted.then_some(next));
            next += 1;
        }
    }
    Ok(None)
}

/// Returns the records that the entries make, and the time up to which ids stay forgotten, which is
/// at least `from`.
fn replay(journal: &Journal, entries: &[u64], from: u64) -> io::Result<(Index, u64)> {
    let records = Index::default();
    let mut unreadable = Vec::new();
    let mut result = Ok(());
    journal.each_piece(entries, |at, piece| {
        let entry = &piece.entry;
        if entry.claims_id() && !piece.hidden.keys.has_content() {
            unreadable.push(entry.message_id);
        }
        match rows(&records, at, &piece) {
            Ok(rows) => records.change(rows),
            Err(error) => result = Err(error),
        }
    })?;
    result?;
    let mut forgotten = from;
    for id in unreadable {
        // An expired write has left no record, and neither has one that was erased late.
        if rows::erased(&records, &id)?.is_empty() {
            forgotten = forgotten.max(id_time(&id));
        }
    }
    Ok((records, forgotten))
}

/// The id window in microseconds.
const WINDOW: u64 = limits::ID_WINDOW * SECOND;
/// Maximum number of entries to replay. Their records take about 300 bytes of memory each. A clock
/// that is years behind would select the whole journal.
const ENTRIES_MAX: usize = 500_000;

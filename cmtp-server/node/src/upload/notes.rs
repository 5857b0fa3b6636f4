//! The keys that a journal's notes declare destroyed. The journal destroys them some time after it has recorded that.

use std::io;
use std::ops::Range;

use cmtp_codec::Entry;
use cmtp_codec::journal::Degree;
use cmtp_server_store::journal::Follower;
use cmtp_spec::EntryType;

use crate::upload::Destruction;

/// The notes among the `scanned` entries.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) destroyed: Destruction,
    scanned: Range<u64>,
}

impl Notes {
    /// Returns whether it has scanned all of `entries`.
    pub(super) fn has(&self, entries: &Range<u64>) -> bool {
        entries.is_empty() || self.scanned.start <= entries.start && entries.end <= self.scanned.end
    }

    /// Scans some more of `entries`. Returns `false` if it has had them all.
    pub(super) fn scan(&mut self, journal: &Follower, entries: &Range<u64>) -> io::Result<bool> {
        if self.scanned.is_empty() {
            self.scanned = entries.end..entries.end;
        }
        let Range { start, end } = self.scanned;
        let next = if entries.start < start {
            // Pruned entries take no time.
            let base = journal.base();
            let kept = base.stored_before(start).filter(|_| start <= base.index);
            entries.start.max(kept.map_or(start, |it| it.end).saturating_sub(ENTRIES_AT_ONCE))
                ..start
        } else if end < entries.end {
            end..entries.end.min(end + ENTRIES_AT_ONCE)
        } else {
            return Ok(false);
        };
        self.destroyed.add(&read(journal, next.clone())?);
        self.scanned = start.min(next.start)..end.max(next.end);
        Ok(true)
    }
}

fn read(journal: &Follower, mut entries: Range<u64>) -> io::Result<Destruction> {
    let mut destroyed = Destruction::default();
    while !entries.is_empty() {
        let count = usize::try_from(entries.end - entries.start).unwrap_or(usize::MAX);
        let read;
        (entries.start, read) = journal.stored_entries(entries.start, count)?;
        if read.is_empty() {
            break;
        }
        for (bytes, index) in read.iter().zip(entries.by_ref()) {
            let kind = Entry::from_bytes(bytes).map(|it| it.entry_type);
            if kind.is_some_and(|it| it == EntryType::EXPIRED || Degree::of(it).is_some()) {
                destroyed.add_note(index, &journal.piece(index)?);
            }
        }
    }
    Ok(destroyed)
}

const ENTRIES_AT_ONCE: u64 = 4096;

//! A reader of one journal's end, for live updates. Everything here blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use cmtp_client_audit::summary::CallRow;
use cmtp_server_node::summaries::Block;

use crate::cursor::Place;
use crate::records::ReadCache;
use crate::scan::Scan;
use crate::selection::{Found, Selection};
use crate::source::{ReadError, Source};

/// The state of such a reader.
pub(super) struct Tail {
    pub(super) source: Source,
    selection: Arc<Selection>,
    /// The first entry that has not been read.
    pub(super) next: u64,
    /// The calls from this entry on are in `open` until they end.
    known_from: u64,
    open: BTreeMap<u64, CallRow>,
    /// The calls in `open` that have not been sent.
    unsent: BTreeSet<u64>,
    /// Searches for earlier calls that have just ended.
    ended: Vec<Scan>,
    /// The end of the last step.
    stepped: Instant,
}

impl Tail {
    pub(super) fn new(source: Source, selection: Arc<Selection>, next: u64) -> Self {
        Self {
            source,
            selection,
            next,
            known_from: next,
            open: BTreeMap::new(),
            unsent: BTreeSet::new(),
            ended: Vec::new(),
            stepped: Instant::now(),
        }
    }

    /// Returns a reader that continues from the same entry, without the rows that this one has read.
    pub(super) fn again(&self) -> Self {
        let ended = self.ended.iter().map(Scan::again).collect();
        Self { ended, ..Self::new(self.source.clone(), Arc::clone(&self.selection), self.next) }
    }

    /// Returns whether a new reader from [`Self::next`] would miss no call.
    pub(super) const fn can_resume(&self) -> bool {
        self.ended.is_empty()
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.can_resume() && self.next >= self.source.entries()
    }

    /// Reads one block, or searches for one earlier call.
    pub(super) fn step(&mut self) -> Result<Found, ReadError> {
        // A call is erased only after its end. So its row stays true, unless this reader has fallen behind.
        if self.source.has_outdated(self.stepped) {
            *self = self.again();
        }
        let mut found = Found::default();
        let mut cache = ReadCache::default();
        if let Some(scan) = self.ended.last_mut() {
            scan.advance(&self.selection, Place::after(u64::MAX), &mut cache, &mut found)?;
            self.ended.pop_if(|scan| scan.is_done());
        } else {
            for row in self.next_rows()? {
                let counted = found.skipped;
                let is_open = !row.has_ended();
                self.selection.decide(row, None, &self.source, &mut cache, &mut found)?;
                // It is counted when it ends.
                if is_open {
                    found.skipped = counted;
                }
            }
        }
        self.stepped = Instant::now();
        Ok(found)
    }

    fn next_rows(&mut self) -> Result<Vec<CallRow>, ReadError> {
        let end = self.source.entries();
        let mut rows = Vec::new();
        if self.next < end {
            rows = self.read(self.source.first_of(self.next..end)?);
        }
        if self.next >= end {
            let unsent = std::mem::take(&mut self.unsent).into_iter();
            rows.extend(unsent.filter_map(|begin| self.open.get(&begin).cloned()));
        }
        rows.sort_by_key(|row| row.begin);
        Ok(rows)
    }

    /// Returns the calls that end in the next block.
    fn read(&mut self, Block { range, rows }: Block) -> Vec<CallRow> {
        self.next = range.end;
        let mut ended = Vec::new();
        for (begin, progress) in rows.continued {
            if let Some(row) = self.open.get_mut(&begin) {
                self.selection.add(&mut row.progress, progress);
                ended.extend(row.has_ended().then(|| self.open.remove(&begin)).flatten());
            } else if begin < self.known_from && progress.has_ended() {
                self.ended.push(Scan::new(self.source.clone(), begin..begin + 1, u64::MAX));
            }
        }
        for row in rows.calls.into_iter().filter(|row| self.selection.may_have(row)) {
            if row.has_ended() {
                ended.push(row);
            } else {
                self.unsent.insert(row.begin);
                self.open.insert(row.begin, row);
            }
        }
        ended
    }
}

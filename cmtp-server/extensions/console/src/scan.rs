//! A pass over one journal, from the newest call to the oldest. Everything here blocks.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Instant;

use cmtp_client_audit::summary::bloom::BloomQuery;
use cmtp_client_audit::summary::{CallRow, Progress};
use cmtp_server_node::summaries::Block;

use crate::ahead::Decisions;
use crate::cursor::Place;
use crate::records::ReadCache;
use crate::selection::{Found, Selection};
use crate::source::{Narrowed, ReadError, Source};

/// A pass in progress. Calls are in the order of their first entries.
pub(super) struct Scan {
    pub(super) source: Source,
    /// The first entries of the calls that are left.
    left: Range<u64>,
    /// No call that is left has a later time.
    until: u64,
    /// The number of entries when the pass began. It ignores later ones.
    pub(super) entries: u64,
    window: Option<Window>,
    ahead: Decisions,
    /// It is made on first use.
    query: Option<BloomQuery>,
}

/// The part of the journal that a pass has read.
struct Window {
    range: Range<u64>,
    /// The calls that are left of those that begin in `range`. All are from its first block.
    calls: Vec<CallRow>,
    /// Their progress beyond the rows, and that of earlier calls.
    continued: BTreeMap<u64, Progress>,
    /// The end of the first block, and the time at which it was read.
    block: (u64, Instant),
    /// See [`Narrowed::unsearched`].
    unsearched: HashMap<u64, String>,
}

/// The result of [`Scan::advance`].
pub(super) enum Advance {
    /// It has read rows, or decided on calls that it has not passed yet.
    Read,
    /// It has passed a call, and may have read its records.
    Passed { place: Place, has_read: bool },
}

impl Scan {
    /// Starts a pass over the calls that begin in `range`, none of which is later than `until`. It reads nothing.
    pub(super) fn new(source: Source, range: Range<u64>, until: u64) -> Self {
        let entries = source.entries();
        Self {
            source,
            left: range.start..range.end.min(entries),
            until,
            entries,
            window: None,
            ahead: Decisions::default(),
            query: None,
        }
    }

    /// Returns a second pass over the calls that are left.
    pub(super) fn again(&self) -> Self {
        Self::new(self.source.clone(), self.left.clone(), self.until)
    }

    pub(super) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    /// Returns the number of entries before the last call that was passed.
    pub(super) const fn position(&self) -> u64 {
        self.left.end
    }

    /// Returns the place of the next call, or a later one if that has not been read.
    pub(super) fn next_place(&self) -> Place {
        match self.window.as_ref().and_then(|it| it.calls.last()) {
            Some(row) => Place::of(row, self.source.node),
            None => Place::after(self.until),
        }
    }

    /// Reads one block, or decides on one call. It skips the calls from `end` on.
    pub(super) fn advance(
        &mut self,
        selection: &Selection,
        end: Place,
        cache: &mut ReadCache,
        found: &mut Found,
    ) -> Result<Advance, ReadError> {
        let Self { source, left, until, entries, window: Some(window), ahead, query } = self else {
            return self.start(selection, end).map(|()| Advance::Read);
        };
        if !window.calls.is_empty() && source.has_outdated(window.block.1) {
            window.set_calls(source.last_of(left.start..window.block.0)?.rows.calls, left);
        }
        let Some(row) = window.calls.last() else {
            left.end = window.range.start;
            window.continued.split_off(&left.end);
            if left.start < left.end {
                let query = query.get_or_insert_with(|| selection.bloom_query());
                let count = |erased| selection.count_erased(erased);
                // The window has the progress in all later entries, which must not count twice.
                let narrowed = match source.last_matching(left, left.end, query, count)? {
                    Some(narrowed) => narrowed,
                    None => source.last_of(left.clone())?.into(),
                };
                // In a fleet, the other nodes' later calls then come first.
                *until = narrowed.until.min(*until);
                let erased = narrowed.erased;
                window.prepend(narrowed, left, selection);
                if erased > 0 {
                    found.skipped.erased += erased;
                    left.end = window.range.start;
                }
            }
            return Ok(Advance::Read);
        };
        let place = Place::of(row, source.node);
        let has_ended =
            || row.has_ended() || window.continued.get(&row.begin).is_some_and(Progress::has_ended);
        if !has_ended() && window.range.end < *entries && place < end && selection.may_have(row) {
            window.append(source.first_of(window.range.end..*entries)?, left.end, selection);
            return Ok(Advance::Read);
        }
        if place < end && ahead.make(&window.calls, selection, source) {
            return Ok(Advance::Read);
        }
        left.end = if place.time < selection.since() { left.start } else { place.begin };
        *until = place.time;
        let Some(mut row) = window.calls.pop().filter(|_| place < end) else {
            return Ok(Advance::Passed { place: end, has_read: false });
        };
        if let Some(decision) = ahead.take(row.begin) {
            found.add(decision);
            return Ok(Advance::Passed { place, has_read: false });
        }
        if let Some(progress) =
            (!row.has_ended()).then(|| window.continued.remove(&row.begin)).flatten()
        {
            selection.add(&mut row.progress, progress);
        }
        let gap = window.unsearched.remove(&row.begin);
        let has_read = selection.decide(row, gap, source, cache, found)?;
        ahead.reads += usize::from(has_read);
        Ok(Advance::Passed { place, has_read })
    }

    /// Reads the first block.
    pub(super) fn start(&mut self, selection: &Selection, end: Place) -> Result<(), ReadError> {
        if end.time < self.until {
            self.left.end = self.left.end.min(self.source.entries_until(end.time)?);
            self.until = end.time;
        }
        if !self.is_done() {
            let query = self.query.get_or_insert_with(|| selection.bloom_query());
            let first =
                match self.source.last_matching(&self.left, self.entries, query, |_| None)? {
                    Some(narrowed) => narrowed,
                    None => self.source.around_end(self.left.clone())?.into(),
                };
            let block = &first.block;
            let window = self.window.insert(Window {
                range: block.range.clone(),
                calls: Vec::new(),
                continued: BTreeMap::new(),
                block: (block.range.end, Instant::now()),
                unsearched: HashMap::new(),
            });
            window.prepend(first, &self.left, selection);
        }
        Ok(())
    }

    /// Skips the calls that are left.
    pub(super) const fn end(&mut self) {
        self.left.end = self.left.start;
    }
}

impl Window {
    fn prepend(&mut self, narrowed: Narrowed, left: &Range<u64>, selection: &Selection) {
        let Block { range, rows } = narrowed.block;
        self.unsearched = narrowed.unsearched;
        self.range.start = range.start;
        self.block.0 = range.end;
        self.set_calls(rows.calls, left);
        self.continue_with(rows.continued, selection);
    }

    fn set_calls(&mut self, mut calls: Vec<CallRow>, left: &Range<u64>) {
        // A block that is read again may have become part of a larger one.
        calls.retain(|it| left.contains(&it.begin) && it.begin >= self.range.start);
        self.calls = calls;
        self.block.1 = Instant::now();
    }

    /// Adds the block after the window, for the calls that began before the entry `position`.
    fn append(&mut self, Block { range, mut rows }: Block, position: u64, selection: &Selection) {
        self.range.end = range.end;
        rows.continued.split_off(&position);
        self.continue_with(rows.continued, selection);
    }

    fn continue_with(&mut self, continued: BTreeMap<u64, Progress>, selection: &Selection) {
        for (begin, progress) in continued {
            selection.add(self.continued.entry(begin).or_default(), progress);
        }
    }
}

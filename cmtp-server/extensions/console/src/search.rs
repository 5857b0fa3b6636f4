//! A search through the journals of all nodes, from the newest call to the oldest, in short steps.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client_door::Problem;
use cmtp_server_store::journal::Follower;

use crate::cursor::{Cursor, Place};
use crate::fleet::Fleet;
use crate::lookup::CallLookup;
use crate::missing::{Absence, MissingNode};
use crate::records::ReadCache;
use crate::scan::{Advance, Scan};
use crate::selection::{Found, Selection};
use crate::source::{ReadError, Source, unreadable};
use crate::worker;

/// A search in progress.
pub(super) struct Search {
    journal: Follower,
    selection: Arc<Selection>,
    fleet: Option<Fleet>,
    /// The scans that are not done. The one with the newest call is last.
    scans: Vec<Scan>,
    /// The calls from this place on have been searched.
    end: Place,
    /// The journal's count of erasures before anything was read.
    erasures: u64,
    /// The nodes of which it may lack calls.
    pub(super) missing: Vec<MissingNode>,
}

impl Search {
    /// Starts a search of the selection's period, or of its part before `cursor`. Also returns the cursor for the
    /// calls that are too new for it.
    pub(super) async fn start(
        lookup: &CallLookup,
        cursor: Option<Cursor>,
    ) -> Result<(Self, Cursor), Problem> {
        let search = Self::new(lookup, Vec::new());
        let own = lookup.own_source();
        let started = worker::run(lookup, move || search.open(own, cursor)).await??;
        lookup.check_is_whole(&started.0.missing)?;
        Ok(started)
    }

    /// Starts a search that merges `scans`.
    pub(super) fn new(lookup: &CallLookup, scans: Vec<Scan>) -> Self {
        let journal = lookup.summaries.journal.clone();
        let mut search = Self {
            erasures: journal.erasures(),
            journal,
            selection: Arc::clone(&lookup.selection),
            fleet: lookup.fleet.clone(),
            scans: Vec::new(),
            end: Place::after(u64::MAX),
            missing: Vec::new(),
        };
        search.set_scans(scans);
        search
    }

    fn open(mut self, own: Source, cursor: Option<Cursor>) -> Result<(Self, Cursor), Problem> {
        let first = match self.selection.since().checked_sub(1) {
            Some(time) => own.entries_until(time)?,
            None => 0,
        };
        self.end = self.selection.filter.until.map_or(self.end, Place::before);
        let Some(fleet) = self.fleet.clone() else {
            let end = cursor.map(|it| it.entries_in(&self.journal)).transpose()?;
            let scan = Scan::new(own, first..end.unwrap_or(u64::MAX), u64::MAX);
            let live = Cursor::at(&self.journal, scan.entries)?;
            self.set_scans(vec![scan]);
            return Ok((self, live));
        };
        let (place, missing) = cursor.map(|it| it.page()).transpose()?.unzip();
        self.end = place.into_iter().fold(self.end, Place::min);
        let own = Scan::new(own, first..u64::MAX, u64::MAX);
        let nodes = fleet.start_scans(own, &self.selection, self.end)?;
        self.set_scans(nodes.scans);
        self.missing = nodes.missing;
        for (node, reason) in missing.into_iter().flatten() {
            fleet.missing(node, reason).add_to(&mut self.missing);
        }
        Ok((self, nodes.live))
    }

    fn set_scans(&mut self, mut scans: Vec<Scan>) {
        scans.retain(|it| !it.is_done());
        scans.sort_by_key(Scan::next_place);
        self.scans = scans;
    }

    /// Returns a second search of the calls that are left.
    pub(super) fn again(&self) -> Self {
        let mut search = Self {
            journal: self.journal.clone(),
            selection: Arc::clone(&self.selection),
            fleet: self.fleet.clone(),
            scans: Vec::new(),
            erasures: self.journal.erasures(),
            missing: self.missing.clone(),
            end: self.end,
        };
        search.set_scans(self.scans.iter().map(Scan::again).collect());
        search
    }

    pub(super) const fn is_done(&self) -> bool {
        self.scans.is_empty()
    }

    /// Returns a value that changes whenever its cursor does.
    pub(super) fn progress(&self) -> (Place, Option<u64>) {
        (self.end, self.scans.last().filter(|_| self.fleet.is_none()).map(Scan::position))
    }

    /// Returns the cursor for the calls that are left, if any are, and the time that it has reached. Blocks.
    pub(super) fn cursor(&self) -> Result<Option<(Cursor, Option<u64>)>, Problem> {
        let Some(scan) = self.scans.last() else { return Ok(None) };
        if self.fleet.is_some() {
            return Ok(Some((Cursor::before(self.end, &self.missing), Some(self.end.time))));
        }
        let time = self.journal.stated_time(scan.position()).map_err(unreadable)?;
        Ok(Some((Cursor::at(&self.journal, scan.position())?, time)))
    }

    /// Takes the next [step](Self::step) in the viewer's turn.
    pub(super) async fn next(
        mut self,
        lookup: &CallLookup,
        limit: usize,
    ) -> Result<(Self, Found), Problem> {
        let (search, found) =
            worker::run(lookup, move || self.step(limit).map(|it| (self, it))).await??;
        lookup.check_is_whole(&search.missing)?;
        Ok((search, found))
    }

    /// Searches for a moment, or until it has listed `limit` calls. Blocks.
    pub(super) fn step(&mut self, limit: usize) -> Result<Found, ReadError> {
        let deadline = Instant::now() + STEP_TIME;
        let before = self.again();
        let mut found = Found::default();
        let mut cache = ReadCache::default();
        for count in 1_u64.. {
            if self.is_done() || found.calls.len() >= limit {
                break;
            }
            // Reading the clock takes longer than deciding on a row.
            let is_slow = self.advance(&mut cache, &mut found)? || count.is_multiple_of(64);
            if is_slow && Instant::now() >= deadline {
                break;
            }
        }
        // [LOK-11] A node MUST NOT send a row that it has read before an erasure.
        if self.erasures != self.journal.erasures() {
            *self = before.again();
            return Ok(Found::default());
        }
        Ok(found)
    }

    /// Advances the scan with the newest call. Returns whether that may have blocked.
    fn advance(&mut self, cache: &mut ReadCache, found: &mut Found) -> Result<bool, ReadError> {
        let Some(scan) = self.scans.last_mut() else { return Ok(false) };
        let mut has_blocked = true;
        match (scan.advance(&self.selection, self.end, cache, found), &self.fleet) {
            (Ok(Advance::Read), _) => {}
            (Ok(Advance::Passed { place, has_read }), _) => {
                self.end = place;
                has_blocked = has_read;
            }
            (Err(error), Some(fleet)) if error.is_damage() => {
                let node = scan.source.node.unwrap_or_default();
                fleet.missing(node, Absence::Damaged).add_to(&mut self.missing);
                scan.end();
            }
            (Err(error), _) => return Err(error),
        }
        if scan.is_done() {
            self.scans.pop();
        } else if let [others @ .., scan] = &self.scans[..] {
            let at = others.partition_point(|it| it.next_place() <= scan.next_place());
            self.scans[at..].rotate_right(1);
        }
        Ok(has_blocked)
    }
}

/// The time after which other users get their turn.
const STEP_TIME: Duration = Duration::from_millis(20);

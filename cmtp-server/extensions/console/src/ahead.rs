//! Decides on the next calls of a long search on all cores. Everything here blocks.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cmtp_base::parallel;
use cmtp_client_audit::summary::CallRow;
use parking_lot::Mutex;

use crate::records::ReadCache;
use crate::selection::{Found, Selection};
use crate::source::Source;

/// The decisions that a pass has not reached yet.
#[derive(Default)]
pub(super) struct Decisions {
    /// By the call's first entry.
    made: HashMap<u64, Found>,
    /// The first entry of the oldest call that was tried. Those that are not in `made` are left to the pass.
    tried: Option<u64>,
    /// The number of calls whose records were read, from the last ones that were tried on.
    pub(super) reads: usize,
}

impl Decisions {
    /// Decides on `calls` from the last one on, if the pass is long and has reached them. Returns whether it has.
    pub(super) fn make(
        &mut self,
        calls: &[CallRow],
        selection: &Selection,
        source: &Source,
    ) -> bool {
        let is_tried = calls.last().is_none_or(|row| self.tried.is_some_and(|it| it <= row.begin));
        if is_tried || self.reads < READS_MIN || !source.is_own() {
            return false;
        }
        let Some(_turn) = TURN.try_lock() else { return false };
        let deadline = Instant::now() + TIME_MAX;
        let decide_run = |run: &&[CallRow]| {
            let mut cache = ReadCache::ascending();
            let is_small =
                |row: &&CallRow| row.has_ended() && row.progress.stored_bytes <= STORED_MAX;
            let rows = run.iter().filter(is_small).take_while(|_| Instant::now() < deadline);
            // The pass meets an error again, and reports it.
            Vec::from_iter(rows.map_while(|row| {
                let mut found = Found::default();
                let has_read =
                    selection.decide(row.clone(), None, source, &mut cache, &mut found).ok()?;
                Some((row.begin, found, has_read))
            }))
        };
        let runs = Vec::from_iter(calls.rchunks(RUN_CALLS));
        self.reads = 0;
        self.made.clear();
        for (begin, found, has_read) in parallel::map(&runs, decide_run).into_iter().flatten() {
            self.reads += usize::from(has_read);
            self.made.insert(begin, found);
        }
        self.tried = self.made.keys().min().copied().or(calls.first().map(|row| row.begin));
        true
    }

    /// Takes the decision on the call that begins at the entry `begin`.
    pub(super) fn take(&mut self, begin: u64) -> Option<Found> {
        self.made.remove(&begin)
    }
}

/// One search at a time uses all cores, because each thread may unpack a large body.
static TURN: Mutex<()> = Mutex::new(());
/// With fewer reads, a search has filled its page, or its rows decide on most calls.
const READS_MIN: usize = 64;
/// The calls that one thread reads in the order of the file.
const RUN_CALLS: usize = 96;
/// Several large calls at once would multiply a search's memory.
const STORED_MAX: u64 = 256 << 10;
/// Two cores decide on a block of ordinary calls in half of this.
const TIME_MAX: Duration = Duration::from_millis(40);

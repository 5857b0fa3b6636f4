//! Searches the text of the next commits on all cores, before a [`Scan`] reaches them.

use std::collections::HashMap;

use cmtp_base::parallel;
use cmtp_codec::journal::Commit;

use crate::search::Scan;
use crate::text::Searched;

#[doc(hidden)]
impl Scan<'_> {
    /// Returns whether [`Self::search_ahead`] should get another commit after `commits`, which have `bytes` in all.
    pub fn wants_more(&self, commits: &[Commit], bytes: usize) -> bool {
        self.searches_all_text()
            && bytes < AHEAD_BYTES
            && commits.last().is_none_or(|it| !self.filter.ends_before(it.time))
    }

    /// Searches the messages that are wholly within `commits`, all of whose records must be pushed next.
    pub fn search_ahead(&mut self, commits: &[Commit]) {
        if self.searches_all_text() && commits.len() > 1 {
            let runs = Vec::from_iter(commits.chunks(commits.len().div_ceil(RUNS)));
            self.ahead =
                parallel::map(&runs, |run| self.search_run(run)).into_iter().flatten().collect();
        }
    }

    /// A filter for the sender leaves little text to search.
    fn searches_all_text(&self) -> bool {
        let filter = self.filter;
        let has_sender = filter.user.is_some() || filter.caller.is_some() || filter.peer.is_some();
        self.text.is_some() && !has_sender && filter.member.is_empty() && parallel::threads() > 1
    }

    /// Returns the results for the messages that begin and end in `run`, by their first entry.
    fn search_run(&self, run: &[Commit]) -> HashMap<u64, Searched> {
        let records = || run.iter().flat_map(|commit| (commit.first..).zip(&commit.pieces));
        let first = run.first().map_or(0, |commit| commit.first);
        let ends = records().filter(|(_, it)| it.entry.is_of_message() && it.entry.ends_message());
        let mut results: HashMap<u64, Searched> = ends
            .filter(|(_, it)| it.begin >= first)
            .map(|(_, it)| (it.begin, Searched::default()))
            .collect();
        let Some(mut search) = self.text.as_ref().map(|it| it.again()) else { return results };
        for (index, record) in records().filter(|(_, it)| it.entry.is_of_message()) {
            if record.begin == index && !self.filter.is_in_period(record.entry.time) {
                results.remove(&index);
            } else if let Some(result) = results.get_mut(&record.begin) {
                let Searched { is_found, gap } = search.search(index, record, None);
                *result = Searched { is_found: is_found || result.is_found, gap };
            }
        }
        results
    }
}

/// About 1,500 calls of 2 kB, which take one core 30 ms.
const AHEAD_BYTES: usize = 4 << 20;
/// Enough to keep eight cores busy. A message that spans two runs is left to the scan.
const RUNS: usize = 16;

//! Selection of a journal's requests, for `cmtp audit search` and `cmtpd erase`. Nothing here is
//! verified.
//!
//! A [`Scan`] turns records into [`Request`]s, and a [`Filter`] decides on each. A request that can't
//! be read far enough is neither a match nor a miss, and [`Request::unsearched`] says why.
//! [`search`] does both for a whole journal or a fleet, and sums up what it could not search.

mod credentials;
pub mod csv;
mod erasure;
mod filter;
mod hints;
mod pass;
mod request;
mod row;
mod skip;
mod target;
mod unsearched;

use std::collections::{BTreeMap, HashMap};

use cmtp_base::parallel;
use cmtp_codec::journal::{Commit, Record};
pub use cmtp_view::Extent;
use cmtp_view::{SearchBudget, SearchGap, TextSearch};

pub use crate::search::credentials::{CredentialSearch, UserCredentials};
pub use crate::search::erasure::ErasureMatch;
pub use crate::search::filter::{BadFilter, Filter, micros};
pub use crate::search::hints::Hint;
pub(super) use crate::search::hints::user_name;
pub use crate::search::pass::{CommitSource, Listed, Listing, MissingEntries, Summary, search};
pub(super) use crate::search::request::outcome;
pub use crate::search::request::{Content, Direction, Names, Request};
pub use crate::search::row::COLUMNS;
pub use crate::search::target::TargetPattern;
pub(super) use crate::search::target::compared_targets;
pub use crate::search::unsearched::{Unsearched, UnsearchedGroup};
use crate::text::{RecordSearch, Searched};

/// One pass over the records of one journal.
pub struct Scan<'a> {
    filter: &'a Filter,
    has_keys: bool,
    names: Names,
    text: Option<RecordSearch<'a>>,
    /// Whether the text may also be the sender's ID.
    searches_sender: bool,
    /// The requests in the period that have not ended, by their first entry.
    open: BTreeMap<u64, Request>,
    /// The results of [`Self::search_ahead`], by a message's first entry.
    ahead: HashMap<u64, Searched>,
}

impl<'a> Scan<'a> {
    /// Starts at the first entry. `has_keys` is whether the journal was opened with its record keys.
    pub fn new(filter: &'a Filter, has_keys: bool) -> Self {
        let extent = filter.extent.unwrap_or_default();
        let text = filter
            .text
            .as_deref()
            .map(|text| RecordSearch::new(text).only_content().extent(extent));
        let text = if filter.ignore_case { text.map(RecordSearch::ignore_case) } else { text };
        Self {
            filter,
            has_keys,
            names: Names::default(),
            text,
            searches_sender: true,
            open: BTreeMap::new(),
            ahead: HashMap::new(),
        }
    }

    /// Reads the record at `index`. Returns the request that it ends, if that began in the filter's
    /// period.
    ///
    /// `is_expired` says whether retention removed the record. It is called only for a record without
    /// keys.
    pub fn push(
        &mut self,
        index: u64,
        record: &Record,
        is_expired: impl FnOnce() -> bool,
    ) -> Option<Request> {
        self.names.learn(index, record);
        if !record.entry.is_of_message() {
            return None;
        }
        let mut request = if record.begin != index {
            let mut request = self.open.remove(&record.begin)?;
            request.extend(index, record);
            request
        } else if self.filter.is_in_period(record.entry.time) {
            let content = Content::of(record, self.has_keys, is_expired);
            Request::new(index, record, &self.names, content)
        } else {
            return None;
        };
        if let Some(searched) = self.ahead.get_mut(&record.begin) {
            if record.entry.ends_message() {
                request.add_searched(std::mem::take(searched));
            }
        } else if let Some(text) = &mut self.text
            // Decoding takes most of the time, so it is skipped for other callers.
            && !self.filter.excludes_sender(&request)
        {
            // [WHD-11] The search needs a field's secret, to mask its repetitions.
            let is_decoded = record.begin == index
                && request.content == Content::Readable
                && !request.has_masked_field;
            let searched = text.search(index, record, is_decoded.then_some(&request.links));
            request.add_searched(searched);
        }
        if record.entry.ends_message() {
            return Some(self.with_sender(request));
        }
        self.open.insert(request.begin, request);
        None
    }

    /// Returns whether no record from `time` on can belong to a request in the period.
    pub fn is_past(&self, time: u64) -> bool {
        // [JRN-8] Entry times do not decrease.
        self.open.is_empty() && self.filter.ends_before(time)
    }

    /// Returns the requests that have not ended, as far as the journal has them.
    pub fn finish(mut self) -> Vec<Request> {
        if let Some(text) = &mut self.text {
            for (begin, request) in &mut self.open {
                request.add_searched(text.close(*begin));
            }
        }
        std::mem::take(&mut self.open).into_values().map(|it| self.with_sender(it)).collect()
    }

    fn with_sender(&self, mut request: Request) -> Request {
        if self.searches_sender && self.filter.has_text_of_sender(&request) {
            request.gap = Some(SearchGap::InUser);
        }
        request
    }
}

#[doc(hidden)]
impl<'a> Scan<'a> {
    /// Limits the bytes that the search for text decodes, in all messages together.
    #[must_use]
    pub fn within(self, budget: SearchBudget) -> Self {
        Self { text: self.text.map(|text| text.within(budget)), ..self }
    }

    /// Compiles the filter's text only if `compiled` is empty, and leaves the result there for the next scan.
    #[must_use]
    pub fn reusing(self, compiled: &mut Option<TextSearch>) -> Self {
        Self { text: self.text.map(|text| text.reusing(compiled)), ..self }
    }

    /// Ignores the IDs of the user and of the caller. The console must not reveal a user's DID.
    #[must_use]
    pub fn without_sender(self) -> Self {
        Self { searches_sender: false, ..self }
    }

    /// Lets the text also match the whole name of a header.
    #[must_use]
    pub fn with_header_names(self) -> Self {
        Self { text: self.text.map(RecordSearch::with_header_names), ..self }
    }

    /// Also finds the secrets that the journal has in clear, so that they can be erased.
    #[must_use]
    pub fn with_secrets(self) -> Self {
        Self { text: self.text.map(RecordSearch::with_secrets), ..self }
    }

    /// Returns whether [`Self::search_ahead`] should get another commit after `commits`, which have `bytes` in all.
    pub fn wants_more(&self, commits: &[Commit], bytes: usize) -> bool {
        self.searches_all_text()
            && bytes < AHEAD_BYTES
            && commits.last().is_none_or(|it| !self.filter.ends_before(it.time))
    }

    /// Searches the messages that are wholly within `commits` on all cores. All of their records must be
    /// pushed next.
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
                let Searched { is_found, is_masked, gap } = search.search(index, record, None);
                result.is_found |= is_found;
                result.is_masked |= is_masked;
                result.gap = gap;
            }
        }
        results
    }
}

/// About 1,500 calls of 2 kB, which take one core 30 ms.
const AHEAD_BYTES: usize = 4 << 20;
/// Enough to keep eight cores busy. A message that spans two runs is left to the scan.
const RUNS: usize = 16;

//! The search through the records of one call. Everything here blocks.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cmtp_client_audit::search::{Content, Filter, Scan};
use cmtp_client_audit::summary::CallRow;
use cmtp_client_audit::summary::bloom::SEARCHED_ENTRIES_MAX;
use cmtp_codec::journal::{Commit, Record};
use cmtp_view::{Extent, SearchBudget, TextSearch};

use crate::source::{ReadError, Source};
use crate::words::Word;

/// The records of one call, and the work that all searches through them may take together.
pub(super) struct Records<'a> {
    row: &'a CallRow,
    source: &'a Source,
    cache: &'a mut ReadCache,
    budget: SearchBudget,
}

/// The result of a search through one call.
#[derive(PartialEq, Eq)]
pub(super) enum Verdict {
    Match,
    Miss,
    /// It may match, and was not fully searched for this reason.
    Unsearched(String),
}

/// The results of earlier calls' work that later calls can use.
#[derive(Default)]
pub(super) struct ReadCache {
    /// The commits that were read last, with their nodes. Many calls share one.
    commits: VecDeque<(Option<u32>, Arc<Commit>)>,
    /// The compiled search for each text.
    texts: Vec<CompiledText>,
    is_ascending: bool,
}

struct CompiledText {
    text: String,
    ignores_case: bool,
    extent: Option<Extent>,
    search: Option<TextSearch>,
}

impl<'a> Records<'a> {
    /// The entries of `row` must be in order. Once `is_stopped` is set, a search soon ends, with any verdict.
    pub(super) fn new(
        row: &'a CallRow,
        source: &'a Source,
        cache: &'a mut ReadCache,
        is_stopped: &Arc<AtomicBool>,
    ) -> Self {
        Self { row, source, cache, budget: SearchBudget::new(DECODED_MAX, Arc::clone(is_stopped)) }
    }

    /// Applies `filter`, as `cmtp audit search` does.
    pub(super) fn apply(&mut self, filter: &Filter) -> Result<Verdict, ReadError> {
        self.search(filter, Scan::new(filter, true))
    }

    /// Searches the content and the names of the headers for `word`, in upper and lower case.
    pub(super) fn find(&mut self, word: &Word) -> Result<Verdict, ReadError> {
        if let Some(status) = word.status.as_ref().filter(|it| self.row.entry_matches(it))
            && self.apply(status)? == Verdict::Match
        {
            return Ok(Verdict::Match);
        }
        let mut filter = Filter::default();
        filter.text = Some(word.text.clone());
        filter.extent = Some(word.extent);
        filter.ignore_case = true;
        self.search(&filter, Scan::new(&filter, true).with_header_names())
    }

    fn search(&mut self, filter: &Filter, scan: Scan<'_>) -> Result<Verdict, ReadError> {
        let entries = &self.row.progress.entries;
        let entries_max = searched_entries(filter.text.is_some() || filter.status.is_some());
        let mut scan = scan.without_sender().within(self.budget.clone());
        if let Some(text) = &filter.text {
            scan = scan.reusing(self.cache.compiled(text, filter));
        }
        let mut ended = None;
        let mut left = Some(SEARCHED_MAX);
        for &index in entries.iter().take(entries_max) {
            let record = self.cache.record(self.source, index)?;
            left = left.and_then(|left| left.checked_sub(record.hidden.size()));
            if left.is_none() && index != self.row.begin {
                break;
            }
            self.budget.add_for_stored(record.hidden.size());
            ended = scan.push(index, record, || false);
        }
        let is_whole = ended.is_some() || left.is_some() && entries.len() <= entries_max;
        let request = ended.or_else(|| scan.finish().pop()).ok_or_else(not_found)?;
        Ok(match filter.matches(&request) {
            Some(true) => Verdict::Match,
            Some(false) if is_whole || filter.text.is_none() => Verdict::Miss,
            Some(false) => Verdict::Unsearched(format!(
                "the console searches only the first {} MiB or {SEARCHED_ENTRIES_MAX} entries of a call; use `cmtp audit search`",
                SEARCHED_MAX >> 20
            )),
            // The search notices the erasure, and starts again.
            None if request.content == Content::Forgotten => Verdict::Miss,
            None => Verdict::Unsearched(request.unsearched()),
        })
    }
}

impl Verdict {
    /// Returns the verdict if `other` must match too. It is not evaluated after a miss.
    pub(super) fn and(
        self,
        other: impl FnOnce() -> Result<Self, ReadError>,
    ) -> Result<Self, ReadError> {
        if self == Self::Miss {
            return Ok(self);
        }
        other().map(|other| if other == Self::Match { self } else { other })
    }
}

impl ReadCache {
    /// Returns a cache for a pass in the order of the file, which reads the following commits too.
    pub(super) fn ascending() -> Self {
        Self { is_ascending: true, ..Self::default() }
    }

    fn record(&mut self, source: &Source, index: u64) -> Result<&Record, ReadError> {
        let offset = |(node, commit): &(Option<u32>, Arc<Commit>)| {
            let offset = usize::try_from(index.checked_sub(commit.first)?).ok()?;
            (*node == source.node && offset < commit.pieces.len()).then_some(offset)
        };
        if !self.commits.iter().any(|it| offset(it).is_some()) {
            if self.commits.iter().map(|it| it.1.size()).sum::<usize>() > CACHED_BYTES {
                self.commits.clear();
            }
            if self.is_ascending {
                for commit in source.commits_from(index, RANGE_BYTES) {
                    self.commits.push_front((source.node, Arc::new(commit)));
                }
            } else {
                self.commits.truncate(CACHED_COMMITS);
            }
            if !self.commits.iter().any(|it| offset(it).is_some()) {
                self.commits.push_front((source.node, source.commit(index)?));
            }
        }
        self.commits.iter().find_map(|it| it.1.pieces.get(offset(it)?)).ok_or_else(not_found)
    }

    fn compiled(&mut self, text: &str, filter: &Filter) -> &mut Option<TextSearch> {
        let &Filter { ignore_case: ignores_case, extent, .. } = filter;
        let is_same = |it: &CompiledText| {
            it.text == text && it.ignores_case == ignores_case && it.extent == extent
        };
        let position = self.texts.iter().position(is_same).unwrap_or_else(|| {
            self.texts.push(CompiledText {
                text: text.to_owned(),
                ignores_case,
                extent,
                search: None,
            });
            self.texts.len() - 1
        });
        &mut self.texts[position].search
    }
}

fn not_found() -> ReadError {
    ReadError::Own(io::ErrorKind::NotFound.into())
}

/// Returns how many of a call's entries a search reads at most. Only text and the status can be in a later one.
pub(super) const fn searched_entries(needs_later: bool) -> usize {
    if needs_later { SEARCHED_ENTRIES_MAX } else { 1 }
}

/// The stored bytes of a call that are searched, which takes about a second.
const SEARCHED_MAX: usize = 64 << 20;
/// The decoded bytes of a call that are searched, besides an allowance for each stored one.
const DECODED_MAX: usize = 64 << 20;
const CACHED_COMMITS: usize = 3;
const CACHED_BYTES: usize = 1 << 20;
/// The bytes that a pass in the order of the file reads at once.
const RANGE_BYTES: usize = 64 << 10;

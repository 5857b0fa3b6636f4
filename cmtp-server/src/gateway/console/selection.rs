//! The decision on one call: whether a viewer may see it, and whether it matches their filters.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use cmtp_client::audit::search::{Content, Filter, Scan};
use cmtp_client::audit::summary::{CallRow, Progress, Sender};
use cmtp_codec::journal::{Commit, Record};

use crate::gateway::console::cursor::CallName;
use crate::gateway::console::source::{ReadError, Source};
use crate::gateway::console::tab::Tab;

/// The calls that a look is for.
pub(super) struct Selection {
    pub(super) tab: Tab,
    pub(super) filter: Filter,
    /// Unlike the filter's, it selects no call with a user, because a list does not reveal a user's DID.
    pub(super) caller: Option<Sender>,
    pub(super) trace: Option<[u8; 16]>,
    pub(super) is_owner: bool,
    /// Set below `my`.
    pub(super) own: Option<Own>,
}

/// The user whose calls are the only ones that a look may show.
pub(super) struct Own {
    pub(super) user: String,
    /// An earlier call with the user's name was another key's.
    pub(super) since: u64,
}

/// The results of a part of a search, in the order in which it has met them.
#[derive(Default)]
pub(super) struct Found {
    pub(super) calls: Vec<Listed>,
    pub(super) skipped: Skipped,
}

/// A call that matches, or that may match.
pub(super) struct Listed {
    pub(super) row: CallRow,
    /// The number of its node in a fleet.
    pub(super) node: Option<u32>,
    /// The reason that it was not fully searched, unless it matches.
    pub(super) unsearched: Option<String>,
}

/// The numbers of messages of which too little is left to know their API.
#[derive(Clone, Copy, Default)]
pub(super) struct Skipped {
    /// [LOK-5] Erased and expired ones. It stays 0 below `my`, because they may be other users'.
    pub(super) erased: u64,
    pub(super) damaged: u64,
}

/// The commits that were read last, with their nodes. Many calls share one.
#[derive(Default)]
pub(super) struct Commits(VecDeque<(Option<u32>, Arc<Commit>)>);

impl Selection {
    /// Returns a time that no selected call precedes.
    pub(super) fn since(&self) -> u64 {
        self.filter.since.max(self.own.as_ref().map(|own| own.since)).unwrap_or(0)
    }

    /// Returns whether the first record of a call leaves it possible that it is selected, or skipped.
    pub(super) fn may_have(&self, row: &CallRow) -> bool {
        let Filter { since, until, user, .. } = &self.filter;
        if since.is_some_and(|it| row.time < it) || until.is_some_and(|it| row.time >= it) {
            return false;
        }
        if !self.tab.has(row) {
            return false;
        }
        let Some(start) = &row.start else { return row.is_damaged || self.own.is_none() };
        let is_own = |own: &Own| {
            matches!(&start.sender, Sender::OfListener(id) if *id == own.user)
                && start.sent >= own.since
        };
        let may_be_of =
            |user: &String| matches!(start.sender, Sender::Unnamed(_)) || row.has_user(user);
        self.trace.is_none_or(|it| start.trace == Some(it))
            && self.caller.as_ref().is_none_or(|it| start.sender == *it)
            && (self.is_owner || !self.tab.needs_owner(start))
            && self.own.as_ref().is_none_or(is_own)
            && user.as_ref().is_none_or(may_be_of)
    }

    /// Adds `more` to `progress`, but keeps only the entries that a search would read. A stream has no bound.
    pub(super) fn add(&self, progress: &mut Progress, more: Progress) {
        progress.add(more);
        let kept = self.searched_entries() + 1;
        if progress.entries.len() > kept {
            progress.entries.select_nth_unstable(kept);
            progress.entries.truncate(kept);
        }
    }

    /// Adds a call to `found` if it is selected. `row` must have all of its progress so far. Returns whether
    /// it has read the call's records, and so has blocked.
    pub(super) fn decide(
        &self,
        mut row: CallRow,
        source: &Source,
        commits: &mut Commits,
        found: &mut Found,
    ) -> Result<bool, ReadError> {
        if !self.may_have(&row) {
            return Ok(false);
        }
        if row.start.is_none() {
            let count =
                if row.is_damaged { &mut found.skipped.damaged } else { &mut found.skipped.erased };
            *count += u64::from(self.filter.matches_row_entry(&row));
            return Ok(false);
        }
        let Some(rest) = self.filter.after_row(self.tab.api(), &row) else { return Ok(false) };
        // Outside an API, a path alone does not say what was called.
        if let Some(start) = row.start.as_mut().filter(|_| self.tab.api().is_none()) {
            start.path =
                start.target.take().unwrap_or_else(|| format!("{}{}", start.api, start.path));
        }
        if rest.needs_keys().is_none() {
            found.calls.push(Listed { row, node: source.node, unsearched: None });
            return Ok(false);
        }
        let decided = search_records(&rest, &mut row, self.searched_entries(), source, commits)?;
        if decided != Ok(false) {
            found.calls.push(Listed { row, node: source.node, unsearched: decided.err() });
        }
        Ok(true)
    }

    /// Returns how many of a call's entries a search reads at most. Only text can be in a later one.
    const fn searched_entries(&self) -> usize {
        if self.filter.text.is_some() { SEARCHED_ENTRIES_MAX } else { 1 }
    }
}

impl Listed {
    pub(super) const fn name(&self) -> CallName {
        CallName::of(&self.row, self.node)
    }
}

impl Skipped {
    pub(super) const fn add(&mut self, other: Self) {
        self.erased += other.erased;
        self.damaged += other.damaged;
    }
}

impl Commits {
    fn record(&mut self, source: &Source, index: u64) -> Result<&Record, ReadError> {
        let offset = |(node, commit): &(Option<u32>, Arc<Commit>)| {
            let offset = usize::try_from(index.checked_sub(commit.first)?).ok()?;
            (*node == source.node && offset < commit.pieces.len()).then_some(offset)
        };
        if !self.0.iter().any(|it| offset(it).is_some()) {
            let is_large = self.0.iter().map(|it| it.1.size()).sum::<usize>() > CACHED_BYTES;
            self.0.truncate(if is_large { 0 } else { CACHED_COMMITS });
            self.0.push_front((source.node, source.commit(index)?));
        }
        self.0.iter().find_map(|it| it.1.pieces.get(offset(it)?)).ok_or_else(not_found)
    }
}

fn not_found() -> ReadError {
    ReadError::Own(io::ErrorKind::NotFound.into())
}

/// Applies `filter` to the records of a call, as `cmtp audit search` does. The inner error is the reason
/// that it can't decide.
fn search_records(
    filter: &Filter,
    row: &mut CallRow,
    entries_max: usize,
    source: &Source,
    commits: &mut Commits,
) -> Result<Result<bool, String>, ReadError> {
    row.progress.entries.sort_unstable();
    let mut scan = Scan::new(filter, true);
    let mut ended = None;
    let mut left = Some(SEARCHED_MAX);
    for &index in row.progress.entries.iter().take(entries_max) {
        let record = commits.record(source, index)?;
        left = left.and_then(|left| left.checked_sub(record.hidden.size()));
        if left.is_none() && index != row.begin {
            break;
        }
        ended = scan.push(index, record, || false);
    }
    let is_whole = ended.is_some() || left.is_some() && row.progress.entries.len() <= entries_max;
    let request = ended.or_else(|| scan.finish().pop()).ok_or_else(not_found)?;
    Ok(match filter.matches(&request) {
        Some(true) => Ok(true),
        Some(false) if is_whole || filter.text.is_none() => Ok(false),
        Some(false) => Err(format!(
            "the console searches only the first {} MiB or {SEARCHED_ENTRIES_MAX} entries of a call; use `cmtp audit search`",
            SEARCHED_MAX >> 20
        )),
        // The search notices the erasure, and starts again.
        None if request.content == Content::Forgotten => Ok(false),
        None => Err(request.unsearched()),
    })
}

/// All searches share one thread, which one call must not occupy for more than about a second.
const SEARCHED_MAX: usize = 64 << 20;
const SEARCHED_ENTRIES_MAX: usize = 16_384;
const CACHED_COMMITS: usize = 3;
const CACHED_BYTES: usize = 1 << 20;

//! The decision on one call: whether a viewer may see it, and whether it matches their filters.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cmtp_client_audit::search::Filter;
use cmtp_client_audit::summary::bloom::{BloomQuery, ErasedCalls, Fact};
use cmtp_client_audit::summary::{CallRow, Progress, Sender};
use cmtp_spec::{Status, binding};

use crate::cursor::CallName;
use crate::records::{ReadCache, Records, Verdict, searched_entries};
use crate::source::{ReadError, Source};
use crate::tab::Tab;
use crate::words::Word;

/// The calls that a look is for.
pub(super) struct Selection {
    pub(super) tab: Tab,
    pub(super) filter: Filter,
    /// Unlike the filter's, it selects no call with a user, because a list does not reveal a user's DID.
    pub(super) caller: Option<Sender>,
    pub(super) trace: Option<[u8; 16]>,
    /// The words that must all match.
    pub(super) words: Vec<Word>,
    pub(super) unsearched: Unsearched,
    pub(super) is_owner: bool,
    /// Set below `my`.
    pub(super) own: Option<Own>,
    /// Set once nobody waits for the result.
    pub(super) is_stopped: Arc<AtomicBool>,
}

/// The treatment of the calls that may match, but were not fully searched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unsearched {
    /// They are listed beside the matches.
    Listed,
    Counted,
    /// They are listed in place of the matches.
    Only,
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

/// The numbers of messages that may match, and that a result does not list.
#[derive(Clone, Copy, Default)]
pub(super) struct Skipped {
    /// [LOK-5] Erased and expired ones, of any tab. It stays 0 below `my`, because they may be other users'.
    pub(super) erased: u64,
    /// Damaged ones, of any tab.
    pub(super) damaged: u64,
    pub(super) unsearched: u64,
}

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

    /// [LOK-20] Returns conditions that each selected call meets.
    pub(super) fn bloom_query(&self) -> BloomQuery {
        if let Some(own) = &self.own {
            // Otherwise the time of a search would reveal which texts other users' calls have.
            let mut query = BloomQuery::default();
            query.require(&[], &[Fact::Sender(&own.user)]);
            return query;
        }
        let mut query = BloomQuery::of(&self.filter);
        if let Some(Sender::Key(did)) = &self.caller {
            query.require(&[], &[Fact::Sender(did)]);
        }
        query.require(&[], self.trace.as_ref().map(Fact::Trace).as_slice());
        self.words.iter().for_each(|word| word.require(&mut query));
        query
    }

    /// Returns whether it reads every call for a text that the Bloom filters can't rule out.
    pub(super) fn scans_for_text(&self) -> bool {
        (self.filter.text.is_some() || !self.words.is_empty()) && self.bloom_query().is_empty()
    }

    /// Returns how many of a range's `erased` calls [`Self::decide`] would count, unless that depends on their rows.
    pub(super) fn count_erased(&self, erased: ErasedCalls) -> Option<u64> {
        let Filter { since, until, status, id, writes, .. } = &self.filter;
        if self.own.is_some() {
            return Some(0);
        }
        let is_in_period = since.is_none_or(|it| it <= erased.first_time)
            && until.is_none_or(|it| erased.last_time < it);
        let count = if self.tab.api().is_some() { erased.for_apis } else { erased.all };
        (is_in_period && status.is_none() && id.is_none() && !writes).then_some(count)
    }

    /// Adds `more` to `progress`, but keeps only the entries that a search would read. A stream has no bound.
    pub(super) fn add(&self, progress: &mut Progress, more: Progress) {
        progress.add(more);
        let Filter { text, status, .. } = &self.filter;
        let kept =
            searched_entries(text.is_some() || status.is_some() || !self.words.is_empty()) + 1;
        if progress.entries.len() > kept {
            progress.entries.select_nth_unstable(kept);
            progress.entries.truncate(kept);
        }
    }

    /// Adds a call to `found` if it is selected. `row` must have all of its progress so far. Returns whether
    /// it has read the call's records, and so has blocked.
    ///
    /// With a `gap`, the call fails [`Self::bloom_query`], and can't be fully searched for that reason.
    pub(super) fn decide(
        &self,
        mut row: CallRow,
        gap: Option<String>,
        source: &Source,
        cache: &mut ReadCache,
        found: &mut Found,
    ) -> Result<bool, ReadError> {
        if !self.may_have(&row) {
            return Ok(false);
        }
        if row.start.is_none() {
            let count =
                if row.is_damaged { &mut found.skipped.damaged } else { &mut found.skipped.erased };
            *count += u64::from(row.entry_matches(&self.filter));
            return Ok(false);
        }
        let Some(rest) = row.remaining_filter(&self.filter, self.tab.api()) else {
            return Ok(false);
        };
        if let Some(start) = row.start.as_mut().filter(|_| self.tab.api().is_none()) {
            start.path = start.full_path();
            start.target = None;
        }
        let words = Vec::from_iter(self.words.iter().filter(|it| !it.is_in_row(&row)));
        let has_rest = rest.needs_keys().is_some() || rest.status.is_some();
        // `needs_keys` names the text last. If the row has passed all else, the call lacks a text.
        let gap = gap.filter(|_| rest.needs_keys().map_or(!words.is_empty(), |it| it == "--text"));
        let gap = gap.filter(|_| rest.status.is_none());
        let needs_records = gap.is_none() && (has_rest || !words.is_empty());
        let mut verdict = gap.map_or(Verdict::Match, Verdict::Unsearched);
        if needs_records {
            row.progress.entries.sort_unstable();
            let mut records = Records::new(&row, source, cache, &self.is_stopped);
            if has_rest {
                verdict = records.apply(&rest)?;
            }
            for word in words {
                verdict = verdict
                    .and(|| Ok(self.unless_download(records.find(word)?, &word.text, &row)))?;
            }
        }
        let list = |unsearched| found.calls.push(Listed { row, node: source.node, unsearched });
        // [LOK-18]
        match (verdict, self.unsearched) {
            (Verdict::Miss, _) | (Verdict::Match, Unsearched::Only) => {}
            (Verdict::Match, _) => list(None),
            (Verdict::Unsearched(_), Unsearched::Counted) => found.skipped.unsearched += 1,
            (Verdict::Unsearched(reason), _) => list(Some(reason)),
        }
        Ok(needs_records)
    }

    /// Returns the `verdict` on `word`, unless `row` is a look at a download that may have had what the word names.
    /// A look has only its filters, and not its results.
    fn unless_download(&self, verdict: Verdict, word: &str, row: &CallRow) -> Verdict {
        let is_look =
            self.tab.name() == binding::CONSOLE_API && row.entry_status() < Status::BAD_REQUEST;
        let Some(start) = row.start.as_ref().filter(|_| is_look && verdict == Verdict::Miss) else {
            return verdict;
        };
        let (path, query) = start.path.split_once('?').unwrap_or((&start.path, ""));
        let has = |start: &str| query.split('&').any(|it| it.starts_with(start));
        let names_user = has("user=") || has("caller=") || path.split('/').nth(2) == Some("my");
        // Any other word may be in the calls of each user.
        let is_user = word.starts_with("did:") || !word.starts_with('/') && word.contains('/');
        match row.is_download_look() && !(names_user && is_user) {
            true => Verdict::Unsearched(
                "the journal does not record which calls a download had".to_owned(),
            ),
            false => verdict,
        }
    }
}

impl Found {
    pub(super) fn add(&mut self, other: Self) {
        self.calls.extend(other.calls);
        self.skipped.add(other.skipped);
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
        self.unsearched += other.unsearched;
    }
}

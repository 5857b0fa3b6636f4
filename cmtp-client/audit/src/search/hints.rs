//! Hints at the requests that a search may have been meant to find.

use std::collections::BTreeSet;

use cmtp_base::clock;
use cmtp_codec::Entry;
use cmtp_codec::journal::Record;
use cmtp_codec::team::Naming;
use cmtp_spec::EntryType;

use crate::search::filter::Filter;
use crate::search::request::Request;

/// A likely reason that a search has missed requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hint {
    /// No member has had a name of the filter.
    UnknownMember {
        /// The filter's name.
        typed: String,
        /// A member's name that differs only in case.
        similar: Option<String>,
    },
    /// No request has the filter's user, but this user has the same name from another source, or in
    /// another case.
    SimilarUser(String),
    /// The node was restored in the period. Calls before this time, in microseconds since 1970, may be lost.
    Restored(u64),
    /// [JRN-8] The journal has reached this time, which is in the future. Later requests are dated no earlier.
    Postdated(u64),
    /// The filter asks for status 401, but a call without valid credentials is not journalled.
    NotJournalled,
    /// This many requests were left out because they are below a target of the filter.
    Below(usize),
    /// No request has a target of the filter.
    UnknownTarget {
        /// The first target that ends with one of the filter's.
        longer: Option<String>,
    },
}

/// The near misses of a search.
pub(super) struct Hints<'a> {
    filter: &'a Filter,
    /// The filter for the targets below those of `filter`.
    below: Option<Filter>,
    requests_below: usize,
    /// The filter for the targets alone, until a request has matched it.
    unseen_targets: Option<Filter>,
    /// The first target that ends with a value of `--target`.
    longer_target: Option<String>,
    /// Every name that a member has had. It is empty without `--member`.
    names: BTreeSet<String>,
    /// The users whose names resemble that of `--user`, including that user.
    similar_users: BTreeSet<String>,
    /// The time of the previous record, other than a note that a restore may have written.
    last_time: u64,
    /// The greatest time of any record. In a fleet, another node may have written the last one.
    latest_time: u64,
    restores: Vec<u64>,
}

impl<'a> Hints<'a> {
    pub(super) fn new(filter: &'a Filter) -> Self {
        let below = filter.below();
        let unseen_targets = (!filter.target.is_empty()).then(|| filter.only_targets());
        Self {
            filter,
            below,
            requests_below: 0,
            unseen_targets,
            longer_target: None,
            names: BTreeSet::new(),
            similar_users: BTreeSet::new(),
            last_time: 0,
            latest_time: 0,
            restores: Vec::new(),
        }
    }

    pub(super) fn learn(&mut self, index: u64, record: &Record) {
        let Entry { entry_type, time, .. } = record.entry;
        let before = self.last_time;
        self.reach(time);
        // [LOK-8] The lost period begins before the restore's own notes.
        if record.entry.may_be_offline_note() {
            self.last_time = before;
        }
        if entry_type == EntryType::OPENED
            && index > 0
            && self.filter.overlaps(before.min(time), time)
        {
            self.restores.push(time);
        }
        if !self.filter.member.is_empty() {
            self.names.extend(Naming::read(index, record).map(|it| it.name));
        }
    }

    /// Takes the time of the latest record, also of one that is skipped.
    pub(super) fn reach(&mut self, time: u64) {
        self.last_time = time;
        self.latest_time = self.latest_time.max(time);
    }

    /// Returns filters for the requests that can still change the hints, although they do not match.
    pub(super) fn wanted(&self) -> impl Iterator<Item = Filter> {
        let user = self.filter.user.clone().filter(|user| !self.similar_users.contains(user));
        let by_user = user.map(|user| Filter { user: Some(user), ..Filter::default() });
        by_user.into_iter().chain(self.unseen_targets.clone())
    }

    /// Takes each request in the period.
    pub(super) fn see(&mut self, request: &Request) {
        self.unseen_targets.take_if(|targets| targets.matches(request) == Some(true));
        if let Some(typed) = &self.filter.user
            && let Some(users) = request.user()
        {
            let is_similar = |user: &&str| user_name(user).eq_ignore_ascii_case(user_name(typed));
            self.similar_users.extend(users.split(' ').filter(is_similar).map(str::to_owned));
        }
    }

    /// Takes a request that does not match.
    pub(super) fn add(&mut self, request: &Request) {
        if self.below.as_ref().is_some_and(|below| below.matches(request) == Some(true)) {
            self.requests_below += 1;
        }
        if self.longer_target.is_none() {
            let is_longer = |it: &&String| self.filter.target.iter().any(|own| own.is_end_of(it));
            self.longer_target = request.target.as_ref().filter(is_longer).cloned();
        }
    }

    /// Returns the hints of a search that has read its whole period.
    pub(super) fn finish(self, has_matches: bool) -> Vec<Hint> {
        let mut hints = Vec::from_iter(self.restores.into_iter().map(Hint::Restored));
        if clock::is_in_future(self.latest_time) {
            hints.push(Hint::Postdated(self.latest_time));
        }
        for typed in self.filter.member.iter().filter(|it| !self.names.contains(*it)) {
            let similar = self.names.iter().find(|it| it.to_lowercase() == typed.to_lowercase());
            hints.push(Hint::UnknownMember { typed: typed.clone(), similar: similar.cloned() });
        }
        if self.filter.user.as_ref().is_some_and(|user| !self.similar_users.contains(user)) {
            let users = self.similar_users.into_iter().take(SIMILAR_USERS_MAX);
            hints.extend(users.map(Hint::SimilarUser));
        }
        let asks_for_401 = self.filter.status.is_some_and(|(low, high)| {
            (low..=high).contains(&401) && (low == high || !has_matches)
        });
        if asks_for_401 {
            hints.push(Hint::NotJournalled);
        }
        // A request outside the period may have the target.
        let has_period = self.filter.since.or(self.filter.until).is_some();
        let is_target_unknown =
            self.unseen_targets.is_some() && (!has_period || self.longer_target.is_some());
        if self.requests_below > 0 {
            hints.push(Hint::Below(self.requests_below));
        } else if is_target_unknown {
            hints.push(Hint::UnknownTarget { longer: self.longer_target });
        }
        hints
    }
}

/// Returns `ada` for `corp/ada`.
pub(crate) fn user_name(user: &str) -> &str {
    user.split_once('/').map_or(user, |(_source, name)| name)
}

const SIMILAR_USERS_MAX: usize = 5;

//! One search through a journal, or through those of a fleet in the order of time.

use std::collections::{BTreeMap, VecDeque};

use cmtp_codec::journal::Commit;

use crate::journal::Journal;
use crate::search::Scan;
use crate::search::credentials::{CredentialSearch, UserCredentials};
use crate::search::filter::Filter;
use crate::search::hints::{Hint, Hints};
use crate::search::request::{Content, Request};
use crate::search::skip::Skipper;
use crate::search::unsearched::Unsearched;

/// The commits of one node's journal, from its first entry.
pub trait CommitSource {
    /// An error that ends the search.
    type Error;

    /// Returns the journal that is being read.
    fn journal(&self) -> &Journal;

    /// Returns the next commit, or `None` at the end of the journal.
    ///
    /// # Errors
    /// If the journal is damaged or can't be read.
    fn next_commit(&mut self) -> Result<Option<Box<Commit>>, Self::Error>;

    /// Returns whether retention removed the entry at `index`.
    fn is_expired(&mut self, index: u64) -> bool;

    /// Returns the journal, if the search may skip parts of it by the node's Bloom filters.
    #[doc(hidden)]
    fn skippable(&mut self) -> Option<&mut Journal> {
        None
    }
}

/// The receiver of a search's results, as they are found.
pub trait Listing<S: CommitSource> {
    /// Takes a request. `node` is its node's number in a fleet.
    fn add(&mut self, request: &Request, node: Option<u32>);

    /// Returns whether the search should read the next commit of `source`.
    ///
    /// # Errors
    /// The search ends with the same error.
    fn should_continue(&mut self, source: &S) -> Result<bool, S::Error>;

    /// Takes the warning that `source` has ended before the size in its checkpoint, or in its fleet's roster.
    fn warn(&mut self, source: &S, missing: MissingEntries);
}

/// The requests that a search lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Listed {
    /// The requests that match.
    Matches,
    /// The requests that were not fully searched.
    Unsearched,
}

/// A journal that is shorter than its checkpoint or its fleet's roster says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingEntries {
    /// The node's number, in a fleet.
    pub node: Option<u32>,
    /// The number of entries in the journal.
    pub found: u64,
    /// The number of entries in the checkpoint or the roster.
    pub expected: u64,
}

/// The result of a [`search`], besides the requests that it has listed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Summary {
    /// Whether the search reached the end of the period. Otherwise, its [`Listing`] stopped it.
    pub is_complete: bool,
    /// The number of requests that match.
    pub matches: usize,
    /// The requests that might match.
    pub unsearched: Unsearched,
    /// The first entry of the first request that can't be decrypted.
    pub first_damaged: Option<u64>,
    /// Whether a journal has [`MissingEntries`].
    pub lacks_entries: bool,
    /// The credentials of the filter's user.
    pub credentials: UserCredentials,
    /// The requests that the filter may have been meant to find. It is empty unless the search is complete.
    pub hints: Vec<Hint>,
}

/// Reads the commits of all `sources` in the order of their times, and passes requests to `listing`.
///
/// # Errors
/// The first error of a source or of the listing. The listing then has the requests before it.
pub fn search<S: CommitSource>(
    filter: &Filter,
    sources: Vec<S>,
    listed: Listed,
    listing: &mut dyn Listing<S>,
) -> Result<Summary, S::Error> {
    let mut pass = Pass {
        filter,
        listed,
        listing,
        hints: Hints::new(filter),
        credentials: filter.user.as_deref().and_then(|it| CredentialSearch::new(it, None)),
        found: 0,
        unsearched: Unsearched::default(),
        first_damaged: None,
        lacks_entries: false,
    };
    let is_complete = pass.run(sources)?;
    let Pass { hints, credentials, found, unsearched, first_damaged, lacks_entries, .. } = pass;
    Ok(Summary {
        is_complete,
        matches: found,
        unsearched,
        first_damaged,
        lacks_entries,
        credentials: credentials.map(CredentialSearch::finish).unwrap_or_default(),
        hints: if is_complete { hints.finish(found > 0) } else { Vec::new() },
    })
}

/// A search in progress.
struct Pass<'a, S: CommitSource> {
    filter: &'a Filter,
    listed: Listed,
    listing: &'a mut dyn Listing<S>,
    hints: Hints<'a>,
    credentials: Option<CredentialSearch>,
    found: usize,
    unsearched: Unsearched,
    first_damaged: Option<u64>,
    lacks_entries: bool,
}

/// The state of the search in one node's journal.
struct NodeScan<'a, S: CommitSource> {
    source: S,
    /// The node's number, in a fleet.
    number: Option<u32>,
    /// The commit to read next, unless the journal has not been started.
    next: Option<Commit>,
    /// The commits after that one that the source has returned, and then its end or its error.
    ahead: VecDeque<Commit>,
    end: Option<Result<(), S::Error>>,
    /// The size of the checkpoint before anything was read. A node that starts meanwhile may sign a larger one.
    first_size: u64,
    scan: Scan<'a>,
    skipper: Option<Skipper<'a>>,
}

impl<S: CommitSource> Pass<'_, S> {
    /// Returns `false` if the listing has stopped the search early.
    fn run(&mut self, sources: Vec<S>) -> Result<bool, S::Error> {
        // [DOR-38] Any call may have a credential of the user.
        let may_skip = self.credentials.is_none();
        let nodes = sources.into_iter().map(|it| NodeScan::new(it, self.filter, may_skip));
        let mut queue = BTreeMap::from_iter(nodes.map(|it| ((it.time(), it.number), Box::new(it))));
        while let Some((_, mut node)) = queue.pop_first() {
            if let Some(commit) = node.next.take() {
                self.read(&mut node, &commit);
            }
            if !self.listing.should_continue(&node.source)? {
                return Ok(false);
            }
            let next = node.next_commit(&self.hints)?;
            if next.is_none()
                && let Some(missing) = node.missing_entries()
            {
                self.lacks_entries = true;
                self.listing.warn(&node.source, missing);
            }
            node.next = next;
            let mut past = node.next.take_if(|commit| node.scan.is_past(commit.time));
            // [LOK-8] It may end a restore that has lost calls of the period, or be one of that restore's notes.
            while let Some(commit) = past.take() {
                (commit.first..)
                    .zip(&commit.pieces)
                    .for_each(|(index, it)| self.hints.learn(index, it));
                if commit.pieces.last().is_some_and(|it| it.entry.may_be_offline_note()) {
                    past = node.next_commit(&self.hints)?;
                }
            }
            if node.next.is_some() {
                queue.insert((node.time(), node.number), node);
            } else {
                let NodeScan { scan, number, .. } = *node;
                scan.finish().iter().for_each(|request| self.finish(request, number));
            }
        }
        Ok(true)
    }

    fn read(&mut self, node: &mut NodeScan<'_, S>, commit: &Commit) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            self.hints.learn(index, record);
            if let Some(credentials) = &mut self.credentials {
                credentials.push(node.number.unwrap_or_default(), index, record);
            }
            if let Some(request) = node.scan.push(index, record, || node.source.is_expired(index)) {
                self.finish(&request, node.number);
            }
        }
        if commit.pieces.is_empty() {
            self.hints.reach(commit.time);
        }
    }

    fn finish(&mut self, request: &Request, node: Option<u32>) {
        if request.content == Content::Damaged {
            self.first_damaged.get_or_insert(request.begin);
        }
        let result = self.filter.matches(request);
        self.hints.see(request);
        match result {
            Some(true) => self.found += 1,
            Some(false) => self.hints.add(request),
            None => self.unsearched.add(request, node),
        }
        let is_listed = match self.listed {
            Listed::Matches => result == Some(true),
            Listed::Unsearched => result.is_none(),
        };
        if is_listed {
            self.listing.add(request, node);
        }
    }
}

impl<'a, S: CommitSource> NodeScan<'a, S> {
    fn new(mut source: S, filter: &'a Filter, may_skip: bool) -> Self {
        let listed = source.journal().archive().and_then(|it| it.listed.as_ref());
        let number = listed.map(|it| it.certificate.number);
        let scan = Scan::new(filter, source.journal().has_keys());
        let skipper =
            source.skippable().filter(|_| may_skip).and_then(|it| Skipper::new(filter, it));
        let first_size = source.journal().checkpoint_size();
        Self {
            source,
            number,
            first_size,
            next: None,
            ahead: VecDeque::new(),
            end: None,
            scan,
            skipper,
        }
    }

    fn next_commit(&mut self, hints: &Hints<'_>) -> Result<Option<Commit>, S::Error> {
        if self.ahead.is_empty() && self.end.is_none() {
            self.read_ahead(hints);
        }
        match self.ahead.pop_front() {
            Some(commit) => Ok(Some(commit)),
            None => self.end.take().transpose().map(|_| None),
        }
    }

    /// Reads one commit, or several for a search on all cores. A fleet's many archives would need too much memory for that.
    fn read_ahead(&mut self, hints: &Hints<'_>) {
        let is_local = self.source.journal().archive().is_none();
        let mut commits = Vec::new();
        let mut bytes = 0;
        while self.end.is_none()
            && (commits.is_empty() || is_local && self.scan.wants_more(&commits, bytes))
        {
            if let Some((skipper, journal)) = self.skipper.as_mut().zip(self.source.skippable())
                && let Some(needed) = skipper.skip(journal, hints)
            {
                commits.extend(needed);
                break;
            }
            match self.source.next_commit() {
                Ok(Some(commit)) => {
                    self.skipper.iter_mut().for_each(|it| it.follow(&commit));
                    bytes += commit.size();
                    commits.push(*commit);
                }
                end => self.end = Some(end.map(drop)),
            }
        }
        self.scan.search_ahead(&commits);
        self.ahead = commits.into();
    }

    /// Returns the time of its next commit. A journal is started at the time of its certificate, so that
    /// only the nodes that ran at the same time have a part in memory.
    fn time(&self) -> u64 {
        let listed = self.source.journal().archive().and_then(|it| it.listed.as_ref());
        self.next.as_ref().map(|commit| commit.time).or(listed.map(|it| it.since)).unwrap_or(0)
    }

    /// Compares a journal that has ended with its checkpoint, and with its fleet's roster.
    fn missing_entries(&self) -> Option<MissingEntries> {
        let journal = self.source.journal();
        let expected = match journal.archive() {
            Some(archive) => {
                journal.checkpoint_size().max(archive.listed.as_ref().map_or(0, |it| it.size()))
            }
            None => self.first_size,
        };
        let found = journal.next_index();
        (found < expected).then_some(MissingEntries { node: self.number, found, expected })
    }
}

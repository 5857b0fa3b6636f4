//! The calls that match the filters of `cmtp audit search`.

use std::collections::BTreeMap;

use cmtp_client_audit::search::{
    CredentialSearch, ErasureMatch, Filter, Request, Scan, UserCredentials,
};
use cmtp_client_audit::{AuditError, Journal, Next, RecordKeys};
use cmtp_codec::http::ApiName;
use cmtp_codec::journal::Commit;

use crate::erasure::Erasure;
use crate::erasure::error::SelectError;
use crate::erasure::subject::Subject;
use crate::erasure::targets::read_form;

/// The result of one search through the journal.
#[derive(Default)]
pub(super) struct Matches {
    /// The user, member or DID that sent each message that matches, by the message's first entry.
    pub(super) senders: BTreeMap<u64, String>,
    /// The number of the node's own records that match, but that no filter asks for.
    pub(super) own_records: usize,
    pub(super) unsearched: Vec<Unsearched>,
    /// The last entries of the messages that can match only under a mask.
    pub(super) masked: Vec<u64>,
    /// The time from which a later search may differ, if there was a search.
    pub(super) undecided_since: Option<u64>,
}

/// A message that is kept, although bytes of it that were not searched may match.
pub(super) struct Unsearched {
    /// Its last entry.
    pub(super) entry: u64,
    pub(super) target: String,
    /// A clause that is safe for a terminal.
    pub(super) reason: String,
    /// Whether it was searched, and has the text only within a longer word.
    pub(super) is_in_word: bool,
}

impl Matches {
    /// Searches the messages from the time `since` on, if a search selects some or all of those of `subject`.
    pub(super) fn find(
        subject: &Subject,
        since: u64,
        credentials: &UserCredentials,
        erasure: &Erasure<'_>,
    ) -> Result<Self, SelectError> {
        let mut matches = Self::default();
        let Some((mut filter, api)) = search_of(subject) else { return Ok(matches) };
        filter.since = filter.since.max(Some(since));
        // Without filters, the plan finds all but the calls to APIs that check their own credentials.
        let has_filters = subject.filter().is_some();
        let mut add = |request: Request| {
            if has_filters || request.attribution().is_some() {
                matches.add(&request, &filter, api, credentials);
            }
        };
        let mut journal = open(erasure)?;
        journal.skip_until(since);
        let mut scan = Scan::new(&filter, journal.has_keys()).with_secrets();
        let mut last_time = since;
        'commits: while let commits @ [_, ..] = &read_ahead(&mut journal, &scan)?[..] {
            scan.search_ahead(commits);
            for commit in commits {
                if scan.is_past(commit.time) {
                    break 'commits;
                }
                last_time = commit.time;
                for (index, record) in (commit.first..).zip(&commit.pieces) {
                    erasure.program.reads(Some(index));
                    // Nothing is left of an expired message, as of a forgotten one.
                    scan.push(index, record, || false).into_iter().for_each(&mut add);
                }
            }
        }
        let unfinished = scan.finish();
        let undecided_since = Some(unfinished.iter().map(|it| it.time).fold(last_time, u64::min));
        unfinished.into_iter().for_each(add);
        Ok(Self { undecided_since, ..matches })
    }

    fn add(
        &mut self,
        request: &Request,
        filter: &Filter,
        api: Option<&ApiName>,
        credentials: &UserCredentials,
    ) {
        let with =
            |credentials| ErasureMatch::of(request, filter, api.map(ApiName::as_str), credentials);
        let mut list = |reason, is_in_word| {
            let target = read_form(request.target.as_deref().unwrap_or_default());
            self.unsearched.push(Unsearched { entry: request.index, target, reason, is_in_word });
        };
        match with(&credentials.own) {
            ErasureMatch::Selected => {
                self.senders.insert(request.begin, request.sender().unwrap_or_default());
            }
            ErasureMatch::OwnRecord => self.own_records += 1,
            ErasureMatch::Unsearched => list(request.unsearched(), request.has_text_only_in_word()),
            ErasureMatch::Masked => self.masked.push(request.index),
            // [DOR-38]
            ErasureMatch::Other
                if let Some(user) =
                    request.user().filter(|it| credentials.rekeyed.contains(it)) =>
            {
                match with(&credentials.rekeyed) {
                    ErasureMatch::Other => {}
                    ErasureMatch::Masked => self.masked.push(request.index),
                    _ => list(
                        format!("{user} is a fingerprint under another key, and may be this user"),
                        false,
                    ),
                }
            }
            ErasureMatch::Other => {}
        }
    }
}

/// [DOR-38] Searches the whole journal for the credentials of a user of an API that checks them.
pub(super) fn find_credentials(
    subject: &Subject,
    erasure: &Erasure<'_>,
) -> Result<UserCredentials, SelectError> {
    let search =
        search_of(subject).and_then(|(filter, api)| CredentialSearch::new(&filter.user?, api));
    let Some(mut search) = search else { return Ok(UserCredentials::default()) };
    search.read(0, open(erasure)?)?;
    Ok(search.finish())
}

fn search_of(subject: &Subject) -> Option<(Filter, Option<&ApiName>)> {
    subject.filter().map(|(filter, api)| (filter.clone(), api)).or_else(|| subject.attributed())
}

pub(super) fn open(erasure: &Erasure<'_>) -> Result<Journal, AuditError> {
    Journal::open(&erasure.journal, RecordKeys::Beside).map(Journal::past_damage)
}

/// Reads as many commits as `scan` can search at once. The result is empty at the end of the journal.
fn read_ahead(journal: &mut Journal, scan: &Scan<'_>) -> Result<Vec<Commit>, SelectError> {
    let mut commits = Vec::new();
    let mut bytes = 0;
    while commits.is_empty() || scan.wants_more(&commits, bytes) {
        match journal.read()? {
            Next::Commit(commit) => {
                bytes += commit.size();
                commits.push(*commit);
            }
            Next::End => break,
            Next::Broken { index, what, .. } => return Err(SelectError::Broken { index, what }),
            _ => {}
        }
    }
    Ok(commits)
}

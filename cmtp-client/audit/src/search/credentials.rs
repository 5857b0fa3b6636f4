//! [DOR-38] The calls that may be a user's, but that the API did not name, such as timeouts.
//!
//! A fingerprint depends on a key, so one credential has several if the node has replaced that key.

use std::collections::{BTreeSet, HashMap, HashSet};

use cmtp_codec::fleet::Certificate;
use cmtp_codec::http::{ApiName, Attribution, Secrets};
use cmtp_codec::journal::Record;
use cmtp_codec::{KeyList, Link, PublicKey};
use cmtp_spec::{EntryType, Opcode, Status};

use crate::error::AuditError;
use crate::journal::{Journal, Next};
use crate::text::record_links;

/// A search for the credentials of one user, in the journals of one or more nodes.
#[derive(Debug)]
pub struct CredentialSearch {
    user: String,
    api: Option<ApiName>,
    uses: HashMap<String, Uses>,
    /// The calls that the API may still name, by their node and their first entry.
    open: HashMap<(u32, u64), CredentialCall>,
    /// The nodes that are in a fleet, at the last record that was read of each.
    in_fleet: BTreeSet<u32>,
    apis: BTreeSet<String>,
    has_session: bool,
    failed_sessions: u64,
    /// Whether a call is erased, expired or unreadable. It may have shown that a credential is shared.
    has_gap: bool,
}

/// The result of a [`CredentialSearch`]. Credentials are users of the form `credential/…`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct UserCredentials {
    /// The APIs that have named the user. Each may mean another person.
    pub apis: BTreeSet<String>,
    /// The credentials that have calls without a name, and that only the user has.
    pub own: BTreeSet<String>,
    /// The user's other credentials that have calls without a name. Those may be somebody else's.
    pub uncertain: BTreeSet<String>,
    /// The credentials that have calls without a name, and that may be the user's under another fingerprint.
    pub rekeyed: BTreeSet<String>,
    /// The number of failed calls with only cookies and no name, if the user calls with only cookies too.
    pub failed_sessions: u64,
}

#[derive(Debug)]
struct CredentialCall {
    attribution: Attribution,
    scope: FingerprintScope,
    has_cookies: bool,
    /// Whether the API may have recognized the caller by another header than the credential.
    has_several_secrets: bool,
}

/// The calls in which a credential has the same fingerprint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct FingerprintScope {
    api: String,
    /// The listener's key, which changes with that of the fingerprints. It is `None` in a fleet, whose nodes share one.
    listener: Option<PublicKey>,
}

/// What the calls with one credential show.
#[derive(Debug, Default)]
struct Uses {
    scope: FingerprintScope,
    has_user: bool,
    has_named: bool,
    has_unnamed: bool,
    /// Whether others may have it too, such as the key of a web application.
    may_be_shared: bool,
}

impl CredentialSearch {
    /// Starts a search at `api`, or at all APIs. Returns `None` unless `user` is a credential, or an API may have
    /// identified them.
    pub fn new(user: &str, api: Option<&ApiName>) -> Option<Self> {
        Attribution::is_attributed(user).then(|| Self {
            user: user.to_owned(),
            api: api.cloned(),
            uses: HashMap::new(),
            open: HashMap::new(),
            in_fleet: BTreeSet::new(),
            apis: BTreeSet::new(),
            has_session: false,
            failed_sessions: 0,
            has_gap: false,
        })
    }

    /// Reads the record at `index` of the journal of `node`.
    pub fn push(&mut self, node: u32, index: u64, record: &Record) {
        if record.entry.entry_type == EntryType::KEYS
            && let Some(list) = record.hidden.content(&record.entry.seal)
            && KeyList::from_bytes(list).is_ok_and(|it| Certificate::of(&it).is_some())
        {
            self.in_fleet.insert(node);
        }
        if !record.entry.is_of_message() {
            return;
        }
        let call = if record.begin == index {
            let links = record_links(index, record);
            let may_be_call = matches!(record.entry.opcode, Opcode::S | Opcode::SW);
            self.has_gap |= may_be_call && links.is_empty();
            let is_wanted = |call: &CredentialCall| {
                self.api.as_ref().is_none_or(|it| it.as_str() == call.scope.api)
            };
            CredentialCall::of(&links, self.in_fleet.contains(&node)).filter(is_wanted)
        } else {
            let mut open = self.open.remove(&(node, record.begin));
            open.iter_mut().for_each(|it| it.attribution.extend(&record_links(index, record)));
            open
        };
        match call {
            Some(call) if call.attribution.is_final() || record.entry.ends_message() => {
                self.count(call, record.entry.status);
            }
            Some(call) => drop(self.open.insert((node, record.begin), call)),
            None => {}
        }
    }

    /// Reads the journal of `node` up to its end or its first damage. Returns whether it was the end.
    ///
    /// # Errors
    /// If the journal can't be read.
    pub fn read(&mut self, node: u32, mut journal: Journal) -> Result<bool, AuditError> {
        loop {
            match journal.read()? {
                Next::Commit(commit) => {
                    for (index, record) in (commit.first..).zip(&commit.pieces) {
                        self.push(node, index, record);
                    }
                }
                Next::Entries(_) | Next::FileEnd => {}
                Next::Broken { .. } => {
                    self.has_gap = true;
                    return Ok(false);
                }
                Next::End => return Ok(true),
            }
        }
    }

    /// Ends the search. A call without a response so far counts as failed.
    pub fn finish(mut self) -> UserCredentials {
        for call in std::mem::take(&mut self.open).into_values() {
            self.count(call, NO_RESPONSE);
        }
        let failed_sessions = if self.has_session { self.failed_sessions } else { 0 };
        let mut found = UserCredentials { apis: self.apis, failed_sessions, ..Default::default() };
        let used = self.uses.iter().filter(|(id, uses)| uses.has_user || **id == self.user);
        let scopes: HashSet<_> = used.map(|(_, uses)| &uses.scope).collect();
        let is_named = Attribution::is_identified(&self.user);
        for (credential, uses) in self.uses.iter().filter(|(_, uses)| uses.has_unnamed) {
            let is_of_other_key =
                |it: &&FingerprintScope| it.api == uses.scope.api && **it != uses.scope;
            if uses.has_user {
                let is_own = !uses.may_be_shared && !self.has_gap;
                if is_own { &mut found.own } else { &mut found.uncertain }
                    .insert(credential.clone());
            } else if !(is_named && uses.has_named) && scopes.iter().any(is_of_other_key) {
                found.rekeyed.insert(credential.clone());
            }
        }
        found
    }

    fn count(&mut self, call: CredentialCall, status: Status) {
        let Attribution { identified, credential, .. } = call.attribution;
        let is_own = identified.as_ref() == Some(&self.user);
        if is_own {
            self.apis.insert(call.scope.api.clone());
        }
        let Some(credential) = credential else {
            self.has_session |= is_own && call.has_cookies;
            let has_failed = identified.is_none() && status >= NO_RESPONSE;
            self.failed_sessions += u64::from(has_failed && call.has_cookies);
            return;
        };
        let first = || Uses { scope: call.scope, ..Uses::default() };
        let uses = self.uses.entry(credential).or_insert_with(first);
        uses.has_user |= is_own;
        uses.has_named |= identified.is_some();
        uses.has_unnamed |= identified.is_none();
        uses.may_be_shared |= match identified {
            Some(_) => !is_own || call.has_several_secrets,
            // The API serves this credential without knowing a user.
            None => status < Status::BAD_REQUEST,
        };
    }
}

impl UserCredentials {
    /// Returns a sentence for each kind of call that may be the user's, and is not among `own`.
    pub fn doubts(&self) -> Vec<String> {
        // All are listed, because nothing ties them to the user after an erasure.
        let uncertain = (!self.uncertain.is_empty()).then(|| {
            format!(
                "some calls without a name have a credential of this user that others may have too; check \
                 them with `cmtp audit search --user` and {}",
                Vec::from_iter(self.uncertain.iter().map(String::as_str)).join(", ")
            )
        });
        let sessions = (self.failed_sessions > 0).then(|| {
            format!(
                "failed calls with cookies have no name, and may be this user's: {}; check them with \
                 `cmtp audit search --user anonymous --status 499-599`",
                self.failed_sessions
            )
        });
        let rekeyed = (!self.rekeyed.is_empty()).then(|| {
            format!(
                "the key of the fingerprints has changed, so these may be this user's too: {}",
                Self::listed(&self.rekeyed)
            )
        });
        uncertain.into_iter().chain(rekeyed).chain(sessions).collect()
    }

    /// Returns the first few of `credentials`, for a message.
    pub fn listed(credentials: &BTreeSet<String>) -> String {
        let shown = credentials.iter().take(LISTED_MAX).map(String::as_str);
        let more = (credentials.len() > LISTED_MAX).then_some("…");
        Vec::from_iter(shown.chain(more)).join(", ")
    }
}

impl CredentialCall {
    fn of(links: &[Link], is_in_fleet: bool) -> Option<Self> {
        let attribution = Attribution::of(links)?;
        let origin = links.first().and_then(Link::layer)?;
        // Each handshake has this header, which is no credential.
        let secrets = || Secrets::named_by(origin).filter(|name| *name != "sec-websocket-key");
        Some(Self {
            attribution,
            scope: FingerprintScope {
                api: ApiName::in_origin(origin)?.to_owned(),
                listener: (!is_in_fleet).then_some(origin.actor),
            },
            has_cookies: secrets().any(|name| name == "cookie"),
            has_several_secrets: secrets().count() > 1,
        })
    }
}

/// The status of a call whose client has left. Higher ones are failures of the API or the node.
const NO_RESPONSE: Status = Status(499);
const LISTED_MAX: usize = 5;

//! The node's representation of a grant.

use std::collections::BTreeSet;
use std::sync::Arc;

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::session::{GrantName, Granted, Issued, Message, Random, ScopeTexts, granted_of};
use cmtp_codec::{Entry, Link, Pattern, PublicKey, Scope};
use cmtp_policy::Subject;
use cmtp_server_store::clock::Micros;
use cmtp_spec::{EntryType, Opcode, Status, Step, binding, limits};

use crate::access::issuers::Issuers;
use crate::access::sessions::SessionFault;
use crate::config::SessionSettings;

/// A session grant: its persona, permissions and lifetime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredGrant {
    pub persona: PublicKey,
    pub(crate) scope: Scope,
    pub(crate) subject: Arc<Subject>,
    pub(crate) recovery: Option<Random>,
    /// Seconds since 1970.
    pub begun: u64,
    pub ends: u64,
    pub(crate) token_seconds: u64,
}

impl StoredGrant {
    /// Converts to the form used in the journal and in the response to a consent.
    pub fn to_granted(&self) -> Granted {
        Granted {
            persona: self.persona,
            scope: ScopeTexts::from(&self.scope),
            groups: self.subject.groups.iter().cloned().collect(),
            attributes: self.subject.attributes.clone(),
            recovery: self.recovery,
            begun: self.begun,
            ends: self.ends,
            token_seconds: self.token_seconds,
        }
    }

    /// [ISS-26] Returns the accounts with which the persona logged in, separated by spaces.
    pub fn user(&self) -> Option<&str> {
        self.subject.attributes.get(binding::LOGIN_USER).map(String::as_str)
    }

    /// Returns the identity providers of the groups, if the login has no user, as in older releases.
    pub fn unnamed_at(&self) -> BTreeSet<String> {
        let groups = self.subject.groups.iter().filter(|_| self.user().is_none());
        groups.filter_map(|it| Some(it.split_once('/')?.0.to_owned())).collect()
    }

    /// Converts from the journalled form.
    pub(crate) fn from_granted(granted: Granted) -> Result<Self, SessionFault> {
        Ok(Self {
            persona: granted.persona,
            scope: granted.scope.parse().map_err(|_not_ours| SessionFault::Malformed)?,
            subject: Arc::new(Subject {
                groups: granted.groups.into_iter().collect(),
                attributes: granted.attributes,
            }),
            recovery: granted.recovery,
            begun: granted.begun,
            ends: granted.ends,
            token_seconds: granted.token_seconds,
        })
    }

    /// Returns whether a node with these settings would offer this scope and these lifetimes.
    pub(crate) fn is_within(&self, settings: &SessionSettings) -> bool {
        let own = settings.scope();
        let covers = |own: &[Pattern], all: &[Pattern]| {
            all.iter().all(|one| own.iter().any(|wide| wide.includes(one)))
        };
        self.ends.saturating_sub(self.begun) <= settings.grant_seconds
            && self.token_seconds <= settings.token_seconds
            && covers(own.read(), self.scope.read())
            && covers(own.write(), self.scope.write())
    }

    /// [ISS-27] Returns whether `issuers` still support its groups, attributes and users, for its whole lifetime.
    pub(crate) fn is_supported_by(&self, issuers: &Issuers) -> bool {
        issuers.could_attest(&self.subject, self.ends.saturating_sub(self.begun))
    }

    /// Moves the start to `begun` (seconds since 1970), preserving the duration.
    pub(crate) fn starting_at(self, begun: u64) -> Self {
        let ends = begun.saturating_add(self.ends.saturating_sub(self.begun));
        Self { begun, ends, ..self }
    }

    /// Returns whether the grant has expired at `now`, in microseconds since 1970.
    pub(crate) const fn is_expired(&self, now: u64) -> bool {
        Micros(now).seconds() >= self.ends
    }

    /// [SES-11] Returns the second from which its consent can't be retried and the grant can be
    /// dropped.
    pub(crate) fn retryable_until(&self) -> u64 {
        self.begun.saturating_add(limits::SESSION_COOKIE_LIFETIME).max(self.ends)
    }

    /// Returns the second from which nothing can refer to this grant, or to another from the same
    /// offer.
    pub(crate) fn forgotten_from(&self) -> u64 {
        self.retryable_until().saturating_add(limits::SESSION_COOKIE_LIFETIME)
    }

    /// Returns the expiry of a token issued at `now`, in seconds since 1970.
    pub(crate) fn token_end(&self, now: u64) -> u64 {
        // [SES-12] `exp` MUST NOT be after `ends`.
        now.saturating_add(self.token_seconds).min(self.ends)
    }
}

/// Extracts the grant from a journal record, if the record is a successful consent.
pub(crate) fn grant_of_consent(record: &Record) -> Option<(GrantName, StoredGrant)> {
    let Entry { entry_type, opcode, status, .. } = record.entry;
    if entry_type != EntryType::OUTCOME || opcode != Opcode::IW || status >= Status::BAD_REQUEST {
        return None;
    }
    let links = read_links(record.hidden.content(&record.entry.seal)?, 0).ok()?;
    let serve = links.iter().filter_map(Link::layer).find(|layer| layer.step == Step::SERVE)?;
    let granted = granted_of(serve)?;
    let issued = Issued::from_bytes(serve.data()?).ok()?;
    Some((issued.grant, StoredGrant::from_granted(granted).ok()?))
}

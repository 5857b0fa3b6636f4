//! Access decisions: whether a caller, or a user of the gateway, may call a target.
//!
//! [`rule`] combines a token's scope with the Cedar [`policies`], and [`recheck`] repeats that while a
//! request lasts. [`token`] and [`sessions`] authenticate CMTP clients, [`issuers`] verifies the tokens of
//! identity providers, and [`peers`] has the rights of other nodes. API keys are in `gateway/users`,
//! and `key_history` journals their changes.

pub mod issuers;
pub mod listener_policy;
pub(crate) mod local_caller;
pub mod peers;
pub mod policies;
pub mod presented;
pub mod recheck;
pub mod rule;
pub mod sessions;
pub mod token;
pub(crate) mod user_calls;

use std::sync::{Arc, LazyLock};

use cmtp_codec::{Fqmn, PublicKey};
use cmtp_policy::{Decider, GrantedBy, Subject};
use cmtp_server_store::node_keys::CurrentKeys;

use crate::access::peers::Peers;
use crate::access::policies::{ActivePolicies, PolicyCaller};
use crate::access::rule::Access;
use crate::access::sessions::Sessions;
use crate::access::token::{Token, TokenError, TokenKind};

/// Identity and access: the node's keys, sessions and policies.
pub struct Iam {
    pub keys: CurrentKeys,
    pub sessions: Arc<Sessions>,
    pub policies: ActivePolicies,
    pub peers: Peers,
}

/// The reason that a previously verified token is no longer valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidToken {
    /// The key that signed it was replaced, or the settings of the peer that it stands for.
    KeyRetired,
    OutsideTimes,
    /// The token was revoked, or its grant has ended.
    Revoked,
}

impl Iam {
    /// Verifies a presented token. Proof of possession is checked separately.
    pub fn verify(&self, presented: &[u8], now: u64) -> Result<Token, TokenError> {
        self.keys.with(|keys| Token::verify(presented, keys, now))
    }

    /// Returns the expiry of a verified token in microseconds since 1970, if it is still valid.
    pub(crate) fn check_token(&self, token: &Token, now: u64) -> Result<u64, InvalidToken> {
        check_validity(&self.keys, &self.sessions, token, now)
    }

    /// Returns the token's holder as a caller to be evaluated by `policies`.
    pub fn policy_caller(&self, token: &Token, policies: &Arc<Decider>) -> PolicyCaller {
        policy_caller(&self.sessions, token, policies)
    }

    /// Like [`PolicyCaller::is_guest`], for all sessions of a persona that presents no token.
    pub(crate) fn is_guest(&self, persona: &PublicKey) -> bool {
        !self.policies.get().policies().has_permit_for(persona)
            && self.sessions.with_team(|team| team.groups(persona).is_none_or(|it| it.is_empty()))
            && self.sessions.list(persona).iter().all(|(_, grant)| grant.subject == *EMPTY_SUBJECT)
    }

    /// Returns whether the token's scope and the current policies permit all of `targets`.
    ///
    /// The requested target comes first, followed by the targets that it resolved to.
    pub(crate) fn admits(&self, token: &Token, targets: &[Fqmn]) -> bool {
        let policy_caller = self.policy_caller(token, &self.policies.get());
        Access { token, policy_caller: &policy_caller }.admits(targets)
    }
}

/// Returns the token's holder as a caller to be evaluated by `policies`.
///
/// [SES-13] Groups and attributes come from the grant that the `jti` names. An operator token has
/// none.
fn policy_caller(sessions: &Sessions, token: &Token, policies: &Arc<Decider>) -> PolicyCaller {
    let (granted, subject) = match (token.kind(), sessions.grant_of(token)) {
        (TokenKind::Session(_), Some(grant)) => (GrantedBy::Session, Arc::clone(&grant.subject)),
        // The grant ended after the token was checked.
        (TokenKind::Session(_), None) => (GrantedBy::Session, Arc::clone(&EMPTY_SUBJECT)),
        (TokenKind::Operator, _) => (GrantedBy::Operator, Arc::clone(&EMPTY_SUBJECT)),
        (TokenKind::Peer, _) => {
            (GrantedBy::Session, Arc::clone(token.vouched().unwrap_or(&EMPTY_SUBJECT)))
        }
    };
    let caller = PolicyCaller {
        principal: token.holder,
        granted,
        token_subject: Arc::clone(&subject),
        subject,
        policies: Arc::clone(policies),
        team_version: 0,
        peer: token.peer().cloned(),
    };
    caller.updated(sessions, policies)
}

/// Returns the expiry of a verified token in microseconds since 1970, if it is still valid.
fn check_validity(
    keys: &CurrentKeys,
    sessions: &Sessions,
    token: &Token,
    now: u64,
) -> Result<u64, InvalidToken> {
    // [NKY-8] A token signed by a replaced key MUST be rejected, even on a connection that
    // presented it earlier.
    let is_current = match token.peer() {
        Some(peer) => !peer.replaced.is_cancelled(),
        None => keys.with(|keys| token.has_current_key(keys, now)),
    };
    if !is_current {
        return Err(InvalidToken::KeyRetired);
    }
    // [QUI-13] [ADM-4] Expiry and revocation are checked on every request.
    if !token.is_valid_at(now) {
        return Err(InvalidToken::OutsideTimes);
    }
    if sessions.is_revoked(token) {
        return Err(InvalidToken::Revoked);
    }
    Ok(token.expires_at())
}

/// A subject with no groups or attributes.
static EMPTY_SUBJECT: LazyLock<Arc<Subject>> = LazyLock::new(Arc::default);

//! Who calls, and what they may.

pub(crate) mod access;
pub(crate) mod issuers;
pub(crate) mod policies;
pub(crate) mod sessions;
pub(crate) mod shown;
pub(crate) mod standing;
pub(crate) mod token;

use std::sync::{Arc, LazyLock};

use cmtp_client::policy::{Decider, GrantedBy, Subject};
use cmtp_codec::Fqmn;

use crate::node_keys::CurrentKeys;
use crate::services::iam::access::Access;
use crate::services::iam::policies::{Asker, PoliciesInForce};
use crate::services::iam::sessions::Sessions;
use crate::services::iam::token::{Token, TokenError, TokenKind};

/// Identity and access: the node's keys, sessions and policies.
pub(crate) struct Iam {
    pub(crate) keys: CurrentKeys,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) policies: PoliciesInForce,
}

/// Why a token does not hold any more that was verified once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lapse {
    /// The key that signed it was replaced.
    KeyRetired,
    OutsideTimes,
    /// It was revoked, or its grant has ended.
    Revoked,
}

impl Iam {
    /// The token that somebody shows; that it is theirs is another check.
    pub(crate) fn verify(&self, shown: &[u8], now: u64) -> Result<Token, TokenError> {
        self.keys.with(|keys| Token::verify(shown, keys, now))
    }

    /// Until when a token that was verified holds, microseconds since 1970, or why it does not any more.
    pub(crate) fn holds(&self, token: &Token, now: u64) -> Result<u64, Lapse> {
        holds(&self.keys, &self.sessions, token, now)
    }

    /// The holder of a token as these policies see it.
    pub(crate) fn asker(&self, token: &Token, policies: &Arc<Decider>) -> Asker {
        asker(&self.sessions, token, policies)
    }

    /// Whether who shows this token would be admitted, by the policies in force, to all of these: what was asked for, and what it
    /// was resolved to.
    pub(crate) fn admits(&self, token: &Token, targets: &[Fqmn]) -> bool {
        let asker = self.asker(token, &self.policies.get());
        let access = Access { token, asker: &asker };
        access.covers(targets) && targets.iter().all(|it| access.check_policies(it).is_ok())
    }
}

/// The holder of a token as these policies see it.
///
/// [SES-13] Groups and attributes are those of the grant that the `jti` names; the operator says nothing of a token's holder.
fn asker(sessions: &Sessions, token: &Token, policies: &Arc<Decider>) -> Asker {
    let (granted, subject) = match (token.kind(), sessions.kept(token)) {
        (TokenKind::Session(_), Some(kept)) => (GrantedBy::Session, Arc::clone(&kept.subject)),
        // It ended since the token was looked at.
        (TokenKind::Session(_), None) => (GrantedBy::Session, Arc::clone(&NOBODY)),
        (TokenKind::Operator, _) => (GrantedBy::Operator, Arc::clone(&NOBODY)),
    };
    Asker { principal: token.holder, granted, subject, policies: Arc::clone(policies) }
}

/// Until when a token that was verified holds, microseconds since 1970, or why it does not any more.
fn holds(keys: &CurrentKeys, sessions: &Sessions, token: &Token, now: u64) -> Result<u64, Lapse> {
    // [NKY-8] A token of a replaced key MUST be refused on a connection that showed it before, too.
    if !keys.with(|keys| token.is_by(keys, now)) {
        return Err(Lapse::KeyRetired);
    }
    // [QUI-13] [ADM-4] Expiry is checked at each request, and revocation.
    if !token.is_valid_at(now) {
        return Err(Lapse::OutsideTimes);
    }
    if sessions.refuses(token) {
        return Err(Lapse::Revoked);
    }
    Ok(token.expires_at())
}

/// Of whom nothing is known.
static NOBODY: LazyLock<Arc<Subject>> = LazyLock::new(Arc::default);

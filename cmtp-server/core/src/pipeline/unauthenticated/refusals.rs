//! Counts of rejections before a token was accepted: `cmtp-spec/spec/10-admission.md`.
//!
//! These rejections get no journal entry of their own, so a flood of them causes no disk writes.
//! Only the count for each reason is stored. The reason is never sent to the peer.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;

use crate::access::InvalidToken;
use crate::access::sessions::SessionFault;
use crate::access::token::TokenError;

/// Rejection counts by reason, since the last call to [`Refusals::take`].
#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<Reason, u64>>);

impl Refusals {
    /// Returns the non-zero counts, and resets them.
    pub fn take(&self) -> Vec<(Reason, u64)> {
        std::mem::take(&mut *self.0.lock()).into_iter().collect()
    }

    /// Counts one rejection.
    pub(crate) fn count(&self, reason: Reason) {
        let mut counts = self.0.lock();
        let count = counts.entry(reason).or_default();
        *count = count.saturating_add(1);
    }
}

/// The reason for rejecting a caller without an accepted token.
///
/// It is displayed as one word. New checks may add variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// No AUTH: 511.
    NoToken,
    /// A token digest that the connection does not know: 401, resend-token.
    UnknownDigest,
    /// A verified token outside its validity period: 401.
    OutsideTimes,
    /// An invalid proof of possession of the token's key: 401.
    Proof,
    /// The origin's actor is not the token's holder: 401.
    Actor,
    /// Not verified, because the connection presented too many bad tokens: 401.
    Exhausted,
    /// An invalid token, with the check that failed: 401.
    Token(TokenError),
    /// A token that was revoked, or whose grant has ended: 401.
    Revoked,
    /// An invalid session handshake message, with the check that failed.
    Session(SessionFault),
    /// A handshake without our ALPN.
    Alpn,
    /// A handshake that failed or took longer than `header-timeout`.
    Handshake,
    /// A handshake that was told to validate its address first (Retry).
    AddressNotValidated,
    /// A connection beyond the limits on connections or handshakes.
    NoPlace,
    /// A connection from an address that presented too many bad tokens.
    BadAddress,
}

impl From<TokenError> for Reason {
    fn from(error: TokenError) -> Self {
        Self::Token(error)
    }
}

impl From<InvalidToken> for Reason {
    fn from(invalid: InvalidToken) -> Self {
        match invalid {
            InvalidToken::KeyRetired => Self::Token(TokenError::Retired),
            InvalidToken::OutsideTimes => Self::OutsideTimes,
            InvalidToken::Revoked => Self::Revoked,
        }
    }
}

impl From<SessionFault> for Reason {
    fn from(fault: SessionFault) -> Self {
        Self::Session(fault)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoToken => "no-token",
            Self::UnknownDigest => "unknown-digest",
            Self::OutsideTimes => "token-outside-times",
            Self::Proof => "proof",
            Self::Actor => "actor",
            Self::Exhausted => "exhausted",
            Self::Token(error) => error.word(),
            Self::Revoked => "revoked",
            Self::Session(fault) => fault.word(),
            Self::Alpn => "alpn",
            Self::Handshake => "handshake",
            Self::AddressNotValidated => "address-not-validated",
            Self::NoPlace => "no-place",
            Self::BadAddress => "bad-address",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_taken_once() {
        let refusals = Refusals::default();
        refusals.count(Reason::NoToken);
        refusals.count(Reason::Token(TokenError::Signature));
        refusals.count(Reason::NoToken);
        let taken = refusals.take();
        let words = taken.iter().map(|(reason, count)| format!("{reason} {count}"));
        assert_eq!(words.collect::<Vec<_>>(), ["no-token 2", "token-signature 1"]);
        assert!(refusals.take().is_empty());
    }
}

//! Handshake errors. The details are not sent to the peer: `[STA-3]`.

use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{Status, limits, remedies};

use crate::access::issuers::IssuerError;

/// The reason that a handshake message was rejected. The peer sees only a status and a remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum SessionFault {
    /// Sessions are disabled on this node.
    #[error("sessions are disabled on this node")]
    Closed,
    /// The stream carries an AUTH frame.
    #[error("unexpected AUTH frame on the stream")]
    Auth,
    /// The address exceeded its rate limit.
    #[error("too many handshakes from this address")]
    Rate,
    /// The body is not the expected message.
    #[error("malformed handshake message")]
    Malformed,
    /// Client and node have no version in common.
    #[error("no common handshake version")]
    Version,
    /// The origin's actor is not the persona.
    #[error("the origin's actor is not the persona")]
    Persona,
    /// The cookie is missing, or is from another node, connection, persona or step.
    #[error("the cookie is not valid for this node, connection, persona and step")]
    Cookie,
    /// The cookie has expired.
    #[error("the cookie has expired")]
    CookieOld,
    /// The signature over the transcript is missing or invalid.
    #[error("invalid signature over this connection's transcript")]
    Signature,
    /// The requested scope is malformed or too large.
    #[error("the requested scope is malformed or too large")]
    Scope,
    /// A required item is missing.
    #[error("a required item is missing")]
    Missing,
    /// An identity provider's token was rejected.
    #[error("identity provider token: {0}")]
    Outside(IssuerError),
    /// The grant has ended, was revoked or belongs to another persona.
    #[error("the grant has ended, was revoked or belongs to another persona")]
    Grant,
    /// The consent exceeds the node's current offer.
    #[error("the consent exceeds the node's current offer")]
    Offer,
    /// The persona was revoked.
    #[error("the persona was revoked by its recovery key")]
    Stolen,
    /// The recovery key does not match the persona's commitment.
    #[error("the persona did not commit to this recovery key")]
    Recovery,
    /// The node has no capacity for another grant.
    #[error("no capacity for another grant")]
    Full,
    /// The origin failed one of the checks that apply to every request.
    #[error("the origin failed validation")]
    Origin,
    /// The operator removed the persona from the team.
    #[error("the operator removed the persona")]
    Removed,
}

impl From<IssuerError> for SessionFault {
    fn from(error: IssuerError) -> Self {
        Self::Outside(error)
    }
}

impl SessionFault {
    /// Returns the label under which this error is counted.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Closed => "session-closed",
            Self::Auth => "session-auth",
            Self::Rate => "session-rate",
            Self::Malformed => "session-malformed",
            Self::Version => "session-version",
            Self::Persona => "session-persona",
            Self::Cookie => "session-cookie",
            Self::CookieOld => "session-cookie-old",
            Self::Signature => "session-signature",
            Self::Scope => "session-scope",
            Self::Missing => "session-missing",
            Self::Outside(error) => error.word(),
            Self::Grant => "session-grant",
            Self::Offer => "session-offer",
            Self::Stolen => "session-stolen",
            Self::Removed => "session-removed",
            Self::Recovery => "session-recovery",
            Self::Full => "session-full",
            Self::Origin => "session-origin",
        }
    }

    /// Returns the error that is sent to the peer.
    pub(crate) fn refusal(self) -> Refusal {
        match self {
            Self::Rate => {
                Refusal::new(Status::TOO_MANY_REQUESTS, "too many handshakes from this address")
                    .after(RATE_RETRY_AFTER)
            }
            Self::Full => Refusal::unavailable("this node has reached its limit of grants")
                .after(limits::GRANT_INTERVAL),
            Self::Version => Refusal::new(Status::NOT_IMPLEMENTED, "no common handshake version"),
            Self::Closed => Refusal::new(
                Status::NOT_IMPLEMENTED,
                "sessions are disabled on this node; ask its operator for a token",
            ),
            Self::Removed => {
                Refusal::forbidden("the node's operator has removed this persona, or its user")
            }
            Self::Auth => Refusal::bad_request("a handshake must not include a token"),
            Self::Malformed | Self::Scope | Self::Missing | Self::Origin => {
                Refusal::bad_request("invalid handshake message")
            }
            _ => Refusal::new(Status::TOKEN_INVALID, "no session; restart the handshake")
                .with_remedy(remedies::CREATE_IDENTITY),
        }
    }
}

/// Seconds to wait for the `session-rate` allowance to refill.
const RATE_RETRY_AFTER: u64 = 1;

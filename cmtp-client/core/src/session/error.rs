//! Login errors.

use cmtp_base::entropy::NoEntropy;
use cmtp_codec::display::printable;
use cmtp_codec::session::MessageError;
use cmtp_spec::Status;

use crate::message::error::CallError;
use crate::quic::error::ConnectError;

/// An error from opening or renewing a session.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoginError {
    /// No verified response arrived.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The connection can't carry a handshake.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The node rejected the request.
    #[error("the node rejected the request: {} {status}{}", status.0, detail_suffix(detail.as_deref()))]
    Refused {
        /// The response status.
        status: Status,
        /// The node's human-readable message.
        detail: Option<String>,
    },
    /// The node sent a malformed handshake message.
    #[error("malformed handshake message from the node: {0}")]
    Malformed(#[from] MessageError),
    /// The node's signature over the handshake is missing or invalid.
    #[error(
        "the node's handshake signature is missing or invalid; the connection may be intercepted, or the node is faulty"
    )]
    Signature,
    /// The message names another node or grant, or a version that was not offered.
    #[error("the node's message does not belong to this handshake")]
    Foreign,
    /// The node requires a credential that the login lacks.
    #[error("the node requires {}, which the login did not provide", printable(what))]
    Required {
        /// The required credential.
        what: String,
    },
    /// The offered scope is wider than the requested scope.
    #[error("the node offered a wider scope than requested")]
    Wider,
    /// The issued token is malformed or has the wrong subject or issuer.
    #[error("the node issued a token that is malformed or for another identity")]
    Token,
    /// The random number generator failed.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
}

impl LoginError {
    /// Returns whether a later attempt may succeed.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Call(error) => error.is_retryable(),
            Self::Connect(error) => error.is_retryable(),
            Self::Refused { status, .. } => {
                matches!(
                    *status,
                    Status::UNAVAILABLE | Status::TOO_MANY_REQUESTS | Status::STORAGE_FULL
                )
            }
            _ => false,
        }
    }
}

fn detail_suffix(detail: Option<&str>) -> String {
    detail.map_or(String::new(), |detail| format!(": {}", printable(detail)))
}

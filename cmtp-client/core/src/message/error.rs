//! Call errors. See `cmtp-spec/spec/08-statuses.md` and `cmtp-spec/spec/09-quic.md`.

use cmtp_codec::{DecodeError, PublicKey};
use cmtp_spec::CloseCode;
use quinn::ConnectionError;

use crate::message::request::PrepareError;
use crate::message::response::BadAnswer;
use crate::trust::known_logs::UntrustedLog;

/// An error that left a call without a verified response.
///
/// If the node rejects a request, the result is an [`crate::Answer`] with an error status instead.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The request could not be built.
    #[error(transparent)]
    Prepare(#[from] PrepareError),
    /// The request was prepared for another node. It was not sent.
    #[error("the request was prepared for node {0}, but the connection is to another node")]
    OtherNode(PublicKey),
    /// The request's deadline (`not-after`) has passed, so this attempt was not sent.
    #[error("the request's deadline (not-after) has passed, so this attempt was not sent")]
    TooLate,
    /// The node accepts no more requests on this connection. The request was not sent or not
    /// processed.
    #[error("the node accepts no more requests on this connection; reconnect")]
    GoingAway,
    /// The connection was lost before the request was sent.
    #[error("the connection was lost before the request was sent: {0}")]
    NotSent(#[source] ConnectionError),
    /// The connection was lost.
    #[error("the connection was lost: {0}")]
    Connection(#[from] ConnectionError),
    /// The node reset the stream.
    #[error("the node reset the stream: {0}")]
    Reset(CloseCode),
    /// The response ended before its seal.
    #[error("the response ended before its seal")]
    Lost,
    /// No response arrived by the request's deadline plus a grace period.
    #[error("timed out waiting for the response")]
    TimedOut,
    /// The response could not be decoded.
    #[error("malformed response: layer {layer}, {error}")]
    Malformed {
        /// The layer that was being read.
        layer: u32,
        /// The violated rule and its offset in the stream.
        error: DecodeError,
    },
    /// The response exceeds the client's size limit.
    #[error("the response exceeds this client's limit of {max} bytes")]
    TooLarge {
        /// The limit in bytes.
        max: u64,
    },
    /// The response failed verification.
    #[error("the response failed verification: {0}")]
    Bad(#[from] BadAnswer),
    /// The node's log failed its check.
    #[error("{source}")]
    Log {
        /// The result of the check.
        source: UntrustedLog,
        /// Whether the request was sent.
        was_sent: bool,
    },
}

impl CallError {
    /// Returns whether the same prepared request may be sent again, on this or another connection.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::GoingAway
            | Self::NotSent(_)
            | Self::Connection(_)
            | Self::Lost
            | Self::TimedOut => true,
            Self::Reset(code) => {
                matches!(*code, CloseCode::NOT_PROCESSED | CloseCode::INTERNAL | CloseCode::TIMEOUT)
            }
            Self::Prepare(_)
            | Self::OtherNode(_)
            | Self::TooLate
            | Self::Malformed { .. }
            | Self::TooLarge { .. }
            | Self::Bad(_)
            | Self::Log { .. } => false,
        }
    }

    /// Returns whether this is a transport failure, after which a stream can be requested again
    /// from where it stopped.
    pub(crate) const fn is_of_connection(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::GoingAway | Self::Reset(_) | Self::Lost)
    }

    /// Returns whether a write may have taken effect although no response arrived.
    pub const fn is_outcome_unknown(&self) -> bool {
        // [QUI-23] Any other request that ended without SEAL has an unknown outcome.
        !matches!(
            self,
            Self::Prepare(_)
                | Self::OtherNode(_)
                | Self::TooLate
                | Self::GoingAway
                | Self::NotSent(_)
                | Self::Log { was_sent: false, .. }
                | Self::Reset(CloseCode::NOT_PROCESSED)
        )
    }

    /// Returns the code to reset the stream with.
    pub(crate) const fn close_code(&self) -> CloseCode {
        match self {
            Self::Malformed { error, .. } => error.kind.close_code(),
            Self::TooLarge { .. } => CloseCode::LIMIT_EXCEEDED,
            Self::Bad(_) => CloseCode::BAD_CHAIN,
            Self::TimedOut => CloseCode::TIMEOUT,
            _ => CloseCode::CANCELLED,
        }
    }
}

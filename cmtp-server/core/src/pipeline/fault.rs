//! Errors that reset a request stream instead of producing a response: `cmtp-spec/spec/09-quic.md`.

use cmtp_base::entropy::NoEntropy;
use cmtp_codec::{DecodeErrorKind, LinkError};
use cmtp_server_store::journal::JournalError;
use cmtp_spec::CloseCode;

/// The reason why a request stream is reset without a response.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    #[error("malformed request: {0}")]
    Malformed(DecodeErrorKind),
    #[error("invalid origin: {0}")]
    BadChain(LinkError),
    #[error("timed out")]
    Timeout,
    #[error("cancelled by the caller")]
    Gone,
    #[error("the node is stopping")]
    Stopping,
    #[error("interrupted, because the node is stopping")]
    Interrupted,
    #[error("{0}")]
    Journal(#[from] JournalError),
    #[error("internal error")]
    Internal,
}

impl Fault {
    pub(crate) const fn code(&self) -> u32 {
        code(match self {
            Self::Malformed(kind) => kind.close_code(),
            Self::BadChain(_) => CloseCode::BAD_CHAIN,
            Self::Timeout | Self::Interrupted => CloseCode::TIMEOUT,
            Self::Gone => CloseCode::CANCELLED,
            Self::Stopping => CloseCode::NOT_PROCESSED,
            Self::Journal(_) | Self::Internal => CloseCode::INTERNAL,
        })
    }
}

impl From<DecodeErrorKind> for Fault {
    fn from(kind: DecodeErrorKind) -> Self {
        Self::Malformed(kind)
    }
}

impl From<NoEntropy> for Fault {
    fn from(_error: NoEntropy) -> Self {
        Self::Internal
    }
}

impl From<aws_lc_rs::error::Unspecified> for Fault {
    fn from(_no_encryption: aws_lc_rs::error::Unspecified) -> Self {
        Self::Internal
    }
}

/// Converts a close code for QUIC. QUIC codes have 62 bits, but all registered ones are far below
/// 2^32.
pub const fn code(code: CloseCode) -> u32 {
    if code.0 > u32::MAX as u64 { u32::MAX } else { code.0 as u32 }
}

//! The errors of a call over HTTPS.

use std::error::Error;

use cmtp_base::tls;
use cmtp_codec::inline::BadProof;
use cmtp_view::printable;
use rustls::CertificateError;

use crate::https::response::ProvedResponse;
use crate::trust::known_domains::KnownDomainsError;

/// An error that left a request without a verified response. Its message is safe for a terminal.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpsError {
    /// An option or the request is invalid. Nothing was sent.
    #[error("{0}")]
    Usage(String),
    /// No connection could be made. Nothing was sent.
    #[error("can't connect: {0}")]
    Unreachable(String),
    /// The server is no listener that sends proofs, or not the expected one. No call was sent.
    #[error("{0}")]
    Untrusted(String),
    /// The pin can't be read or stored. No call was sent.
    #[error(transparent)]
    Pin(#[from] KnownDomainsError),
    /// The connection ended before the final seal.
    #[error("the response ended early: {0}")]
    Lost(String),
    /// The response has this status, and no proof.
    #[error("the response has the status {0} and no proof; a proxy or a cache has sent it")]
    NoProof(u16),
    /// The listener reports this error, after which the API may have got the request.
    #[error("the node reports an error, with no proof: {0}")]
    Unsigned(String),
    /// The response is no proof of this call.
    #[error("the response failed verification: {0}")]
    Bad(#[from] BadProof),
    /// The response must not reach the program: it is for another request, or has a key that the node has
    /// replaced. Its proof shows what the API did, so store that.
    #[error("{cause}")]
    #[non_exhaustive]
    Unusable {
        /// The objection.
        cause: String,
        /// The response, whose parts have the proof.
        evidence: Box<ProvedResponse>,
    },
}

impl HttpsError {
    /// Returns whether the API may have got the request.
    pub const fn may_have_arrived(&self) -> bool {
        matches!(
            self,
            Self::Lost(_)
                | Self::NoProof(_)
                | Self::Unsigned(_)
                | Self::Bad(_)
                | Self::Unusable { .. }
        )
    }

    /// Converts the error for a valid request. The library reports an invalid `Location` like an invalid request.
    pub(super) fn of_sending(error: reqwest::Error) -> Self {
        match error.into() {
            Self::Usage(cause) => Self::Lost(cause),
            error => error,
        }
    }
}

impl From<reqwest::Error> for HttpsError {
    fn from(error: reqwest::Error) -> Self {
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let cause = printable(&cause.to_string());
        let unknown_issuer = CertificateError::UnknownIssuer.into();
        match () {
            () if error.is_builder() => Self::Usage(cause),
            () if error.is_connect() && tls::cause(&error) == Some(&unknown_issuer) => {
                Self::Unreachable(UNKNOWN_ISSUER.to_owned())
            }
            () if error.is_connect() => Self::Unreachable(cause),
            () => Self::Lost(cause),
        }
    }
}

const UNKNOWN_ISSUER: &str = "no trusted authority signed the server's certificate; for a private authority, set \
                              SSL_CERT_FILE to a PEM file with its certificate";

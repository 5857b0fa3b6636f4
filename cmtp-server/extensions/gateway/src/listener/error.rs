//! The reasons that a listener cannot start.

use std::io;
use std::path::PathBuf;

use cmtp_base::pem::CertificateError;

/// An error that prevents the listener from starting.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpsError {
    /// No user could be judged.
    #[error(
        "the gateway needs policies to decide on its users, and this build has none; build with the feature cedar"
    )]
    NoPolicies,
    /// A cluster member has no certificate.
    #[error(
        "a cluster member needs https.cert and https.key, or https.plain; it gets no certificate by itself"
    )]
    MemberCertificate,
    /// A certificate cannot be loaded.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// A certificate cannot be made.
    #[error("can't make a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    /// A file cannot be written.
    #[error("can't write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

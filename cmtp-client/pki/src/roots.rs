//! The certificates that a reader trusts for timestamps.

use std::time::Duration;

use der::oid::db::rfc5280::ID_KP_TIME_STAMPING;
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::algorithm::Algorithm;
use crate::certificate::{Certificate, PkiError, objects};
use crate::timestamp::{Timestamp, TimestampError};

/// Trusted certificates: roots, intermediates, or the authorities' own.
#[derive(Clone, Debug)]
pub struct Roots(Vec<CertificateDer<'static>>);

impl Roots {
    /// Parses a file with certificates in PEM, or with one in DER.
    ///
    /// # Errors
    /// If it has no usable one.
    pub fn read(file: &[u8]) -> Result<Self, PkiError> {
        let all = objects::<CertificateDer<'_>>(file, LABEL)?.into_iter().map(CertificateDer::from);
        // A system's bundle may have a few that webpki rejects.
        let usable: Vec<_> = all.filter(|it| anchor_from_trusted_cert(it).is_ok()).collect();
        if usable.is_empty() { Err(PkiError::Missing(LABEL)) } else { Ok(Self(usable)) }
    }

    /// [TSP-5] Checks that the authority's certificate is trusted, or had a path to a trusted one at
    /// the timestamp's time.
    ///
    /// # Errors
    /// [`TimestampError::Untrusted`] has the cause.
    pub fn check(&self, timestamp: &Timestamp) -> Result<(), TimestampError> {
        let own = CertificateDer::from(timestamp.authority().as_der());
        if self.0.contains(&own) {
            return Ok(());
        }
        // webpki takes any certificate as an anchor, and ignores an issuer's key usage.
        let may_issue = |der: &[u8]| Certificate::from_der(der).is_ok_and(|it| it.may_issue());
        let anchors = self.0.iter().filter(|it| may_issue(it));
        let anchors: Vec<_> = anchors.filter_map(|it| anchor_from_trusted_cert(it).ok()).collect();
        let others = timestamp.certificates.iter().filter(|it| may_issue(it));
        let others: Vec<_> = others.map(|it| CertificateDer::from(&it[..])).collect();
        let algorithms = Algorithm::all();
        let algorithms: Vec<_> =
            algorithms.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let time = UnixTime::since_unix_epoch(Duration::from_micros(timestamp.generated));
        // An intermediate need not have the usage. `Timestamp` has checked the authority's own.
        let usage = KeyUsage::required_if_present(TIME_STAMPING);
        let verified = EndEntityCert::try_from(&own).and_then(|own| {
            own.verify_for_usage(&algorithms, &anchors, &others, time, usage, None, None).map(drop)
        });
        verified.map_err(|error| {
            TimestampError::Untrusted(match error {
                webpki::Error::UnknownIssuer => {
                    "none of the trusted certificates issued it; add its root, and any intermediate certificate".to_owned()
                }
                webpki::Error::UnsupportedCriticalExtension => {
 "its chain has an unsupported critical extension; to trust it, add the authority's own certificate".to_owned()
}
                other => other.to_string(),
            })
        })
    }
}

const LABEL: &str = "CERTIFICATE";
const TIME_STAMPING: &[u8] = ID_KP_TIME_STAMPING.as_bytes();

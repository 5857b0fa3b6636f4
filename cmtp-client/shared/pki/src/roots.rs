//! The certificates that a reader trusts for timestamps or exports.

mod fault;
mod path;

use std::cell::Cell;
use std::ptr;
use std::time::Duration;

use der::oid::db::rfc5280::{ANY_EXTENDED_KEY_USAGE, ID_KP_TIME_STAMPING};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter, VerifiedPath,
    anchor_from_trusted_cert,
};

use crate::algorithm::Algorithm;
use crate::cades::{CadesError, CadesSignature};
use crate::certificate::{Certificate, PkiError, objects};
use crate::roots::fault::Fault;
use crate::timestamp::{SignedId, Timestamp, TimestampError};

/// Trusted certificates: roots, intermediates, or the authorities' own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roots(Vec<Certificate>);

impl Roots {
    /// Parses a file with certificates in PEM, or with one in DER.
    ///
    /// # Errors
    /// If it has no usable one.
    pub fn read(file: &[u8]) -> Result<Self, PkiError> {
        let all = objects::<CertificateDer<'_>>(file, LABEL)?;
        // A system's bundle may have a few that do not parse.
        let usable = Self::from_der(&all);
        if usable.0.is_empty() { Err(PkiError::Missing(LABEL)) } else { Ok(usable) }
    }

    /// Trusts these certificates in DER, except for any that do not parse.
    pub fn from_der(all: &[impl AsRef<[u8]>]) -> Self {
        Self(all.iter().filter_map(|it| Certificate::from_der(it.as_ref()).ok()).collect())
    }

    /// [TSP-5] Checks that the authority's certificate is trusted, or had a path to a trusted one at
    /// the timestamp's time.
    ///
    /// # Errors
    /// [`TimestampError::Untrusted`] has the cause.
    pub fn check(&self, timestamp: &Timestamp) -> Result<(), TimestampError> {
        let signed = Signed {
            signer: timestamp.authority(),
            certificates: &timestamp.certificates,
            further_ids: &timestamp.further_ids,
            time: timestamp.generated,
            usage: Usage::Timestamps,
        };
        self.check_path(&signed).map_err(|fault| TimestampError::Untrusted(fault.to_string()))
    }

    /// Checks that the signer's certificate is trusted, or had a path to a trusted one at `time`.
    ///
    /// # Errors
    /// [`CadesError::Untrusted`] has the cause.
    pub fn check_signer(&self, signature: &CadesSignature, time: u64) -> Result<(), CadesError> {
        let (signer, certificates) = (signature.signer(), &signature.certificates);
        let signed = Signed { signer, certificates, further_ids: &[], time, usage: Usage::Any };
        self.check_path(&signed).map_err(|fault| CadesError::Untrusted(fault.to_string()))
    }

    fn check_path(&self, signed: &Signed<'_>) -> Result<(), Fault> {
        match self.0.contains(signed.signer) {
            true => path::check(&[signed.signer], signed),
            false => self.find_path(signed),
        }
    }

    /// Has webpki propose paths, until one also passes [`path::check`].
    fn find_path(&self, signed: &Signed<'_>) -> Result<(), Fault> {
        let own = signed.signer;
        let roots: Vec<_> = self.0.iter().map(as_der).collect();
        let (anchors, trusted): (Vec<_>, Vec<_>) = (roots.iter().zip(&self.0))
            .filter_map(|(der, root)| Some((anchor_from_trusted_cert(der).ok()?, root)))
            .unzip();
        let sent = signed.certificates.iter().filter_map(|it| Certificate::from_der(it).ok());
        let sent: Vec<_> = sent.collect();
        let others: Vec<_> = sent.iter().map(as_der).collect();
        let algorithms = Algorithm::all();
        let algorithms: Vec<_> =
            algorithms.iter().map(|it| it as &dyn SignatureVerificationAlgorithm).collect();
        let time = UnixTime::since_unix_epoch(Duration::from_micros(signed.time));

        // webpki's errors cannot carry ours.
        let fault = Cell::new(None);
        let check = |found: &VerifiedPath<'_>| {
            let mut path = vec![own];
            for issuer in found.intermediate_certificates() {
                let issuer = sent.iter().find(|it| it.as_der() == &*issuer.der());
                path.push(issuer.ok_or(webpki::Error::UnknownIssuer)?);
            }
            // A renewed root has an equal anchor, but another validity.
            let at = anchors.iter().position(|it| ptr::eq(it, found.anchor()));
            path.push(trusted[at.ok_or(webpki::Error::UnknownIssuer)?]);
            path::check(&path, signed).map_err(|it| {
                fault.set(Some(it));
                webpki::Error::UnknownIssuer
            })
        };
        let der = as_der(own);
        let found = EndEntityCert::try_from(&der).and_then(|own| {
            own.verify_for_usage(
                &algorithms,
                &anchors,
                &others,
                time,
                signed.usage,
                None,
                Some(&check),
            )
            .map(drop)
        });
        found.map_err(|error| fault.take().unwrap_or_else(|| Fault::of(&error, &sent, &self.0)))
    }
}

/// The certificates of a timestamp or of an export's signature.
struct Signed<'a> {
    signer: &'a Certificate,
    /// The DER of all that came with it.
    certificates: &'a [Vec<u8>],
    /// Those that the signer names besides its own.
    further_ids: &'a [SignedId],
    /// The time at which the path must be valid.
    time: u64,
    usage: Usage,
}

/// The purpose that a certificate's extended key usages must allow, if it has any.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Usage {
    /// [`Timestamp`] has checked the authority's own more strictly.
    Timestamps,
    /// Issuers give certificates for documents many different usages.
    Any,
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let usages = usages.collect::<Result<Vec<_>, _>>()?;
        let has = |oid: &[u8]| usages.iter().any(|it| *it == KeyPurposeId::new(oid));
        let is_allowed = *self == Self::Any
            || usages.is_empty()
            || has(ID_KP_TIME_STAMPING.as_bytes())
            || has(ANY_EXTENDED_KEY_USAGE.as_bytes());
        // The more exact error needs a context that would be discarded.
        is_allowed.then_some(()).ok_or(webpki::Error::EmptyEkuExtension)
    }
}

fn as_der(certificate: &Certificate) -> CertificateDer<'_> {
    certificate.as_der().into()
}

const LABEL: &str = "CERTIFICATE";

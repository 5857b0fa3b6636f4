//! A certificate chain, and the reasons for which clients reject one.
//!
//! The node does not know which roots its clients trust, so it checks only the chain itself.

use std::fmt;
use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cmtp_server_core::config::ANY_HOST;
use cmtp_server_store::clock::now_seconds;
use rustls::CertificateError::{
    BadSignature, ExpiredContext, InvalidPurpose, InvalidPurposeContext, NotValidYetContext,
    UnsupportedSignatureAlgorithmForPublicKeyContext,
};
use rustls::Error::InvalidCertificate;
use rustls::RootCertStore;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use webpki::{EndEntityCert, anchor_from_trusted_cert};

/// A server's certificate with its key, and the certificates that are sent after it.
#[derive(Debug)]
pub(crate) struct Chain {
    pub(crate) certified: Arc<CertifiedKey>,
    /// The validity of the server's certificate, in seconds since 1970.
    validity: Option<Range<u64>>,
    /// Whether its extended key usage excludes server authentication.
    has_other_purpose: bool,
    /// The validity of each intermediate between it and a root. `None` if there are further
    /// certificates, but none of them has signed it.
    intermediates: Option<Vec<Range<u64>>>,
}

/// A reason for clients to reject a chain. Its text continues a sentence about the certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Defect {
    Time(OutsideValidity),
    IntermediateTime(OutsideValidity),
    /// These host names are not covered.
    Names(Vec<String>),
    OtherPurpose,
    OtherIssuer,
    /// It lacks intermediates, and the chain in use has some.
    NoIntermediates,
}

/// The bound that the current time is outside of, in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutsideValidity {
    Before(u64),
    After(u64),
}

impl Chain {
    pub(crate) fn new(certified: CertifiedKey) -> Self {
        Self {
            validity: certified.cert.first().and_then(validity),
            has_other_purpose: certified.cert.first().is_some_and(has_other_purpose),
            intermediates: intermediates(&certified.cert),
            certified: Arc::new(certified),
        }
    }

    /// Returns the reason that this chain must not replace `current`: it fails one of `hosts` that
    /// works now. Without `hosts`, the names are unknown, and only the rest is checked.
    pub(crate) fn regression(&self, current: &Self, hosts: &[String]) -> Option<Defect> {
        let has_any_host = hosts.iter().any(|host| host == ANY_HOST);
        let working: Vec<_> = hosts.iter().filter(|host| current.covers(host)).cloned().collect();
        let serves_nothing = working.is_empty() && !hosts.is_empty() && !has_any_host;
        if serves_nothing || current.time_defect().is_some() || current.has_other_purpose {
            return None;
        }
        let has_intermediates = current.intermediates.as_ref().is_some_and(|it| !it.is_empty());
        let is_bare = has_intermediates && self.certified.cert.windows(2).all(|it| it[0] == it[1]);
        // Some clients find a path of their own, so the same kind of defect in both is no loss.
        let excused = current.issuer_defect().as_ref().map(discriminant);
        self.time_defect()
            .or_else(|| self.purpose_defect())
            .or_else(|| self.name_defect(&working))
            .or_else(|| self.lost_names(current).filter(|_| has_any_host))
            .or_else(|| self.issuer_defect().filter(|it| Some(discriminant(it)) != excused))
            .or_else(|| is_bare.then_some(Defect::NoIntermediates))
    }

    /// Returns each reason that clients of `hosts` reject this chain.
    pub(crate) fn defects(&self, hosts: &[String]) -> impl Iterator<Item = Defect> + use<> {
        [self.time_defect(), self.purpose_defect(), self.name_defect(hosts), self.issuer_defect()]
            .into_iter()
            .flatten()
    }

    /// Returns the reason that all clients reject this chain now.
    pub(crate) fn time_defect(&self) -> Option<Defect> {
        OutsideValidity::of(self.validity.as_ref()?).map(Defect::Time)
    }

    /// Returns whether the certificate is for the host name or address `host`.
    pub(crate) fn covers(&self, host: &str) -> bool {
        let own = self.certified.cert.first().and_then(|it| ParsedCertificate::try_from(it).ok());
        own.zip(ServerName::try_from(host).ok())
            .is_some_and(|(own, host)| verify_server_name(&own, &host).is_ok())
    }

    /// Returns whether the certificate has less than a third of its time left.
    pub(crate) fn is_due(&self) -> bool {
        self.validity.as_ref().is_none_or(|it| now_seconds() + length(it) / 3 >= it.end)
    }

    /// Returns the earliest end of the certificate or an intermediate, in seconds since 1970.
    pub(crate) fn expiry(&self) -> Option<u64> {
        self.validity.iter().chain(self.intermediates.iter().flatten()).map(|it| it.end).min()
    }

    /// Returns the rest of a sentence about the certificate, if it or an intermediate is near its end.
    pub(crate) fn notice(&self) -> Option<String> {
        // ACME renews when a third is left, so half of that means that it fails.
        let is_ending = |it: &&Range<u64>| {
            OutsideValidity::of(it).is_none()
                && now_seconds() + (length(it) / 6).min(NOTICE_SECONDS) > it.end
        };
        if let Some(own) = self.validity.as_ref().filter(is_ending) {
            return Some(format!("expires at {}; renew it", date(own.end)));
        }
        let end = date(self.intermediates.iter().flatten().find(is_ending)?.end);
        Some(format!("has an intermediate that expires at {end}; get the current chain"))
    }

    fn purpose_defect(&self) -> Option<Defect> {
        self.has_other_purpose.then_some(Defect::OtherPurpose)
    }

    fn name_defect(&self, hosts: &[String]) -> Option<Defect> {
        let missing = hosts.iter().filter(|host| *host != ANY_HOST && !self.covers(host));
        let missing: Vec<_> = missing.cloned().collect();
        (!missing.is_empty()).then_some(Defect::Names(missing))
    }

    /// Returns the names of `current` if none of them is left. A renewal may drop some.
    fn lost_names(&self, current: &Self) -> Option<Defect> {
        let before = current.names();
        let after = self.names();
        let is_kept = |name: &String| after.contains(name) || self.covers(name);
        let has_common = before.iter().any(is_kept) || after.iter().any(|it| current.covers(it));
        (!before.is_empty() && !has_common).then_some(Defect::Names(before))
    }

    fn names(&self) -> Vec<String> {
        let own = self.certified.cert.first().and_then(|it| EndEntityCert::try_from(it).ok());
        own.map(|it| it.valid_dns_names().map(str::to_owned).collect()).unwrap_or_default()
    }

    fn issuer_defect(&self) -> Option<Defect> {
        match &self.intermediates {
            Some(all) => all.iter().find_map(OutsideValidity::of).map(Defect::IntermediateTime),
            None => Some(Defect::OtherIssuer),
        }
    }
}

impl OutsideValidity {
    fn of(validity: &Range<u64>) -> Option<Self> {
        if now_seconds() + CLOCK_SKEW_SECONDS < validity.start {
            return Some(Self::Before(validity.start));
        }
        (validity.end < now_seconds()).then_some(Self::After(validity.end))
    }
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time(bound @ OutsideValidity::Before(_)) => {
                write!(f, "{bound}, so clients reject it")
            }
            Self::Time(bound) => write!(f, "{bound}, so clients reject it; renew it"),
            Self::IntermediateTime(bound) => write!(
                f,
                "has an intermediate that {bound}, so clients may reject it; get the current chain"
            ),
            Self::Names(names) => {
                write!(f, "is not for {}, so clients reject it", names.join(", "))
            }
            Self::OtherPurpose => f.write_str(
                "is not for server authentication, so clients reject it; \
                 get one with the extended key usage serverAuth",
            ),
            Self::OtherIssuer => f.write_str(
                "was signed by none of the certificates after it, so clients may reject it; \
                 put its own intermediates there",
            ),
            Self::NoIntermediates => f.write_str(
                "has no intermediates, unlike the one in use, so clients may reject it; \
                 append them, or restart if it needs none",
            ),
        }
    }
}

impl fmt::Display for OutsideValidity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Before(start) => write!(f, "is not valid before {}", date(start)),
            Self::After(end) => write!(f, "expired at {}", date(end)),
        }
    }
}

/// Formats seconds since 1970.
fn date(seconds: u64) -> String {
    cmtp_view::value::time_in_seconds(seconds.saturating_mul(cmtp_spec::SECOND))
}

/// Follows the issuers of the first certificate, in any order, as clients do. A root does not count,
/// because clients use their own copy.
fn intermediates(chain: &[CertificateDer<'_>]) -> Option<Vec<Range<u64>>> {
    let (own, others) = chain.split_first()?;
    let mut unused: Vec<_> = others.iter().filter(|it| *it != own).collect();
    let mut path = Vec::new();
    let mut last = own;
    while let Some(name) = issuer_name(last) {
        let is_issuer = |it: &&CertificateDer<'_>| {
            anchor_from_trusted_cert(it).is_ok_and(|it| *it.subject == *name)
                && (last != own || !has_other_signer(own, it))
        };
        // A file may have an issuer's old and new certificate.
        let rank = |it: &&CertificateDer<'_>| {
            validity(it).map(|it| (OutsideValidity::of(&it).is_none(), it.end))
        };
        let Some(issuer) = unused.iter().copied().filter(is_issuer).max_by_key(rank) else {
            return (last != own || unused.is_empty()).then_some(path);
        };
        unused.retain(|it| *it != issuer);
        path.extend(issuer_name(issuer).and_then(|_| validity(issuer)));
        last = issuer;
    }
    Some(path)
}

/// Returns the name of the issuer, unless that is the certificate's own.
fn issuer_name(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    (parsed.issuer() != parsed.subject()).then(|| parsed.issuer().to_vec())
}

/// Returns whether the signature of `own` is known not to be from `issuer`. Clients may support
/// more algorithms than the node.
fn has_other_signer(own: &CertificateDer<'_>, issuer: &CertificateDer<'_>) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates([issuer.clone()]);
    let verified = validity(own).and_then(|it| verify(own, &roots, it.start));
    let Some(Err(InvalidCertificate(error))) = verified else { return false };
    match error {
        BadSignature => true,
        UnsupportedSignatureAlgorithmForPublicKeyContext {
            signature_algorithm_id,
            public_key_algorithm_id,
        } => key_type(&signature_algorithm_id) != key_type(&public_key_algorithm_id),
        _ => false,
    }
}

/// Returns the start of an algorithm's OID, after its tag and length. It tells RSA, ECDSA and Ed25519
/// apart, and is the same for a key and its signatures, with any curve or hash.
fn key_type(algorithm: &[u8]) -> Option<&[u8]> {
    algorithm.get(2..algorithm.len().min(6))
}

fn has_other_purpose(own: &CertificateDer<'_>) -> bool {
    let verified = validity(own).and_then(|it| verify(own, &RootCertStore::empty(), it.start));
    matches!(verified, Some(Err(InvalidCertificate(InvalidPurpose | InvalidPurposeContext { .. }))))
}

pub(super) fn has_expired(certificate: &CertificateDer<'_>) -> bool {
    validity(certificate).is_some_and(|it| it.end < now_seconds())
}

/// Returns the validity in seconds since 1970. rustls reveals it only in its errors.
fn validity(certificate: &CertificateDer<'_>) -> Option<Range<u64>> {
    let bound = |seconds| match verify(certificate, &RootCertStore::empty(), seconds)? {
        Err(InvalidCertificate(ExpiredContext { not_after, .. })) => Some(not_after.as_secs()),
        Err(InvalidCertificate(NotValidYetContext { not_before, .. })) => {
            Some(not_before.as_secs())
        }
        _ => None,
    };
    Some(bound(0).unwrap_or_default()..bound(u64::MAX)?)
}

fn verify(
    certificate: &CertificateDer<'_>,
    roots: &RootCertStore,
    seconds: u64,
) -> Option<Result<(), rustls::Error>> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
    let algorithms = default_provider().signature_verification_algorithms.all;
    Some(verify_server_cert_signed_by_trust_anchor(&parsed, roots, &[], time, algorithms))
}

const fn length(validity: &Range<u64>) -> u64 {
    validity.end.saturating_sub(validity.start)
}

/// A new certificate may begin slightly after this machine's time.
const CLOCK_SKEW_SECONDS: u64 = 60;
const NOTICE_SECONDS: u64 = 14 * 86_400;

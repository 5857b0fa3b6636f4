//! Node authentication. See `cmtp-spec/spec/09-quic.md` and `cmtp-spec/spec/13-receipts.md`.

pub(crate) mod known_domains;
pub(crate) mod known_fleets;
pub(crate) mod known_keys;
pub mod known_logs;
pub(crate) mod known_nodes;
pub(crate) mod known_peers;
pub mod known_rosters;

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cmtp_codec::fleet::{self, Pin};
use cmtp_codec::{KeyList, PublicKey, SignatureError, Verified};
use cmtp_spec::KeyUse;
use jiff::Timestamp;

/// The policy for authenticating a node on a new connection.
///
/// Unless a certificate authority attests the node, its key list must contain the certificate's
/// key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trust {
    /// Accept only the node with this root key, for example from a URL or a configuration.
    Pinned(PublicKey),
    /// Accept only the node that was seen at this address before.
    Known {
        /// The node's root key.
        root: PublicKey,
        /// The number of its last key list. A lower number is rejected.
        number: u64,
    },
    /// Accept any node whose certificate for the host name is attested by the system's certificate
    /// authorities.
    Authorities,
    /// Accept any node (trust on first use). Certificate authorities are tried first, except on
    /// loopback.
    FirstUse,
    /// Accept any node that the fleet with this key has certified, unless it is known to be revoked.
    Fleet(PublicKey),
    /// Like [`Trust::Fleet`], for one node. To meet another is an error that a later attempt may not have.
    FleetNode {
        /// The fleet's key.
        fleet: PublicKey,
        /// The node's root key.
        root: PublicKey,
    },
}

impl From<Pin> for Trust {
    fn from(pin: Pin) -> Self {
        match pin {
            Pin::Node(root) => Self::Pinned(root),
            Pin::Fleet(fleet) => Self::Fleet(fleet),
        }
    }
}

impl Trust {
    /// Selects the policy for an address: the `named` node, else the node seen `before`, else trust
    /// on first use.
    pub fn of(named: Option<PublicKey>, before: Option<KnownNode>) -> Self {
        match (named, before) {
            // Use the known key list number even for a pinned node, to detect an outdated list.
            (Some(root), Some(known)) if known.root == root => {
                Self::Known { root, number: known.number }
            }
            (Some(root), _) => Self::Pinned(root),
            (None, Some(KnownNode { root, number })) => Self::Known { root, number },
            (None, None) => Self::FirstUse,
        }
    }
}

/// A node that was pinned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownNode {
    /// The node's root key.
    pub root: PublicKey,
    /// The number of its last key list.
    pub number: u64,
}

/// The method by which a node was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) enum TrustedBy {
    /// The root key matches the pin.
    Pin,
    /// The node was seen at this address before.
    Known,
    /// A certificate authority attests the node.
    Authorities,
    /// The node was trusted on first use, without other evidence.
    FirstUse,
}

/// The highest key list number seen of each node.
#[derive(Debug, Default)]
pub(crate) struct KeyListNumbers(Mutex<HashMap<PublicKey, u64>>);

impl KeyListNumbers {
    pub(crate) fn of(&self, root: &PublicKey) -> Option<u64> {
        self.seen().get(root).copied()
    }

    /// Records the number of a key list that a node sent.
    ///
    /// # Errors
    /// [`Untrusted::OldKeys`] if the node has sent a higher number before.
    pub(crate) fn raise(&self, root: &PublicKey, shown: u64) -> Result<(), Untrusted> {
        let mut numbers = self.seen();
        let seen = numbers.entry(*root).or_insert(shown);
        if shown < *seen {
            return Err(Untrusted::OldKeys { seen: *seen, shown });
        }
        *seen = shown;
        Ok(())
    }

    fn seen(&self) -> MutexGuard<'_, HashMap<PublicKey, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The result of evaluating the peer's TLS certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    /// The certificate's key, if it is an Ed25519 key.
    pub(crate) key: Option<PublicKey>,
    /// Whether a certificate authority attests it for the host name.
    pub(crate) attested: bool,
}

impl Trust {
    /// Authenticates a node by its `keys` and `certificate`.
    ///
    /// `seen` is the highest key list number known for `keys.root`, apart from the one in `self`.
    pub(crate) fn decide(
        &self,
        keys: KeyList,
        certificate: Certificate,
        seen: Option<u64>,
        now: u64,
    ) -> Result<(Verified<KeyList>, TrustedBy), Untrusted> {
        // [RCP-2] A receiver MUST reject a list whose signature does not verify under its root key.
        let keys = keys.verify()?;
        let by = match *self {
            Self::Pinned(_) | Self::Fleet(_) | Self::FleetNode { .. } => TrustedBy::Pin,
            Self::Known { .. } => TrustedBy::Known,
            Self::Authorities if !certificate.attested => return Err(Untrusted::NotVouched),
            Self::Authorities => TrustedBy::Authorities,
            Self::FirstUse if certificate.attested => TrustedBy::Authorities,
            Self::FirstUse => TrustedBy::FirstUse,
        };
        // [RCP-2] It MUST reject a list whose root key is not the trusted one.
        if let Some(expected) = self.root()
            && keys.root != expected
        {
            return Err(Untrusted::OtherNode { expected, shown: keys.root });
        }
        // [FLT-25] A client that has pinned a fleet MUST reject a list without that fleet's certificate.
        if let Some(fleet) = self.fleet()
            && self.fleet_of(&keys) != Some(fleet)
        {
            return Err(Untrusted::NotInFleet { fleet, shown: keys.root });
        }
        // [RCP-2] It MUST reject a number lower than one already seen for that root key.
        let seen = seen.max(self.number());
        if let Some(seen) = seen.filter(|&seen| keys.number < seen) {
            return Err(Untrusted::OldKeys { seen, shown: keys.number });
        }
        // [QUI-3] The key list must have the certificate's key as a currently valid `tls` key,
        // unless an authority attests it.
        let listed = certificate.key.is_some_and(|key| keys.allows(KeyUse::TLS, &key, now));
        if !listed && by != TrustedBy::Authorities {
            let node = keys.root;
            return Err(match certificate.key.and_then(|key| valid_from(&keys, &key, now)) {
                Some(from) => Untrusted::NotYetValid { node, from, now },
                None => Untrusted::ForeignCertificate { node },
            });
        }
        Ok((keys, by))
    }

    /// Returns the required root key, if the policy has one.
    pub(crate) const fn root(&self) -> Option<PublicKey> {
        match *self {
            Self::Pinned(root) | Self::Known { root, .. } | Self::FleetNode { root, .. } => {
                Some(root)
            }
            Self::Authorities | Self::FirstUse | Self::Fleet(_) => None,
        }
    }

    /// Returns the key of the required fleet, if the policy has one.
    pub(crate) const fn fleet(&self) -> Option<PublicKey> {
        match *self {
            Self::Fleet(fleet) | Self::FleetNode { fleet, .. } => Some(fleet),
            _ => None,
        }
    }

    /// Returns the fleet that has certified the node with `keys`, unless the policy trusts that node by itself.
    pub(crate) fn fleet_of(&self, keys: &KeyList) -> Option<PublicKey> {
        match self {
            Self::Pinned(_) | Self::Known { .. } => None,
            _ => fleet::Certificate::of(keys).map(|it| it.fleet),
        }
    }

    const fn number(&self) -> Option<u64> {
        match *self {
            Self::Known { number, .. } => Some(number),
            _ => None,
        }
    }
}

/// Returns the time at which a TLS key becomes valid, if that is after `now`.
fn valid_from(keys: &KeyList, key: &PublicKey, now: u64) -> Option<u64> {
    let own = keys.keys.iter().filter(|listed| (listed.key_use, listed.key) == (KeyUse::TLS, *key));
    own.map(|listed| listed.not_before).filter(|&from| from > now).min()
}

/// The reason that a node failed authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Untrusted {
    /// The key list is not signed by its root key.
    #[error("the node's key list is not signed by its root key: {0}")]
    KeyList(#[from] SignatureError),
    /// The peer is a different node.
    #[error("expected node {expected}, but the peer is {shown}")]
    OtherNode {
        /// The trusted root key.
        expected: PublicKey,
        /// The root key that the peer presented.
        shown: PublicKey,
    },
    /// The peer has no certificate of the fleet.
    #[error("expected a node of {}, but that fleet has not certified the peer {shown}", Pin::Fleet(*fleet))]
    NotInFleet {
        /// The fleet's key.
        fleet: PublicKey,
        /// The root key that the peer presented.
        shown: PublicKey,
    },
    /// The fleet has revoked the peer, whose keys may be stolen.
    #[error("{} has revoked the node {node}; the connection may be intercepted", Pin::Fleet(*fleet))]
    Revoked {
        /// The fleet's key.
        fleet: PublicKey,
        /// The root key that the peer presented.
        node: PublicKey,
    },
    /// The fleet's stored roster is damaged, so its revoked nodes are unknown.
    #[error(
        "can't read the roster archives/{}.roster in the home directory; restore it, or remove it",
        fleet.multibase()
    )]
    UnreadableRoster {
        /// The fleet's key.
        fleet: PublicKey,
    },
    /// The key list is outdated and may contain a revoked key.
    #[error(
        "the node sent key list {shown}, but has sent {seen} before; if it was restored from a \
         backup, its operator must sign a newer list: cmtpd keys rotate"
    )]
    OldKeys {
        /// The highest number seen.
        seen: u64,
        /// The number that the node presented.
        shown: u64,
    },
    /// The certificate does not belong to the node. The connection may be intercepted.
    #[error(
        "the certificate's key is not a valid TLS key of {node}; the connection may be intercepted"
    )]
    ForeignCertificate {
        /// The node whose key list was presented.
        node: PublicKey,
    },
    /// The node's TLS key is not valid yet. Either the local clock is wrong, or the node's was when
    /// it generated the key.
    #[error(
        "this machine's clock says {}, but the keys of {node} are not valid until {}; correct \
         the clock that is wrong. If the node's clock was wrong when it generated the keys, its \
         operator must replace them: cmtpd keys rotate",
        time_in_seconds(*now), time_in_seconds(*from)
    )]
    NotYetValid {
        /// The node whose key list was presented.
        node: PublicKey,
        /// The start of the key's validity, in microseconds since 1970.
        from: u64,
        /// The local time, in microseconds since 1970.
        now: u64,
    },
    /// No certificate authority attests the certificate.
    #[error("no certificate authority attests the node")]
    NotVouched,
}

/// Formats microseconds since 1970 as RFC 3339 in UTC, or as a number if they are out of range.
fn time_in_seconds(at: u64) -> String {
    match i64::try_from(at).map(Timestamp::from_microsecond) {
        Ok(Ok(time)) => format!("{time:.0}"),
        _ => format!("{at} µs"),
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{ListedKey, SigningKey};

    use super::*;
    use crate::testing::signing_key;

    const NOW: u64 = 1_000;

    fn list(root: &SigningKey, number: u64, tls: PublicKey, not_after: u64) -> KeyList {
        let tls = ListedKey { key_use: KeyUse::TLS, key: tls, not_before: 0, not_after };
        KeyList::sign(root, number, vec![tls])
    }

    fn certificate(key: PublicKey, attested: bool) -> Certificate {
        Certificate { key: Some(key), attested }
    }

    #[test]
    fn trust_decides_by_key_list_root_and_certificate() {
        // [QUI-3] [RCP-2]
        let (root, other, tls) = (signing_key(1), signing_key(2), signing_key(3).public());
        let (id, stranger) = (root.public(), other.public());
        let keys = || list(&root, 5, tls, 2_000);
        let foreign = Err(Untrusted::ForeignCertificate { node: id });
        let other_node = Err(Untrusted::OtherNode { expected: stranger, shown: id });
        let table = [
            (Trust::Pinned(id), certificate(tls, false), None, Ok(TrustedBy::Pin)),
            (Trust::Pinned(stranger), certificate(tls, true), None, other_node),
            (Trust::Pinned(id), certificate(stranger, false), None, foreign),
            // A pin is stricter than an authority.
            (Trust::Pinned(id), certificate(stranger, true), None, foreign),
            (
                Trust::Known { root: id, number: 5 },
                certificate(tls, false),
                None,
                Ok(TrustedBy::Known),
            ),
            (
                Trust::Known { root: id, number: 6 },
                certificate(tls, false),
                None,
                Err(Untrusted::OldKeys { seen: 6, shown: 5 }),
            ),
            (Trust::Known { root: stranger, number: 0 }, certificate(tls, false), None, other_node),
            (
                Trust::FirstUse,
                certificate(tls, false),
                Some(9),
                Err(Untrusted::OldKeys { seen: 9, shown: 5 }),
            ),
            (Trust::FirstUse, certificate(tls, false), Some(5), Ok(TrustedBy::FirstUse)),
            (Trust::FirstUse, certificate(stranger, false), None, foreign),
            (Trust::FirstUse, certificate(stranger, true), None, Ok(TrustedBy::Authorities)),
            (Trust::Authorities, certificate(stranger, true), None, Ok(TrustedBy::Authorities)),
            (
                Trust::Authorities,
                Certificate { key: None, attested: true },
                None,
                Ok(TrustedBy::Authorities),
            ),
            (Trust::Authorities, certificate(tls, false), None, Err(Untrusted::NotVouched)),
        ];
        for (trust, certificate, seen, expected) in table {
            let decided = trust.decide(keys(), certificate, seen, NOW).map(|(_, by)| by);
            assert_eq!(decided, expected, "{trust:?} {certificate:?}");
        }
    }

    #[test]
    fn a_fleet_admits_only_the_nodes_that_it_has_certified() {
        // [FLT-25]
        let root = signing_key(1);
        let tls = signing_key(3).public();
        let own = signing_key(4);
        let foreign = signing_key(5);
        let node = root.public();
        let fleet = own.public();
        let certified = |by: &SigningKey, subject: PublicKey| {
            let mut rows = list(&root, 0, tls, 2_000).keys;
            rows.extend(fleet::Certificate::sign(by, &subject, 1).rows());
            KeyList::sign(&root, 0, rows)
        };
        let outsider = Err(Untrusted::NotInFleet { fleet, shown: node });
        let table = [
            (Trust::Fleet(fleet), certified(&own, node), tls, Ok(())),
            (Trust::Fleet(fleet), certified(&foreign, node), tls, outsider),
            (Trust::Fleet(fleet), certified(&own, tls), tls, outsider),
            (Trust::Fleet(fleet), list(&root, 0, tls, 2_000), tls, outsider),
            (
                Trust::Fleet(fleet),
                certified(&own, node),
                fleet,
                Err(Untrusted::ForeignCertificate { node }),
            ),
            (Trust::FleetNode { fleet, root: node }, certified(&own, node), tls, Ok(())),
            (Trust::FleetNode { fleet, root: node }, certified(&foreign, node), tls, outsider),
            (
                Trust::FleetNode { fleet, root: tls },
                certified(&own, node),
                tls,
                Err(Untrusted::OtherNode { expected: tls, shown: node }),
            ),
        ];
        for (row, (trust, keys, shown, expected)) in table.into_iter().enumerate() {
            let decided = trust.decide(keys, certificate(shown, true), None, NOW).map(drop);
            assert_eq!(decided, expected, "row {row}");
        }
    }

    #[test]
    fn a_tls_key_counts_only_while_it_is_valid() {
        // [QUI-3]
        let (root, tls) = (signing_key(1), signing_key(3).public());
        for (not_after, good) in [(NOW, false), (NOW + 1, true)] {
            let keys = list(&root, 0, tls, not_after);
            let decided = Trust::FirstUse.decide(keys, certificate(tls, false), None, NOW);
            assert_eq!(decided.is_ok(), good, "{not_after}");
        }
    }

    #[test]
    fn key_not_yet_valid_is_reported_as_a_clock_error() {
        let (root, tls) = (signing_key(1), signing_key(3).public());
        let day = 86_400_000_000;
        let listed = |not_before| ListedKey {
            key_use: KeyUse::TLS,
            key: tls,
            not_before,
            not_after: 9 * day,
        };
        let decide = |shown: PublicKey, from| {
            let keys = KeyList::sign(&root, 0, vec![listed(from)]);
            Trust::FirstUse.decide(keys, certificate(shown, false), None, day).err()
        };
        let node = root.public();
        let early = Untrusted::NotYetValid { node, from: 2 * day, now: day };
        assert_eq!(decide(tls, 2 * day), Some(early));
        let message = early.to_string();
        for part in ["clock says 1970-01-02T00:00:00Z", "until 1970-01-03T00:00:00Z"] {
            assert!(message.contains(part), "{message}");
        }
        assert_eq!(decide(root.public(), 2 * day), Some(Untrusted::ForeignCertificate { node }));
        assert_eq!(decide(tls, day), None);
    }

    #[test]
    fn key_list_with_bad_signature_is_rejected() {
        // [RCP-2]
        let (root, tls) = (signing_key(1), signing_key(3).public());
        let mut keys = list(&root, 0, tls, 2_000);
        keys.number = 1;
        let error = Trust::FirstUse.decide(keys, certificate(tls, false), None, NOW).err().unwrap();
        assert_eq!(error, Untrusted::KeyList(SignatureError::Mismatch));
    }
}

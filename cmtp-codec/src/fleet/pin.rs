//! The identity that a verifier trusts.

use std::fmt;
use std::str::FromStr;

use crate::key::{DidError, PublicKey};

/// A node or a fleet. Exhaustive, because a verifier must handle each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pin {
    /// The node with this root key. It is written `did:key:z6Mk…`.
    Node(PublicKey),
    /// Every node that this key has certified. It is written `fleet:z6Mk…`.
    Fleet(PublicKey),
}

impl Pin {
    /// The start of a fleet's identifier.
    pub const FLEET_PREFIX: &'static str = "fleet:";

    /// Returns the root key, if this is a node.
    pub const fn node(self) -> Option<PublicKey> {
        match self {
            Self::Node(key) => Some(key),
            Self::Fleet(_) => None,
        }
    }

    /// Returns the fleet's key, if this is a fleet.
    pub const fn fleet(self) -> Option<PublicKey> {
        match self {
            Self::Node(_) => None,
            Self::Fleet(key) => Some(key),
        }
    }
}

impl From<PublicKey> for Pin {
    fn from(node: PublicKey) -> Self {
        Self::Node(node)
    }
}

impl FromStr for Pin {
    type Err = DidError;

    fn from_str(text: &str) -> Result<Self, DidError> {
        match text.strip_prefix(Self::FLEET_PREFIX) {
            Some(key) => PublicKey::from_multibase(key).map(Self::Fleet),
            None => text.parse().map(Self::Node),
        }
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(key) => key.fmt(f),
            Self::Fleet(key) => write!(f, "{}{}", Self::FLEET_PREFIX, key.multibase()),
        }
    }
}

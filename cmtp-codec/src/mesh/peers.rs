//! A node's peers, as a `peers` entry records them.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_spec::limits;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::mesh::ForwardedTarget;
use crate::pattern::{Pattern, Scope};
use crate::policies::PolicyFiles;
use crate::trust::Verified;

/// A validated list of peers, in ascending order of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerList(Vec<PeerSettings>);

/// One peer: how this node calls it, and what its callers may do here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub struct PeerSettings {
    /// The local name. Empty in a file whose directory gives the name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The peer's root key.
    #[serde(with = "did")]
    pub did: PublicKey,
    /// `host:port`, or a comma-separated list for a cluster. `None` if this node does not call the
    /// peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The groups and DIDs that may call the peer through this node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub callers: BTreeSet<String>,
    /// The groups that this node attests to the peer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub vouch: BTreeSet<String>,
    /// The names of the attributes that this node attests to the peer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub vouch_attributes: BTreeSet<String>,
    /// Patterns of the targets that the peer's callers may read here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read: Vec<String>,
    /// Patterns of the targets that the peer's callers may write here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write: Vec<String>,
    /// Bytes that the peer may add to the journal in a day. The default is one address's quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal_max: Option<u64>,
    /// A key list of the peer that its operator delivered by hand, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// The peer's own policy set: the text of each file, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policies: BTreeMap<String, String>,
}

impl PeerList {
    /// Sorts and validates `peers`.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn new(mut peers: Vec<PeerSettings>) -> Result<Self, PeerError> {
        if peers.len() as u64 > limits::PEERS_MAX {
            return Err(PeerError::TooMany);
        }
        peers.sort_by(|a, b| a.name.cmp(&b.name));
        for (at, peer) in peers.iter().enumerate() {
            PeerSettings::check_name(&peer.name)?;
            peer.scope()?;
            peer.policy_files()?;
            peer.key_list()?;
            let is_same = |other: &&PeerSettings| other.did == peer.did || other.name == peer.name;
            if let Some(first) = peers[..at].iter().find(is_same) {
                let (first, second) = (first.name.clone(), peer.name.clone());
                return Err(PeerError::Duplicate { first, second });
            }
        }
        Ok(Self(peers))
    }

    /// Parses the content of a `peers` entry.
    ///
    /// # Errors
    /// Fails like [`PeerList::new`], or with [`PeerError::Json`].
    pub fn from_note(content: &[u8]) -> Result<Self, PeerError> {
        Self::new(serde_json::from_slice(content)?)
    }

    /// Returns the content for a `peers` entry.
    pub fn to_note(&self) -> Vec<u8> {
        // Strings, numbers and maps with string keys always serialize.
        serde_json::to_vec(&self.0).unwrap_or_default()
    }

    /// Returns the peers.
    pub fn peers(&self) -> &[PeerSettings] {
        &self.0
    }

    /// Returns the peer with this root key.
    pub fn find(&self, did: &PublicKey) -> Option<&PeerSettings> {
        self.0.iter().find(|peer| peer.did == *did)
    }
}

impl PeerSettings {
    /// Creates a peer that is not called and has no rights.
    pub fn new(name: impl Into<String>, did: PublicKey) -> Self {
        Self {
            name: name.into(),
            did,
            address: None,
            callers: BTreeSet::new(),
            vouch: BTreeSet::new(),
            vouch_attributes: BTreeSet::new(),
            read: Vec::new(),
            write: Vec::new(),
            journal_max: None,
            keys: None,
            policies: BTreeMap::new(),
        }
    }

    /// Checks a peer's name.
    ///
    /// # Errors
    /// Returns [`PeerError::Name`].
    pub fn check_name(name: &str) -> Result<(), PeerError> {
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let is_valid = (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed);
        if is_valid { Ok(()) } else { Err(PeerError::Name(name.to_owned())) }
    }

    /// Parses `read` and `write`.
    ///
    /// # Errors
    /// Returns [`PeerError::Invalid`] for a malformed pattern, or one that cannot be forwarded.
    pub fn scope(&self) -> Result<Scope, PeerError> {
        let parse = |text: &String| match Pattern::parse(text) {
            Ok(pattern) if ForwardedTarget::can_forward(pattern.opcode()) => Ok(pattern),
            Ok(_) => {
                Err(self.invalid(format!("{text}: a peer can use only 0xS, 0xE, 0xA and 0xR")))
            }
            Err(error) => Err(self.invalid(format!("{text}: {error}"))),
        };
        let all = |texts: &[String]| texts.iter().map(parse).collect::<Result<Vec<_>, _>>();
        Scope::new(all(&self.read)?, all(&self.write)?).map_err(|it| self.invalid(it.to_string()))
    }

    /// Returns the files of the peer's policy set.
    ///
    /// # Errors
    /// Returns [`PeerError::Invalid`] for an invalid name or an oversized set.
    pub fn policy_files(&self) -> Result<PolicyFiles, PeerError> {
        let mut files = PolicyFiles::default();
        for (name, text) in &self.policies {
            files.insert(name, text.clone()).map_err(|error| self.invalid(error.to_string()))?;
        }
        Ok(files)
    }

    /// Decodes and verifies `keys`.
    ///
    /// # Errors
    /// Returns [`PeerError::Invalid`] unless the peer's root key signed the list.
    pub fn key_list(&self) -> Result<Option<Verified<KeyList>>, PeerError> {
        let read = |text: &str| {
            let list = KeyList::from_bytes(BASE64.decode(text.trim().as_bytes()).ok()?).ok()?;
            list.verify().ok().filter(|list| list.root == self.did)
        };
        let invalid = || self.invalid(format!("keys is not a key list of {}", self.did));
        self.keys.as_deref().map(|text| read(text).ok_or_else(invalid)).transpose()
    }

    fn invalid(&self, cause: String) -> PeerError {
        PeerError::Invalid { name: self.name.clone(), cause }
    }
}

/// An error in a list of peers.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    /// A name is invalid.
    #[error("invalid peer name {0:?}; use 1 to {NAME_MAX} lower-case letters, digits and hyphens")]
    Name(String),
    /// Two peers have the same name or root key.
    #[error("the peers {first} and {second} have the same name or DID; remove one")]
    Duplicate {
        /// The name of one peer.
        first: String,
        /// The name of the other.
        second: String,
    },
    /// There are more than `peers-max` peers.
    #[error("a node can have at most {} peers", limits::PEERS_MAX)]
    TooMany,
    /// A setting of a peer is invalid.
    #[error("peer {name}: {cause}")]
    Invalid {
        /// The peer's name.
        name: String,
        /// The setting and its fault.
        cause: String,
    },
    /// An entry is not a list of peers.
    #[error("invalid list of peers: {0}")]
    Json(#[from] serde_json::Error),
}

/// Serializes a key as its DID.
mod did {
    use serde::{Deserialize, Deserializer, Serializer, de};

    use crate::key::PublicKey;

    pub(super) fn serialize<S: Serializer>(key: &PublicKey, out: S) -> Result<S::Ok, S::Error> {
        out.collect_str(key)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<PublicKey, D::Error> {
        String::deserialize(input)?.trim().parse().map_err(de::Error::custom)
    }
}

/// The length of a DNS label.
const NAME_MAX: usize = 63;

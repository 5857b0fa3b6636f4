//! The server's seal, as a check layer carries it.

use cmtp_spec::{FieldIndex, binding};

use crate::field::{Field, Name};
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::layer::Layer;
use crate::receipt::Receipt;

/// The server's seal or interim seal, with its receipt and the key list that verifies both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerSeal {
    /// The sealing key.
    pub key: PublicKey,
    /// The seal hash.
    pub hash: Digest,
    /// The server's R0.
    pub receipt: Receipt,
    /// The server's key list.
    pub keys: KeyList,
}

impl PeerSeal {
    /// Reads the seal from a check layer without verifying it. Returns `None` if there is none.
    ///
    /// # Errors
    /// Returns [`PeerSealError::Malformed`] if a field is missing or cannot be decoded.
    pub fn read(check: &Layer) -> Result<Option<Self>, PeerSealError> {
        let Some(hash) = check.digest(FieldIndex::PEER_SEAL) else { return Ok(None) };
        let literal = |name| Some(&check.public.iter().find(|it| it.name.as_str() == name)?.value);
        let read = || {
            Some(Self {
                key: PublicKey(literal(binding::PEER_KEY)?.as_ref().try_into().ok()?),
                hash,
                receipt: Receipt::from_bytes(check.value(FieldIndex::PEER_RECEIPT)?.clone())
                    .ok()?,
                keys: KeyList::from_bytes(literal(binding::PEER_KEYS)?.clone()).ok()?,
            })
        };
        read().map(Some).ok_or(PeerSealError::Malformed)
    }

    /// [MSH-18] Adds the seal's four fields to a check layer.
    pub fn add_to(&self, check: Layer) -> Layer {
        let literal =
            |name, value: Vec<u8>| Field { name: Name::literal(name), value: value.into() };
        check
            .with_public(Field::digest(FieldIndex::PEER_SEAL, self.hash))
            .with_public(Field::bytes(FieldIndex::PEER_RECEIPT, self.receipt.to_bytes()))
            .with_public(literal(binding::PEER_KEY, self.key.0.to_vec()))
            .with_public(literal(binding::PEER_KEYS, self.keys.to_bytes()))
    }

    /// Returns whether this is an interim seal, because the forwarder cut the stream.
    pub fn is_interim(&self) -> bool {
        self.receipt.is_for_interim()
    }
}

/// The reason why a check layer is invalid (`[MSH-27]`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PeerSealError {
    /// The layer has a status from 1 to 399.
    #[error("a check layer cannot report success in place of the peer")]
    Status,
    /// The layer passes, but has no seal.
    #[error("the check passes without the peer's seal")]
    Missing,
    /// A field of the seal is missing or cannot be decoded.
    #[error("the peer's seal is incomplete or malformed")]
    Malformed,
    /// The seal is not over the layers before the check.
    #[error("the peer's seal does not match the peer's layers")]
    OtherLayers,
    /// The key list is not the server's, or lacks the sealing key.
    #[error("the peer's seal is not by a key of the node that the target names")]
    ForeignKey,
    /// The receipt is invalid, or for another message.
    #[error("the peer's receipt is not valid for this message")]
    Receipt,
}

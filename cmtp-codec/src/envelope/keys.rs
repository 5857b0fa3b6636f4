//! The exchange in which a service obtains a route's keys from a node.
//!
//! HPKE sealing and opening happen outside this crate.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use cmtp_spec::{BusKind, KeyUse, SECOND, Status, limits};

use super::{Envelope, EnvelopeError, KeyId, Proof};
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::hash::Digest;
use crate::key::{PublicKey, SignatureError, SigningKey};
use crate::keylist::KeyList;
use crate::trust::{Unverified, Verified};
use crate::varint;

/// A service's request for keys. The envelope carries the requested key ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The node's root key.
    pub node: PublicKey,
    /// The requesting service instance.
    pub instance: KeyId,
    /// An X25519 public key, generated for this request.
    pub sealing_key: [u8; 32],
    /// The service's timestamp, in microseconds since 1970.
    pub time: u64,
}

/// A key request as received by a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The request.
    pub ask: Ask,
    /// The actor key of the requesting service.
    pub actor: PublicKey,
    /// The requested key ID.
    pub key_id: KeyId,
    /// SHA-256 of the envelope, to which the response refers.
    pub hash: Digest,
}

impl Ask {
    /// Signs a request for the keys with ID `key_id`.
    pub fn sign(&self, key_id: KeyId, actor: &SigningKey) -> Envelope {
        // A key request continues no chain, so its head is zero.
        Envelope::sign(BusKind::ASK, key_id, Digest::ZERO, self.to_payload(), actor)
    }

    /// Verifies a key request for the node with root key `node`. `now` is in microseconds since
    /// 1970.
    ///
    /// The node must still check that a route with this key ID pins the actor (`[NAT-20]`).
    ///
    /// # Errors
    /// Returns [`AskError`], which provides the response status.
    pub fn verify(
        envelope: Unverified<Envelope>,
        node: PublicKey,
        now: u64,
    ) -> Result<Verified<Asked>, AskError> {
        if envelope.untrusted().kind != BusKind::ASK {
            return Err(Kind::EnvelopeKind.at(1).into());
        }
        let ask = Self::from_payload(&envelope.untrusted().payload)?;
        // [NAT-20] A node MUST release keys only if the request is addressed to it, …
        if ask.node != node {
            return Err(AskError::OtherNode);
        }
        // [NAT-20] … its time is within `clock-skew-max` of the node's clock, …
        if now.abs_diff(ask.time) > limits::CLOCK_SKEW_MAX * SECOND {
            return Err(AskError::Time);
        }
        // [NAT-20] … and its tag is valid.
        let envelope = envelope.verify(Digest::ZERO, Proof::Signature)?;
        let (actor, key_id, hash) = (envelope.sender, envelope.key_id, envelope.hash());
        Ok(Verified::new(Asked { ask, actor, key_id, hash }))
    }

    fn to_payload(self) -> Bytes {
        let mut payload = BytesMut::with_capacity(88);
        payload.put_slice(&self.node.0);
        payload.put_slice(&self.instance.0);
        payload.put_slice(&self.sealing_key);
        payload.put_u64(self.time);
        payload.freeze()
    }

    fn from_payload(payload: &Bytes) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, 0);
        let ask = Self {
            node: PublicKey(cursor.array()?),
            instance: KeyId(cursor.array()?),
            sealing_key: cursor.array()?,
            time: cursor.time()?,
        };
        // [NAT-10] The payload must be consumed exactly.
        cursor.finish()?;
        Ok(ask)
    }
}

/// The reason why a node rejects a key request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AskError {
    /// The envelope is not a well-formed key request.
    #[error("not an ask for keys: {0}")]
    Malformed(#[from] DecodeError),
    /// The request is not signed by its sender.
    #[error(transparent)]
    Tag(#[from] EnvelopeError),
    /// The request is addressed to another node.
    #[error("the ask is for another node")]
    OtherNode,
    /// The request is stale, or the clocks differ.
    #[error("the ask is more than 5 minutes from this node's clock; set the service's clock")]
    Time,
}

impl AskError {
    /// Returns the status for the NATS micro error response.
    pub const fn status(&self) -> Status {
        // [NAT-20] 400 malformed, 403 tag, time or sender, 404 another node or an unknown id.
        match self {
            Self::Malformed(_) => Status::BAD_REQUEST,
            Self::Tag(_) | Self::Time => Status::FORBIDDEN,
            Self::OtherNode => Status::NOT_FOUND,
        }
    }
}

/// A node's response to an [`Ask`].
#[derive(Clone, PartialEq, Eq)]
pub struct SealedKeys {
    /// The unverified key list that ties the sender to the node.
    pub list: KeyList,
    /// The HPKE encapsulated key.
    pub encapsulated: [u8; 32],
    /// The encrypted request key and response key, 32 bytes each.
    pub sealed: [u8; Self::SEALED],
}

/// A verified response to an [`Ask`], to be opened with that request's X25519 key.
#[derive(Clone, Debug)]
pub struct AnsweredKeys {
    /// The node's layer key that signed the response.
    pub sender: PublicKey,
    /// The node's key list.
    pub list: Verified<KeyList>,
    /// The HPKE encapsulated key.
    pub encapsulated: [u8; 32],
    /// The encrypted request key and response key, 32 bytes each.
    pub sealed: [u8; SealedKeys::SEALED],
    /// SHA-256 of the request's envelope, which is the HPKE `aad`.
    pub ask: Digest,
}

impl SealedKeys {
    /// Size of the ciphertext: two 32-byte keys and the AEAD tag.
    pub(crate) const SEALED: usize = 2 * 32 + 16;

    /// Signs the response to `asked` with the node's layer key.
    pub fn sign(&self, asked: &Asked, layer_key: &SigningKey) -> Envelope {
        Envelope::sign(BusKind::KEYS, asked.key_id, asked.hash, self.to_payload(), layer_key)
    }

    /// Verifies that `envelope` is the response to `ask` from the node with root key `node`. `now`
    /// is in microseconds since 1970.
    ///
    /// # Errors
    /// See [`KeysError`].
    pub fn verify(
        envelope: Unverified<Envelope>,
        ask: &Envelope,
        node: PublicKey,
        now: u64,
    ) -> Result<Verified<AnsweredKeys>, KeysError> {
        if envelope.untrusted().kind != BusKind::KEYS {
            return Err(Kind::EnvelopeKind.at(1).into());
        }
        // [NAT-21] The tag is valid with the request's hash as head, …
        let hash = ask.hash();
        let envelope = envelope.verify(hash, Proof::Signature)?;
        // [NAT-21] … the key ID is the requested one, …
        if envelope.key_id != ask.key_id {
            return Err(KeysError::OtherId);
        }
        let keys = Self::from_payload(&envelope.payload)?;
        // [NAT-21] … the key list belongs to the addressed node, …
        if keys.list.root != node {
            return Err(KeysError::OtherNode);
        }
        let list = keys.list.verify()?;
        // [NAT-21] … and it lists the sender as a currently valid layer key.
        if !list.allows(KeyUse::LAYER, &envelope.sender, now) {
            return Err(KeysError::ForeignKey);
        }
        Ok(Verified::new(AnsweredKeys {
            sender: envelope.sender,
            list,
            encapsulated: keys.encapsulated,
            sealed: keys.sealed,
            ask: hash,
        }))
    }

    fn to_payload(&self) -> Bytes {
        let list = self.list.to_bytes();
        let mut payload = BytesMut::with_capacity(list.len() + 4 + 32 + Self::SEALED);
        varint::write(list.len() as u64, &mut payload);
        payload.put_slice(&list);
        payload.put_slice(&self.encapsulated);
        payload.put_slice(&self.sealed);
        payload.freeze()
    }

    fn from_payload(payload: &Bytes) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, 0);
        let list = cursor.sized(limits::KEYS_FRAME_MAX)?;
        let list = KeyList::decode(&cursor.slice(list), 0)?;
        let keys = Self { list, encapsulated: cursor.array()?, sealed: cursor.array()? };
        // [NAT-10] The payload must be consumed exactly.
        cursor.finish()?;
        Ok(keys)
    }
}

/// The reason why a service rejects a key response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeysError {
    /// The envelope is not a well-formed key response.
    #[error("malformed key response: {0}")]
    Malformed(#[from] DecodeError),
    /// The response belongs to another request, or is not signed by its sender.
    #[error(transparent)]
    Tag(#[from] EnvelopeError),
    /// The keys belong to another route.
    #[error("the key ID differs from the requested one")]
    OtherId,
    /// The response comes from another node.
    #[error("the keys come from a different node")]
    OtherNode,
    /// The key list is not signed by the node's root key.
    #[error("invalid key list: {0}")]
    List(#[from] SignatureError),
    /// The sender is not one of the node's layer keys.
    #[error("the sender is not one of the node's layer keys")]
    ForeignKey,
}

impl fmt::Debug for SealedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedKeys").field("list", &self.list).finish_non_exhaustive()
    }
}

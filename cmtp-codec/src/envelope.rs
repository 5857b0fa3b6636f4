//! Envelopes: the NATS messages between a node and a layered service.
//!
//! See `cmtp-spec/spec/11-nats.md`, section Layered services.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use bytes::{BufMut, Bytes, BytesMut};

use cmtp_spec::{BusAuth, BusKind, limits, uses};

use crate::assemble::{Assembler, Part, Source};
use crate::chain::Link;
use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::frame::FrameReader;
use crate::hash::Digest;
use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::layer::Layer;
use crate::trust::{Unverified, Verified};

pub use keys::{AnsweredKeys, Ask, AskError, Asked, KeysError, SealedKeys};
pub use request::BusRequest;
pub use response::BusAnswer;

mod keys;
mod request;
mod response;

/// One NATS payload between a node and a layered service.
///
/// ```
/// use cmtp_codec::{Digest, Envelope, KeyId, MacKey, Proof, PublicKey};
/// use cmtp_spec::BusKind;
///
/// let (key, head) = (MacKey::new([7; 32]), Digest::of(b"request"));
/// let sender = PublicKey([1; 32]);
/// let payload = head.0.to_vec();
/// let sent = Envelope::mac(BusKind::CANCEL, KeyId([2; 16]), sender, head, payload, &key);
/// let received = Envelope::decode(sent.to_bytes(), 16_777_216)?;
/// let verified = received.verify(head, Proof::Mac(&key))?;
/// assert_eq!(verified.cancelled()?, head);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The type of the payload.
    pub kind: BusKind,
    /// Identifies the keys used for the tag. Zero if there are none.
    pub key_id: KeyId,
    /// The claimed sender.
    pub sender: PublicKey,
    /// The authentication tag.
    pub tag: Tag,
    /// Layers, a head, a key request or sealed keys, depending on `kind`.
    pub payload: Bytes,
}

/// The authentication tag of an envelope.
///
/// Exhaustive, because an envelope can have only these schemes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Tag {
    /// No authentication.
    None,
    /// HMAC-SHA-256.
    Mac([u8; 32]),
    /// The sender's signature, with use `bus`.
    Signature(Signature),
}

/// The identifier of a route's keys or of a service instance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub [u8; 16]);

/// A key for the `mac` scheme.
#[derive(Clone)]
pub struct MacKey(hmac::Key);

/// The authentication that a receiver requires of an envelope.
///
/// Exhaustive, because there is one variant per scheme.
#[derive(Clone, Copy, Debug)]
pub enum Proof<'a> {
    /// Scheme `none`, which anyone can forge. Use it only if the operator opted in (`[NAT-9]`).
    NoneWanted,
    /// Scheme `mac` with this key.
    Mac(&'a MacKey),
    /// Scheme `signature` by the envelope's sender. The caller must check that the sender is
    /// authorized.
    Signature,
}

impl Envelope {
    /// Creates an envelope with scheme `none`.
    pub fn open(kind: BusKind, sender: PublicKey, payload: impl Into<Bytes>) -> Self {
        Self { kind, key_id: KeyId::ZERO, sender, tag: Tag::None, payload: payload.into() }
    }

    /// Creates an envelope with scheme `mac`.
    pub fn mac(
        kind: BusKind,
        key_id: KeyId,
        sender: PublicKey,
        head: Digest,
        payload: impl Into<Bytes>,
        key: &MacKey,
    ) -> Self {
        let tag = Tag::Mac([0; 32]);
        let mut envelope = Self { kind, key_id, sender, tag, payload: payload.into() };
        envelope.tag = Tag::Mac(envelope.computed_mac(head, key));
        envelope
    }

    /// Creates an envelope with scheme `signature`.
    pub fn sign(
        kind: BusKind,
        key_id: KeyId,
        head: Digest,
        payload: impl Into<Bytes>,
        key: &SigningKey,
    ) -> Self {
        let (sender, tag) = (key.public(), Tag::Signature(Signature([0; 64])));
        let mut envelope = Self { kind, key_id, sender, tag, payload: payload.into() };
        envelope.tag = Tag::Signature(key.sign(uses::BUS, &envelope.tag_input(head)));
        envelope
    }

    /// Returns the authentication scheme.
    pub const fn scheme(&self) -> BusAuth {
        self.tag.scheme()
    }

    /// Decodes an envelope without parsing its payload. `body_max` is the size limit for a layer's
    /// body, in bytes.
    ///
    /// # Errors
    /// Returns the first violation of `[NAT-10]`. NATS delivers complete messages, so truncated
    /// input is an error.
    pub fn decode(bytes: impl Into<Bytes>, body_max: u64) -> Result<Unverified<Self>, DecodeError> {
        let bytes = bytes.into();
        let mut cursor = Cursor::new(&bytes, 0);
        // [NAT-10] A receiver MUST reject an unknown version, kind or scheme as malformed.
        if cursor.u8()? != VERSION {
            return Err(Kind::EnvelopeVersion.at(0));
        }
        let kind = BusKind(cursor.u8()?);
        if kind.name().is_none() {
            return Err(Kind::EnvelopeKind.at(1));
        }
        let scheme = BusAuth(cursor.u8()?);
        // [NAT-10] Kinds `ask` and `keys` require scheme `signature`.
        if is_key_exchange(kind) && scheme != BusAuth::SIGNATURE {
            return Err(Kind::EnvelopeScheme.at(2));
        }
        let key_id = KeyId(cursor.array()?);
        if key_id != KeyId::ZERO && !may_have_key_id(kind, scheme) {
            return Err(Kind::EnvelopeKeyId.at(3));
        }
        let sender = PublicKey(cursor.array()?);
        let tag = match scheme {
            BusAuth::NONE => Tag::None,
            BusAuth::MAC => Tag::Mac(cursor.array()?),
            BusAuth::SIGNATURE => Tag::Signature(Signature(cursor.array()?)),
            _ => return Err(Kind::EnvelopeScheme.at(2)),
        };
        // [NAT-10] The payload is limited to `body-max` plus `envelope-overhead-max`.
        if cursor.remaining() as u64 > body_max.saturating_add(limits::ENVELOPE_OVERHEAD_MAX) {
            return Err(cursor.error(Kind::LimitExceeded));
        }
        Ok(Unverified::new(Self { kind, key_id, sender, tag, payload: cursor.rest() }))
    }

    /// Encodes the envelope.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.offset() + self.payload.len());
        bytes.put_slice(&self.header());
        match &self.tag {
            Tag::None => {}
            Tag::Mac(tag) => bytes.put_slice(tag),
            Tag::Signature(signature) => bytes.put_slice(&signature.0),
        }
        bytes.put_slice(&self.payload);
        bytes.freeze()
    }

    /// Returns the SHA-256 hash of the encoded envelope, by which [`SealedKeys`] refer to their
    /// request.
    pub fn hash(&self) -> Digest {
        Digest::of(&self.to_bytes())
    }

    /// Returns the head of the request that a `cancel` envelope refers to.
    ///
    /// # Errors
    /// Fails if the payload is not exactly one hash.
    pub fn cancelled(&self) -> Result<Digest, DecodeError> {
        let mut cursor = Cursor::new(&self.payload, self.offset() as u64);
        let head = Digest(cursor.array()?);
        // [NAT-10] The payload must be consumed exactly.
        cursor.finish()?;
        Ok(head)
    }

    /// Returns the offset of the payload.
    const fn offset(&self) -> usize {
        let tag = match self.tag {
            Tag::None => 0,
            Tag::Mac(_) => 32,
            Tag::Signature(_) => 64,
        };
        HEADER + tag
    }

    fn header(&self) -> [u8; HEADER] {
        let mut header = [0; HEADER];
        header[..3].copy_from_slice(&[VERSION, self.kind.0, self.scheme().0]);
        header[3..19].copy_from_slice(&self.key_id.0);
        header[19..].copy_from_slice(&self.sender.0);
        header
    }

    /// Returns the bytes that the tag covers.
    fn tag_input(&self, head: Digest) -> Vec<u8> {
        [&self.header()[..], &head.0, &self.payload].concat()
    }

    /// Computes the MAC of [`Self::tag_input`] without concatenating its parts.
    fn computed_mac(&self, head: Digest, key: &MacKey) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&key.0);
        context.update(&self.header());
        context.update(&head.0);
        context.update(&self.payload);
        let mut mac = [0; 32];
        mac.copy_from_slice(context.sign().as_ref());
        mac
    }

    fn check_tag(&self, head: Digest, proof: Proof<'_>) -> Result<(), EnvelopeError> {
        match (proof, &self.tag) {
            (Proof::NoneWanted, Tag::None) => Ok(()),
            (Proof::Mac(key), Tag::Mac(tag)) => {
                verify_slices_are_equal(&self.computed_mac(head, key), tag)
                    .map_err(|aws_lc_rs::error::Unspecified| EnvelopeError::Mac)
            }
            (Proof::Signature, Tag::Signature(signature)) => self
                .sender
                .verify(uses::BUS, &self.tag_input(head), signature)
                .map_err(EnvelopeError::Signature),
            (_, tag) => Err(EnvelopeError::Scheme(tag.scheme())),
        }
    }

    /// Decodes the layers in the payload. `number` is the position of the first one.
    pub(crate) fn layers(&self, number: u32, body_max: u64) -> Result<Vec<Layer>, DecodeError> {
        let mut reader = FrameReader::new(self.offset() as u64);
        reader.push_bytes(self.payload.clone());
        let mut assembler = Assembler::new(Source::Answer, body_max).after(number);
        let mut layers = Vec::new();
        let mut at = reader.offset();
        while let Some(frame) = reader.next_frame()? {
            let part = assembler.take(frame).map_err(|kind| kind.at(at))?;
            at = reader.offset();
            match part {
                None => {}
                Some(Part::Link(link)) => match *link {
                    Link::Layer(layer) => layers.push(layer),
                    Link::Core(_) => return Err(Kind::EnvelopeLayers.at(at)),
                },
                // Only the node seals, and no layer follows a seal over NATS.
                Some(_) => return Err(Kind::EnvelopeLayers.at(at)),
            }
        }
        if reader.is_within_frame() || assembler.open_layer().is_some() {
            return Err(Kind::EndsEarly.at(at));
        }
        // [NAT-11] [NAT-12] Only LAYER, BODY and END are allowed, so unknown frames are errors.
        if reader.skipped() > 0 { Err(Kind::EnvelopeLayers.at(at)) } else { Ok(layers) }
    }
}

impl Unverified<Envelope> {
    /// Verifies the tag over `head`, using the scheme that `proof` requires.
    ///
    /// Use [`BusRequest`] and [`BusAnswer`] for requests and responses, which determine their own
    /// head.
    ///
    /// # Errors
    /// Returns [`EnvelopeError`] if the scheme differs or the tag is invalid.
    pub fn verify(
        self,
        head: Digest,
        proof: Proof<'_>,
    ) -> Result<Verified<Envelope>, EnvelopeError> {
        self.untrusted().check_tag(head, proof)?;
        Ok(Verified::new(self.into_untrusted()))
    }
}

/// An authentication failure of a well-formed envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnvelopeError {
    /// The scheme is not the one that the receiver requires.
    #[error("unexpected envelope scheme: {0}")]
    Scheme(BusAuth),
    /// The MAC is invalid.
    #[error("the envelope's tag is wrong")]
    Mac,
    /// The envelope's signature is invalid.
    #[error("the envelope's signature: {0}")]
    Signature(SignatureError),
    /// A layer's signature is invalid.
    #[error("layer {number}: {error}")]
    Layer {
        /// The layer's number.
        number: u32,
        /// The cause.
        error: SignatureError,
    },
}

impl Tag {
    /// Returns the authentication scheme.
    pub(crate) const fn scheme(&self) -> BusAuth {
        match self {
            Self::None => BusAuth::NONE,
            Self::Mac(_) => BusAuth::MAC,
            Self::Signature(_) => BusAuth::SIGNATURE,
        }
    }
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tag({})", self.scheme())
    }
}

impl KeyId {
    /// The ID that refers to no key.
    pub const ZERO: Self = Self([0; 16]);
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl MacKey {
    /// Creates a key from raw bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    }
}

impl fmt::Debug for MacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MacKey(…)")
    }
}

fn is_key_exchange(kind: BusKind) -> bool {
    kind == BusKind::ASK || kind == BusKind::KEYS
}

/// [NAT-10] Returns whether the key ID may be nonzero for this kind and scheme.
fn may_have_key_id(kind: BusKind, scheme: BusAuth) -> bool {
    match scheme {
        BusAuth::MAC => true,
        BusAuth::SIGNATURE => kind != BusKind::ANSWER,
        _ => false,
    }
}

const VERSION: u8 = 0;
/// Header size: version, kind, scheme, key ID and sender.
const HEADER: usize = 51;

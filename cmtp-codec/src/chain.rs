//! The hash chain of a message (`cmtp-spec/spec/04-hashing.md`).

use bytes::BytesMut;

use cmtp_spec::{FieldIndex, FrameType, LayerFlags, Status, Step, uses};

use crate::core::{Core, RedactedLayer};
use crate::error::DecodeErrorKind;
use crate::framing;
use crate::hash::Digest;
use crate::key::{PublicKey, Signature, SignatureError, SigningKey};
use crate::layer::Layer;
use crate::seal;

/// An element of a chain: a layer, or its core if the layer is withheld.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    /// A layer, whose private fields and body may be withheld.
    Layer(Layer),
    /// The core of a withheld layer.
    Core(RedactedLayer),
}

impl Link {
    /// Returns the layer, unless it is withheld entirely.
    pub const fn layer(&self) -> Option<&Layer> {
        match self {
            Self::Layer(layer) => Some(layer),
            Self::Core(_) => None,
        }
    }

    /// Returns the subject, if the layer shows that the request was passed to an HTTP service.
    pub fn http_subject(&self) -> Option<&str> {
        let dispatch = self.layer().filter(|layer| layer.step == Step::DISPATCH)?;
        // The subject is the pattern, the method and the path. A NATS subject has no spaces.
        dispatch.text(FieldIndex::SUBJECT).filter(|subject| subject.contains(' '))
    }

    /// Returns the step.
    pub const fn step(&self) -> Step {
        match self {
            Self::Layer(layer) => layer.step,
            Self::Core(redacted) => redacted.core.step,
        }
    }

    /// Returns the status.
    pub const fn status(&self) -> Status {
        match self {
            Self::Layer(layer) => layer.status,
            Self::Core(redacted) => redacted.core.status,
        }
    }

    /// Returns the flags.
    pub const fn flags(&self) -> LayerFlags {
        match self {
            Self::Layer(layer) => layer.flags,
            Self::Core(redacted) => redacted.core.flags,
        }
    }

    /// Returns the key of the party that added the layer.
    pub const fn actor(&self) -> PublicKey {
        match self {
            Self::Layer(layer) => layer.actor,
            Self::Core(redacted) => redacted.core.actor,
        }
    }

    /// Returns the actor's timestamp, in microseconds since 1970.
    pub const fn time(&self) -> u64 {
        match self {
            Self::Layer(layer) => layer.time,
            Self::Core(redacted) => redacted.core.time,
        }
    }

    /// Returns whether the `signed` flag is set. [`Chain::push`] verifies the signature.
    pub const fn is_signed(&self) -> bool {
        self.flags().0 & LayerFlags::SIGNED.0 != 0
    }

    /// Writes the frames of the layer.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Layer(layer) => layer.encode(out),
            Self::Core(redacted) => {
                let length = redacted.encoded_length();
                framing::write_measured(FrameType::CORE, length, out, |out| redacted.encode(out))
            }
        }
    }
}

impl From<Layer> for Link {
    fn from(layer: Layer) -> Self {
        Self::Layer(layer)
    }
}

/// The running head of a chain.
///
/// ```
/// use cmtp_codec::{Chain, Layer, PublicKey, Salt};
/// use cmtp_spec::Step;
///
/// let mut chain = Chain::default();
/// let layer = Layer::new(Step::ADMIT, PublicKey([7; 32]), 1, Salt([0; 16]));
/// assert!(chain.append(&layer).is_err()); // layer 0 must be an origin
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    head: Digest,
    length: u32,
    last: Option<Core>,
}

impl Default for Chain {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl Chain {
    /// A chain without layers.
    pub const EMPTY: Self = Self { head: Digest::ZERO, length: 0, last: None };

    /// Resumes a chain from the stored core of its last layer.
    ///
    /// Neither the core nor the earlier layers are verified.
    pub fn ending_with(core: Core) -> Self {
        // As in `advance`.
        Self { head: core.hash(), length: core.number.saturating_add(1), last: Some(core) }
    }

    /// Returns the hash of the last layer, or zero if the chain is empty.
    pub const fn head(&self) -> Digest {
        self.head
    }

    /// Returns the number of layers.
    pub const fn length(&self) -> u32 {
        self.length
    }

    /// Returns the core of the last layer.
    pub const fn core(&self) -> Option<&Core> {
        self.last.as_ref()
    }

    /// Verifies the signature or core of a received layer, appends it, and returns its hash.
    ///
    /// # Errors
    /// Returns [`LinkError`] and leaves the chain unchanged.
    pub fn push(&mut self, link: &Link) -> Result<Digest, LinkError> {
        match link {
            Link::Layer(layer) => self.push_layer(layer),
            Link::Core(it) => self.push_core(self.check_core(&it.core)?, it.signature.as_ref()),
        }
    }

    /// Like [`Chain::push`], but for a [`Layer`].
    ///
    /// # Errors
    /// Returns [`LinkError`] and leaves the chain unchanged.
    pub fn push_layer(&mut self, layer: &Layer) -> Result<Digest, LinkError> {
        self.push_core(layer.core(self.length, self.head), layer.signature.as_ref())
    }

    fn push_core(
        &mut self,
        core: Core,
        signature: Option<&Signature>,
    ) -> Result<Digest, LinkError> {
        let hash = core.hash();
        // [LAY-9] A layer with flag `signed` and no valid signature MUST be treated as invalid.
        if core.flags.0 & LayerFlags::SIGNED.0 != 0 {
            let signature = signature.ok_or(LinkError::Unsigned)?;
            core.actor.verify(uses::LAYER, &hash.0, signature)?;
        }
        Ok(self.advance(core, hash))
    }

    /// Appends a locally built, unsigned layer and returns its hash.
    ///
    /// # Errors
    /// Returns the error that a decoder would report for the layer. The chain is unchanged.
    pub fn append(&mut self, layer: &Layer) -> Result<Digest, DecodeErrorKind> {
        layer.check(self.length)?;
        let core = layer.core(self.length, self.head);
        Ok(self.advance(core, core.hash()))
    }

    /// Signs and appends a locally built layer, and returns its hash.
    ///
    /// # Errors
    /// Returns the error that a decoder would report for the layer. The chain is unchanged.
    pub fn append_signed(
        &mut self,
        layer: &mut Layer,
        key: &SigningKey,
    ) -> Result<Digest, DecodeErrorKind> {
        layer.flags.0 |= LayerFlags::SIGNED.0;
        let core = layer.core(self.length, self.head);
        let hash = core.hash();
        layer.signature = Some(key.sign(uses::LAYER, &hash.0));
        layer.check(self.length)?;
        Ok(self.advance(core, hash))
    }

    /// Returns the final seal hash F for the sealing key `key`.
    pub fn seal(&self, key: &PublicKey) -> Digest {
        seal::final_hash(key, self.length, self.head)
    }

    /// Returns the interim seal hash over the layers so far.
    pub fn interim_seal(&self, key: &PublicKey) -> Digest {
        seal::interim_hash(key, self.length, self.head)
    }

    fn check_core(&self, core: &Core) -> Result<Core, LinkError> {
        // [FRM-11] `number` must be the core's position, and `prev` the previous layer's hash.
        if core.number != self.length || core.prev != self.head {
            return Err(LinkError::ForeignCore);
        }
        core.check()?;
        // [HSH-3] A layer sent as CORE MUST be hashed as that core.
        Ok(*core)
    }

    fn advance(&mut self, core: Core, hash: Digest) -> Digest {
        self.head = hash;
        self.last = Some(core);
        // A chain is bounded by `layers-max` and `segments-max`, far below 2^32.
        self.length = self.length.saturating_add(1);
        hash
    }
}

/// An error from appending a layer to a [`Chain`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// The `signed` flag is set, but the signature is missing.
    #[error("the layer is flagged as signed but has no signature")]
    Unsigned,
    /// The signature is invalid.
    #[error("the layer's signature: {0}")]
    Signature(#[from] SignatureError),
    /// The core of a withheld layer belongs to another position or chain.
    #[error("the core has the wrong layer number or previous layer")]
    ForeignCore,
    /// The core of a withheld layer is malformed.
    #[error("the core: {0}")]
    Core(#[from] DecodeErrorKind),
}

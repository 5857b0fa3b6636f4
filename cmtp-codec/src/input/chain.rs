//! The caller's hash chain over its input.

use std::fmt;

use bytes::Bytes;
use cmtp_spec::{LayerFlags, Status, binding, tags, uses};

use crate::chain::Link;
use crate::core::Core;
use crate::crypto::Sha256;
use crate::hash::{self, Digest, Preimage, SHORT, Salt};
use crate::input::{InputLength, Piece, SignedPiece, Total};
use crate::key::{PublicKey, Signature, SigningKey};
use crate::layer::Layer;

/// The input of one call so far. After an error, it must not be used again.
///
/// ```
/// use cmtp_codec::input::{InputChain, InputLength};
/// use cmtp_codec::{Digest, Salt, SigningKey};
///
/// let key = SigningKey::from_seed(&[7; 32])?;
/// let mut caller = InputChain::new(key.public(), Digest([1; 32]), InputLength(None));
/// let mut node = caller.clone();
/// let signed = caller.sign(&key, Salt([2; 16]), "hello".into(), Some(Salt([3; 16])));
/// assert!(node.verify(signed.piece().clone())?.is_last());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct InputChain {
    caller: PublicKey,
    head: Digest,
    announced: Option<u64>,
    /// The length and the running hash of the bytes, unless some were withheld.
    seen: Option<(u64, Sha256)>,
    is_complete: bool,
}

/// A violation of the rules for input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    /// The origin does not begin a duplex call, or the input has ended (DUP-2, DUP-9).
    #[error("no input is expected here")]
    Unexpected,
    /// An input layer has the wrong status, flags or fields (DUP-9, DUP-10).
    #[error("the input layer does not have the required form")]
    Form,
    /// A piece was changed, repeated or left out, or is another caller's (DUP-7, DUP-9).
    #[error("the caller has not signed this input")]
    Signature,
    /// The input does not end at its announced length (DUP-6, DUP-10).
    #[error("the input does not have the announced length")]
    Length,
    /// The total is not that of the input (DUP-7, DUP-10).
    #[error("the input does not match its signed length and SHA-256")]
    Total,
}

impl InputChain {
    /// Starts the input that `caller` sends after the origin with the hash `origin`.
    pub fn new(caller: PublicKey, origin: Digest, InputLength(announced): InputLength) -> Self {
        Self { caller, head: origin, announced, seen: Some((0, Sha256::new())), is_complete: false }
    }

    /// Signs the next piece. `total_salt` is set for the last one.
    pub fn sign(
        &mut self,
        key: &SigningKey,
        salt: Salt,
        data: Bytes,
        total_salt: Option<Salt>,
    ) -> SignedPiece {
        self.add(Some(&data));
        let total = total_salt.and_then(|salt| Some((salt, self.total()?)));
        let body_hash = hash::body(&salt, &data);
        self.advance(body_hash, total.map(leaf));
        let signature = key.sign(uses::INPUT, &self.head.0);
        SignedPiece { piece: Piece { signature, salt, total, data }, body_hash }
    }

    /// [DUP-7] Verifies the next piece.
    ///
    /// # Errors
    /// [`InputError`].
    pub fn verify(&mut self, piece: Piece) -> Result<SignedPiece, InputError> {
        if self.is_complete {
            return Err(InputError::Unexpected);
        }
        let body_hash = hash::body(&piece.salt, &piece.data);
        self.advance(body_hash, piece.total.map(leaf));
        self.check_signature(&piece.signature)?;
        self.add(Some(&piece.data));
        // [DUP-6] Only the last piece may reach the announced length.
        let has_reached = |((length, _), announced): (&(u64, _), u64)| *length >= announced;
        match piece.total {
            Some((_, total)) => self.check_total(total)?,
            None if self.seen.as_ref().zip(self.announced).is_some_and(has_reached) => {
                return Err(InputError::Length);
            }
            None => {}
        }
        Ok(SignedPiece { piece, body_hash })
    }

    /// [DUP-9] Verifies the next input layer, whose core is `core`.
    pub(crate) fn push(&mut self, link: &Link, core: &Core) -> Result<(), InputError> {
        if self.is_complete {
            return Err(InputError::Unexpected);
        }
        let has = |flag: LayerFlags| core.flags.0 & flag.0 != 0;
        if core.status != Status::NONE || !has(LayerFlags::BODY) {
            return Err(InputError::Form);
        }
        self.add(link.layer().and_then(Layer::data));
        let Some(layer) = link.layer() else {
            // No signature follows the last piece, so its total is not needed.
            self.advance(core.body, has(LayerFlags::COMPLETE).then_some(Digest::ZERO));
            return Ok(());
        };
        let ([field], true) =
            (&layer.public[..], layer.private.len() == usize::from(has(LayerFlags::COMPLETE)))
        else {
            return Err(InputError::Form);
        };
        let signature = field.value[..].try_into().ok().map(Signature);
        let signature = signature.filter(|_| field.name.as_str() == binding::INPUT_SIGNATURE);
        let total = layer.private.first().map(|total| total.leaf());
        // With this leaf, the signature of any piece would pass for that of the last one.
        if total == Some(Digest::ZERO) {
            return Err(InputError::Form);
        }
        self.advance(core.body, total);
        self.check_signature(&signature.ok_or(InputError::Form)?)?;
        match layer.private.first().and_then(|total| total.field()) {
            Some(_) => self.check_total(Total::of(layer).ok_or(InputError::Form)?),
            None => Ok(()),
        }
    }

    /// Adds the bytes of a piece, or notes that they are withheld.
    fn add(&mut self, data: Option<&Bytes>) {
        match (&mut self.seen, data) {
            (Some((length, hash)), Some(data)) => {
                *length += data.len() as u64;
                hash.update(data);
            }
            _ => self.seen = None,
        }
    }

    fn total(&self) -> Option<Total> {
        let (length, hash) = self.seen.clone()?;
        Some(Total { length, digest: Digest(hash.finish()) })
    }

    /// Computes the next U. `total` is the leaf of the last piece's total.
    fn advance(&mut self, body: Digest, total: Option<Digest>) {
        let mut image = Preimage::<SHORT>::new(tags::INPUT);
        for part in [self.head, body, total.unwrap_or(Digest::ZERO)] {
            image.bytes(&part.0);
        }
        self.head = image.digest();
        self.is_complete = total.is_some();
    }

    fn check_signature(&self, signature: &Signature) -> Result<(), InputError> {
        let verified = self.caller.verify(uses::INPUT, &self.head.0, signature);
        verified.map_err(|_invalid| InputError::Signature)
    }

    /// [DUP-10] The total MUST have the announced length, and be that of the input.
    fn check_total(&self, total: Total) -> Result<(), InputError> {
        if self.announced.is_some_and(|length| length != total.length) {
            return Err(InputError::Length);
        }
        if self.total().is_some_and(|own| own != total) { Err(InputError::Total) } else { Ok(()) }
    }
}

impl fmt::Debug for InputChain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InputChain").field("head", &self.head).finish_non_exhaustive()
    }
}

fn leaf((salt, total): (Salt, Total)) -> Digest {
    hash::private_leaf(&salt, &total.field())
}

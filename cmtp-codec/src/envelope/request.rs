//! Requests over NATS.

use bytes::{Bytes, BytesMut};

use cmtp_spec::{BusKind, FieldIndex, Step, uses};

use super::{Envelope, EnvelopeError, Proof};
use crate::chain::Chain;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::layer::Layer;
use crate::trust::{Unverified, Verified};

/// A node's request to a layered service: all layers so far, ending with the dispatch layer.
///
/// Verification proves that it comes from a holder of the keys. The service must still check that
/// the sender is the node, that the subject is the one it arrived on, and that the deadline has not
/// passed (`[NAT-7]`).
#[derive(Clone, Debug)]
pub struct BusRequest {
    envelope: Envelope,
    layers: Vec<Layer>,
    /// The hash of each layer.
    heads: Vec<Digest>,
    chain: Chain,
}

impl BusRequest {
    /// Encodes `layers` as a request payload.
    pub fn payload<'a>(layers: impl IntoIterator<Item = &'a Layer>) -> Bytes {
        let mut payload = BytesMut::new();
        layers.into_iter().for_each(|layer| layer.encode(&mut payload));
        payload.freeze()
    }

    /// Decodes and hashes the layers of a request without verifying the tag or signatures.
    ///
    /// # Errors
    /// Returns the first violation of `[NAT-11]` or of the frame and layer rules.
    pub fn decode(
        envelope: Unverified<Envelope>,
        body_max: u64,
    ) -> Result<Unverified<Self>, DecodeError> {
        let envelope = envelope.into_untrusted();
        if envelope.kind != BusKind::REQUEST {
            return Err(Kind::EnvelopeKind.at(1));
        }
        let layers = envelope.layers(0, body_max)?;
        let at = |kind: Kind| kind.at(envelope.offset() as u64);
        let (mut chain, mut heads) = (Chain::default(), Vec::with_capacity(layers.len()));
        for layer in &layers {
            heads.push(chain.append(layer).map_err(at)?);
        }
        check_layers(&envelope, &layers, &heads).map_err(at)?;
        Ok(Unverified::new(Self { envelope, layers, heads, chain }))
    }

    /// Returns the envelope.
    pub const fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    /// Returns all layers: origin, admit, any resolve layers, and dispatch.
    pub fn layers(&self) -> &[Layer] {
        &self.layers
    }

    /// Returns the caller's layer.
    pub fn origin(&self) -> &Layer {
        // `check_layers` found at least three.
        &self.layers[0]
    }

    /// Returns the dispatch layer, which carries the subject and the deadline.
    pub fn dispatch(&self) -> &Layer {
        &self.layers[self.layers.len() - 1]
    }

    /// Returns the hash L of the dispatch layer. It identifies the request, and the response
    /// continues from it.
    pub const fn head(&self) -> Digest {
        self.chain.head()
    }

    /// Returns the chain to which the response is appended.
    pub const fn chain(&self) -> Chain {
        self.chain
    }

    /// Returns the subject that the node sent the request to.
    pub fn subject(&self) -> &str {
        self.dispatch().text(FieldIndex::SUBJECT).unwrap_or_default()
    }

    /// Returns the response deadline, in microseconds since 1970.
    pub fn deadline(&self) -> u64 {
        self.dispatch().number(FieldIndex::DEADLINE).unwrap_or_default()
    }

    /// Returns the root key of the node that the caller addressed.
    pub fn audience(&self) -> Option<PublicKey> {
        self.origin().key(FieldIndex::AUDIENCE)
    }

    /// Returns the target without arguments: the resolved target if there is one, otherwise the
    /// origin's.
    pub fn target(&self) -> &str {
        // Only a resolve layer can resolve a name. A `resolved` field from the caller is ignored.
        let resolve = self.layers.iter().rfind(|layer| layer.step == Step::RESOLVE);
        let resolved = resolve.and_then(|layer| layer.text(FieldIndex::RESOLVED));
        resolved.or_else(|| self.origin().text(FieldIndex::TARGET)).unwrap_or_default()
    }
}

impl Unverified<BusRequest> {
    /// Verifies the tag as `proof` requires, then the signatures of all signed layers.
    ///
    /// # Errors
    /// See [`EnvelopeError`].
    pub fn verify(self, proof: Proof<'_>) -> Result<Verified<BusRequest>, EnvelopeError> {
        let request = self.untrusted();
        // Check the tag first, because a MAC rejects forged input more cheaply than a signature.
        request.envelope.check_tag(request.head(), proof)?;
        for (number, (layer, hash)) in (0..).zip(request.layers.iter().zip(&request.heads)) {
            // [NAT-7] If the origin is signed, its signature must be valid.
            if let Some(signature) = &layer.signature {
                let checked = layer.actor.verify(uses::LAYER, &hash.0, signature);
                checked.map_err(|error| EnvelopeError::Layer { number, error })?;
            }
        }
        Ok(Verified::new(self.into_untrusted()))
    }
}

fn check_layers(envelope: &Envelope, layers: &[Layer], heads: &[Digest]) -> Result<(), Kind> {
    // [NAT-11] An origin, an admit layer, any number of resolve layers and a dispatch layer, in
    // this order.
    let [_origin, admit, resolves @ .., dispatch] = layers else { return Err(MALFORMED) };
    let in_order = admit.step == Step::ADMIT
        && resolves.iter().all(|layer| layer.step == Step::RESOLVE)
        && dispatch.step == Step::DISPATCH;
    // [NAT-11] Every field must apply to its layer.
    if layers.iter().any(|layer| layer.misplaced().is_some()) {
        return Err(MALFORMED);
    }
    // [NAT-11] No status of 400 or more. Every layer but the origin MUST be the sender's.
    let by_sender = |layer: &Layer| layer.actor == envelope.sender && !layer.refuses();
    if !in_order || !layers[1..].iter().all(by_sender) {
        return Err(MALFORMED);
    }
    // [NAT-11] The dispatch layer MUST carry `subject`, `deadline`, `head` (the hash of the layer
    // before it) and `bus-auth`.
    let before = heads.iter().rev().nth(1).copied();
    let complete = dispatch.value(FieldIndex::SUBJECT).is_some()
        && dispatch.value(FieldIndex::DEADLINE).is_some()
        && dispatch.digest(FieldIndex::HEAD) == before
        && dispatch.octet(FieldIndex::BUS_AUTH) == Some(envelope.scheme().0);
    if complete { Ok(()) } else { Err(MALFORMED) }
}

const MALFORMED: Kind = Kind::EnvelopeLayers;

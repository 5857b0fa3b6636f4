//! Responses over NATS.

use cmtp_spec::{BusKind, Status, Step};

use super::{Envelope, EnvelopeError, Proof};
use crate::chain::{Chain, Link, LinkError};
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::key::SignatureError;
use crate::layer::Layer;
use crate::trust::{Unverified, Verified};

/// The response of a layered service: a single serve layer.
///
/// Verification proves that it continues its request and comes from the sender. The node must still
/// check that the route pins the sender, and enforce the time and size limits of `[NAT-8]`.
#[derive(Clone, Debug)]
pub struct BusAnswer {
    envelope: Envelope,
    layer: Layer,
}

impl BusAnswer {
    /// Decodes the layer of a response without verifying the tag or signature.
    ///
    /// # Errors
    /// Returns the first violation of `[NAT-12]` or of the frame and layer rules.
    pub fn decode(
        envelope: Unverified<Envelope>,
        body_max: u64,
    ) -> Result<Unverified<Self>, DecodeError> {
        let envelope = envelope.into_untrusted();
        if envelope.kind != BusKind::ANSWER {
            return Err(Kind::EnvelopeKind.at(1));
        }
        let malformed = Kind::EnvelopeLayers.at(envelope.offset() as u64);
        // Position checks are the same for all layers after the origin, so any nonzero number
        // works.
        let layers = envelope.layers(1, body_max)?;
        // [NAT-12] Exactly one layer, with step `serve`, a status of 200 or more, the sender as
        // actor, nothing withheld, and no field that does not apply to it.
        let [layer] = <[Layer; 1]>::try_from(layers).map_err(|_other_count| malformed)?;
        let is_valid = layer.step == Step::SERVE
            && layer.status >= Status::OK
            && layer.actor == envelope.sender
            && layer.misplaced().is_none();
        if is_valid { Ok(Unverified::new(Self { envelope, layer })) } else { Err(malformed) }
    }

    /// Returns the envelope.
    pub const fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    /// Returns the serve layer.
    pub const fn layer(&self) -> &Layer {
        &self.layer
    }
}

impl Unverified<BusAnswer> {
    /// Verifies the tag over the head of `chain`, then the layer's signature if it has one.
    ///
    /// Returns the response, and the chain with the serve layer appended.
    ///
    /// # Errors
    /// See [`EnvelopeError`].
    pub fn verify(
        self,
        mut chain: Chain,
        proof: Proof<'_>,
    ) -> Result<(Verified<BusAnswer>, Chain), EnvelopeError> {
        let number = chain.length();
        let response = self.into_untrusted();
        response.envelope.check_tag(chain.head(), proof)?;
        let link = Link::Layer(response.layer);
        // [NAT-12] `prev` is the dispatch layer's hash, so a signature binds the request too.
        chain.push(&link).map_err(|error| EnvelopeError::Layer {
            number,
            error: match error {
                LinkError::Signature(error) => error,
                _ => SignatureError::Mismatch,
            },
        })?;
        let Link::Layer(layer) = link else {
            return Err(EnvelopeError::Layer { number, error: SignatureError::Mismatch });
        };
        Ok((Verified::new(BusAnswer { envelope: response.envelope, layer }), chain))
    }
}

//! Masks passwords and tokens in the journal's copy of a call: `cmtp-spec/spec/42-withheld.md`.

use bytes::Bytes;
use cmtp_codec::journal::{Masked, MaskedDigest, MaskedPart};
use cmtp_codec::{Layer, PublicKey};
use cmtp_server_store::node_keys::encrypt;
use cmtp_server_store::withheld_secrets;
use cmtp_spec::{Status, Step, binding};
use cmtp_view::Masker;

use crate::config::Withheld;
use crate::pipeline::fault::Fault;
use crate::pipeline::screen::SMALL_BODY_MAX;
use crate::pipeline::withhold::withhold_listed;

/// The masking of one message, from its request on.
#[derive(Clone)]
pub(super) struct Masking {
    /// The key that opens the boxes.
    owner: PublicKey,
    is_forwarder: bool,
    pub(super) masker: Masker,
    unnamed: MaskedDigest,
    /// The frames that are not journalled yet. One without a box only withholds its parts.
    pub(super) frames: Vec<Masked>,
}

/// The circumstances of a layer that is about to be appended.
#[derive(Clone, Copy)]
pub(super) struct Placement {
    pub(super) number: u32,
    pub(super) withheld: Withheld,
    /// The status of the message with this layer.
    pub(super) status: Status,
    /// Whether no limit keeps the body out of the journal.
    pub(super) stores_body: bool,
    /// The most bytes of a text that is decoded from a compressed body.
    pub(super) decoded_max: usize,
    /// Whether a layer of the node can name the frame.
    pub(super) is_named: bool,
    /// Whether a retry gets the layer again.
    pub(super) is_repeated: bool,
}

/// The result of [`Masking::mask`], which counts once its layer is in the chain.
pub(super) struct Prepared {
    frame: Option<Masked>,
    unnamed: MaskedDigest,
}

impl Masking {
    pub(super) fn new(owner: PublicKey, is_forwarder: bool, masker: Masker) -> Self {
        let unnamed = MaskedDigest::default();
        Self { owner, is_forwarder, masker, unnamed, frames: Vec::new() }
    }

    /// [WHD-6] Makes the frame for `layer`, if it has a secret.
    ///
    /// [WHD-7] Fails for a request that can't be masked, because the journal must have whatever a service gets.
    pub(super) fn mask(&mut self, layer: &Layer, place: Placement) -> Result<Prepared, Fault> {
        let is_request = matches!(layer.step, Step::ORIGIN | Step::INPUT);
        let is_listed = match is_request {
            // The response may repeat a secret of a withheld origin.
            true => place.withheld.request && layer.step == Step::INPUT,
            false => place.withheld.has_response(place.status.0),
        };
        let mut prepared = Prepared { frame: None, unnamed: self.unnamed };
        let mut parts = self.masker.parts(layer, place.stores_body && !is_listed);
        // [MSH-19] An unusable response may be compressed, and has the salts and hashes that confirm a guess.
        if layer.step == Step::CHECK && place.stores_body && layer.data().is_some() {
            parts.push(MaskedPart { place: 0, name: String::new(), text: None, is_decoded: false });
        }
        if parts.is_empty() {
            return Ok(prepared);
        }
        // [WHD-3] A withheld part gets no box.
        let mut stored = layer.clone();
        withhold_listed(&mut stored, place.withheld, place.status);
        parts.retain(|it| it.disclosed_in(&stored).is_some());
        if parts.is_empty() {
            return Ok(prepared);
        }
        let is_too_long = |part: &MaskedPart| {
            part.is_decoded && part.text.as_ref().is_some_and(|it| it.len() > place.decoded_max)
        };
        for part in parts.iter_mut().filter(|it| !place.is_named || is_too_long(it)) {
            part.text = None;
            part.is_decoded = false;
        }
        let mut frame = Masked { layer: place.number, parts, boxed: Bytes::new() };
        frame.withhold(&mut stored);
        // The hash of a field can be longer than the field.
        stored.check(place.number)?;
        match encrypt(&self.owner, binding::MASKED_INFO.as_bytes(), &frame.originals(layer)) {
            Ok(boxed) => {
                frame.boxed = boxed.into();
                prepared.unnamed.push(&frame);
            }
            Err(error) => {
                tracing::error!(%error, "cannot encrypt a password or a token for the journal");
                if is_request {
                    return Err(Fault::Internal);
                }
            }
        }
        if place.is_repeated {
            for part in &frame.parts {
                match part.place.checked_sub(1) {
                    Some(at) => withheld_secrets::remember(&layer.private[at]),
                    None => withheld_secrets::remember_body(&layer.body, &stored.body),
                }
            }
        }
        Ok(Prepared { frame: Some(frame), ..prepared })
    }

    /// [WHD-9] Like [`Self::mask`], and adds the digest of the frames so far if `layer` is the node's own.
    pub(super) fn mask_and_name(
        &mut self,
        layer: &mut Layer,
        place: Placement,
    ) -> Result<Prepared, Fault> {
        let mut prepared = self.mask(layer, place)?;
        if MaskedDigest::is_named_in(self.is_forwarder, place.number, layer.step) {
            layer.public.extend(prepared.unnamed.take_field());
        }
        Ok(prepared)
    }

    /// Takes the frame of a layer that is now in the chain.
    pub(super) fn accept(&mut self, Prepared { frame, unnamed }: Prepared) {
        self.unnamed = unnamed;
        self.frames.extend(frame);
    }
}

/// [WHD-6] Returns [`Placement::decoded_max`] for `layer`, so that a small request cannot fill the disk.
pub(super) fn decoded_max(layer: &Layer, is_rejected: bool) -> usize {
    let small = SMALL_BODY_MAX as usize;
    match layer.step {
        Step::ORIGIN if is_rejected => small,
        Step::ORIGIN => small.max(layer.data().map_or(0, Bytes::len).saturating_mul(TEXT_PER_BYTE)),
        _ => usize::MAX,
    }
}

/// The bytes of text that each byte of a dispatched request pays for.
const TEXT_PER_BYTE: usize = 16;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use bytes::BytesMut;
    use cmtp_codec::journal::read_shown;
    use cmtp_codec::{Body, Salt};

    use super::*;
    use crate::pipeline::withhold::stored_frames;

    #[test]
    fn without_a_box_a_request_fails_and_a_response_is_withheld() {
        // [WHD-7] No point of the curve has y = 2.
        let mut owner = PublicKey([0; 32]);
        owner.0[0] = 2;
        let mut masking = Masking::new(owner, false, Masker::default());
        let layer =
            |step| Layer::new(step, owner, 1, Salt([1; 16])).with_body(Salt([2; 16]), "pwd=a");
        let withheld = Withheld::default();
        let status = Status(200);
        let place = Placement {
            number: 3,
            withheld,
            status,
            stores_body: true,
            decoded_max: 0,
            is_named: true,
            is_repeated: false,
        };
        assert!(masking.mask(&layer(Step::INPUT), place).is_err());

        let mut serve = layer(Step::SERVE).with_status(status);
        let prepared = masking.mask_and_name(&mut serve, place).unwrap();
        masking.accept(prepared);
        let mut frames = BytesMut::new();
        serve.encode(&mut frames);
        let stored = stored_frames(frames.freeze(), 3, &masking.frames, withheld, status).unwrap();
        let links = read_shown(stored.freeze(), 3, 4).unwrap();
        let stored = links[0].layer().unwrap();
        assert!(matches!(stored.body, Body::Withheld(_)) && stored.public.is_empty());
    }
}

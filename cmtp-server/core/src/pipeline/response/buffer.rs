//! The hash chain and encoded frames of a message under construction.

use std::mem;

use aws_lc_rs::aead::AES_256_GCM;
use bytes::{Buf, Bytes, BytesMut};
use cmtp_client_core::in_process::SealedPart;
use cmtp_codec::http::Secrets;
use cmtp_codec::journal::{Hidden, Masked, MaskedDigest};
use cmtp_codec::{
    Body, Chain, DecodeErrorKind, Digest, Frame, Layer, Link, RedactedLayer, Seal, SigningKey,
};
use cmtp_server_store::journal::hide_in_place;
use cmtp_server_store::share::offload::Offload;
use cmtp_spec::{Status, Step};
use futures::future::BoxFuture;

use crate::config::Withheld;
use crate::pipeline::fault::Fault;
use crate::pipeline::mask::{Masking, Placement, Prepared, decoded_max};
use crate::pipeline::withhold::stored_frames;
use crate::service::{Dispatched, Served};

/// The layers of a message so far.
///
/// Frames are encoded once for two readers. The journal gets all of them, and a caller over QUIC gets
/// all but the origin. The HTTPS listener gets the layers themselves.
pub(super) struct MessageBuffer {
    pub(super) chain: Chain,
    /// The status of the last layer that has one.
    pub(super) status: Status,
    frames: BytesMut,
    /// Offset of the first frame that is not journalled yet.
    unrecorded: usize,
    /// Offset of the first unsent frame. The origin's frames are never sent.
    unsent: usize,
    /// The cores of the layers that are not journalled yet.
    cores: BytesMut,
    /// The journal's copy of the frames, if it has other bodies than the caller's.
    own_copy: Option<BytesMut>,
    withholds_bodies: bool,
    /// The bytes of further bodies that the journal gets before they are withheld, if limited.
    pub(super) allowance: Option<u64>,
    /// The sides whose content the journal does not get.
    pub(super) withheld: Withheld,
    /// Whether the journal gets only the hash of the origin's body.
    withholds_origin_body: bool,
    /// Whether no service or peer gets the request.
    pub(super) is_rejected: bool,
    /// Set once the request is masked.
    pub(super) masking: Option<Box<Masking>>,
    /// Whether the journal has masked a layer after the origin.
    has_masked_response: bool,
    /// The number of the first layer that is not journalled yet.
    pub(super) first_unrecorded: u32,
    after_dispatch: Option<Box<RewindPoint>>,
    /// The unsent layers, if the caller gets those instead of frames.
    links: Option<Vec<Link>>,
    /// The seal of `links`, and whether it is the final one.
    seal: Option<(Box<Seal>, bool)>,
}

/// The part of a response up to a seal, in the form that its caller takes.
pub(super) enum Unsent {
    Frames(Bytes),
    Layers(SealedPart),
}

/// A position that the message can rewind to, as long as nothing after it was journalled.
#[derive(Clone, Copy)]
struct RewindPoint {
    chain: Chain,
    status: Status,
    frames: usize,
    cores: usize,
    links: usize,
}

impl MessageBuffer {
    /// Creates an empty buffer with capacity for `origin` and a short response.
    #[inline]
    pub(super) fn new(origin: &Layer, keeps_layers: bool) -> Self {
        let frames = FRAMES_CAPACITY.max(OVERHEAD + capacity_for(origin));
        let links = keeps_layers.then(|| Vec::with_capacity(LAYERS));
        Self { links, ..Self::with_capacity(frames, CORES_CAPACITY) }
    }

    /// Creates an empty buffer for the layers that follow this one's. It keeps them as layers.
    pub(super) fn continuation(&self) -> Self {
        let mut next = Self { links: Some(Vec::new()), ..Self::with_capacity(0, 0) };
        next.skip_to(self);
        next
    }

    /// Continues after the layers of `later`. This buffer must have nothing left to journal or send.
    pub(super) fn skip_to(&mut self, later: &Self) {
        self.chain = later.chain;
        self.status = later.status;
        self.allowance = later.allowance;
        self.withheld = later.withheld;
        self.masking.clone_from(&later.masking);
        self.masking.iter_mut().for_each(|it| it.frames.clear());
        self.first_unrecorded = later.chain.length();
        if later.withholds_bodies {
            self.withhold_bodies();
        }
    }

    #[inline]
    fn with_capacity(frames: usize, cores: usize) -> Self {
        Self {
            chain: Chain::EMPTY,
            status: Status::NONE,
            frames: BytesMut::with_capacity(frames),
            unrecorded: 0,
            cores: BytesMut::with_capacity(cores),
            unsent: 0,
            after_dispatch: None,
            own_copy: None,
            withholds_bodies: false,
            allowance: None,
            withheld: Withheld::default(),
            withholds_origin_body: false,
            is_rejected: false,
            masking: None,
            has_masked_response: false,
            first_unrecorded: 0,
            links: None,
            seal: None,
        }
    }

    /// Adds a layer of the request, which is not sent back, and returns its hash. That is the
    /// origin, or on a link one of the two layers after it.
    pub(super) fn begin(&mut self, origin: &Layer, is_verified: bool) -> Result<Digest, Fault> {
        let hash = match is_verified {
            // [LAY-9] A bad signature gets no response: the stream is reset with `bad-chain`.
            true => self.chain.push_layer(origin).map_err(Fault::BadChain)?,
            // [SES-4] A rate-limited request is not verified. Others are verified by the caller.
            false => self.chain.append(origin)?,
        };
        self.store_origin(origin);
        Ok(hash)
    }

    /// Like [`Self::begin`], for an origin whose `chain` is known.
    pub(super) fn begin_own(&mut self, origin: &Layer, chain: &Chain) {
        self.chain = *chain;
        self.store_origin(origin);
    }

    /// Runs `work`, which processes `bytes` bytes of the message, on another thread.
    ///
    /// The future is boxed because this is rare and would otherwise enlarge every exchange.
    pub(super) fn offload<'a, T: Send + 'static>(
        &'a mut self,
        offload: &'a Offload,
        bytes: usize,
        work: impl FnOnce(&mut Self) -> Result<T, Fault> + Send + 'static,
    ) -> BoxFuture<'a, Result<T, Fault>> {
        Box::pin(async move {
            let mut message = mem::replace(self, Self::with_capacity(0, 0));
            let ran = offload.run(bytes, move || (work(&mut message), message)).await;
            let done;
            (done, *self) = ran.map_err(|error| {
                tracing::error!(%error, "cannot hash or encrypt a large body");
                Fault::Internal
            })?;
            done
        })
    }

    /// Masks the `origin`, and all layers from now on. Nothing may be journalled yet.
    pub(super) fn start_masking(
        &mut self,
        mut masking: Box<Masking>,
        origin: &Layer,
    ) -> Result<(), Fault> {
        let place = Placement {
            number: 0,
            stores_body: !self.withholds_origin_body,
            ..self.placement(origin)
        };
        let prepared = masking.mask(origin, place)?;
        masking.accept(prepared);
        self.masking = Some(masking);
        Ok(())
    }

    fn placement(&self, layer: &Layer) -> Placement {
        let length = layer.data().map_or(0, |it| it.len() as u64);
        Placement {
            number: self.chain.length(),
            withheld: self.withheld,
            status: if layer.status == Status::NONE { self.status } else { layer.status },
            stores_body: !self.withholds_bodies && self.allowance.is_none_or(|it| it >= length),
            decoded_max: decoded_max(layer, self.is_rejected),
            is_named: true,
            is_repeated: matches!(layer.step, Step::SERVE | Step::CHECK)
                && self.first_unrecorded > 0,
        }
    }

    fn mask_and_name(&mut self, layer: &mut Layer) -> Result<Option<Prepared>, Fault> {
        let place = self.placement(layer);
        self.masking.as_mut().map(|it| it.mask_and_name(layer, place)).transpose()
    }

    fn accept_masked(&mut self, prepared: Option<Prepared>) {
        if let Some((masking, prepared)) = self.masking.as_mut().zip(prepared) {
            masking.accept(prepared);
        }
    }

    fn masked(&self) -> &[Masked] {
        self.masking.as_ref().map_or(&[], |it| &it.frames)
    }

    /// Appends one of the node's own layers, or of its peer's.
    pub(super) fn append(&mut self, mut layer: Layer) -> Result<(), Fault> {
        let prepared = self.mask_and_name(&mut layer)?;
        self.append_masked(layer, prepared)
    }

    fn append_masked(&mut self, layer: Layer, prepared: Option<Prepared>) -> Result<(), Fault> {
        self.chain.append(&layer)?;
        self.accept_masked(prepared);
        self.store(&layer);
        self.keep(|| layer);
        Ok(())
    }

    /// [DUP-11] Appends an input layer whose body is withheld. The journal gets `stored` in its place.
    pub(super) fn append_input(
        &mut self,
        mut layer: Layer,
        stored: Option<Body>,
    ) -> Result<(), Fault> {
        let sent = layer.clone();
        layer.body = stored.unwrap_or(layer.body);
        let place = Placement { stores_body: true, ..self.placement(&layer) };
        let prepared = self.masking.as_mut().map(|it| it.mask(&layer, place)).transpose()?;
        self.start_own_copy();
        let mut copy = self.own_copy.take();
        let appended = self.append_masked(sent, prepared);
        if let (Some(copy), Ok(())) = (&mut copy, &appended) {
            copy.reserve(capacity_for(&layer));
            layer.encode(copy);
        }
        self.own_copy = copy;
        appended
    }

    /// Signs and appends one of the node's own layers.
    pub(super) fn append_signed(
        &mut self,
        layer: &mut Layer,
        key: &SigningKey,
    ) -> Result<(), Fault> {
        let prepared = self.mask_and_name(layer)?;
        self.chain.append_signed(layer, key)?;
        self.accept_masked(prepared);
        self.store(layer);
        self.keep(|| layer.clone());
        Ok(())
    }

    /// Appends a layered service's layer unchanged.
    pub(super) fn append_served(&mut self, Served { answer, chain }: Served) -> Result<(), Fault> {
        let continues = chain.core().map(|core| core.prev) == Some(self.chain.head());
        // The layer was verified to follow the dispatch layer, which must still be the last.
        if !continues {
            return Err(Fault::Internal);
        }
        let layer = answer.layer();
        // [WHD-9] An audit would take the field for the node's.
        if MaskedDigest::field_in(layer).is_some() {
            return Err(DecodeErrorKind::Unexpected.into());
        }
        // Only the commit layer of a write can follow.
        let is_named = self.first_unrecorded > 0 && !layer.refuses();
        let place = Placement { is_named, ..self.placement(layer) };
        let prepared = self.masking.as_mut().map(|it| it.mask(layer, place)).transpose()?;
        self.accept_masked(prepared);
        self.chain = chain;
        self.store(answer.layer());
        self.keep(|| answer.layer().clone());
        Ok(())
    }

    /// Appends the final seal or an interim seal.
    pub(super) fn append_seal(&mut self, seal: Box<Seal>, is_final: bool) {
        match (&self.links, is_final) {
            (Some(_), _) => self.seal = Some((seal, is_final)),
            (None, true) => Frame::Seal(seal).encode(&mut self.frames),
            (None, false) => Frame::Interim(seal).encode(&mut self.frames),
        }
    }

    /// Returns the frames that are not journalled yet.
    pub(super) fn unrecorded(&self) -> &[u8] {
        self.own_copy.as_deref().unwrap_or(&self.frames[self.unrecorded..])
    }

    /// Converts the unjournalled frames and their cores to the journal's stored form, under `seal`.
    pub(super) fn hide(&self, seal: &Digest) -> Result<Hidden, Fault> {
        let mut copy = BytesMut::with_capacity(self.unrecorded().len() + AES_256_GCM.tag_len());
        copy.extend_from_slice(self.unrecorded());
        self.encrypt(copy, seal)
    }

    /// Like [`Self::hide`], but may consume a large origin. If the entry fails, the message must rewind to it.
    pub(super) fn hide_intent(&mut self, seal: &Digest) -> Result<Hidden, Fault> {
        let is_whole = self.own_copy.is_none() && self.unrecorded == 0;
        match is_whole.then(|| self.drop_origin()).flatten() {
            Some(frames) => self.encrypt(frames, seal),
            None => self.hide(seal),
        }
    }

    /// Like [`Self::hide`] and [`Self::recorded`], without a copy. Only for a [`Self::continuation`].
    pub(super) fn take_hidden(&mut self, seal: &Digest) -> Result<Hidden, Fault> {
        let frames = mem::take(self.own_copy.as_mut().unwrap_or(&mut self.frames));
        self.encrypt(frames, seal).inspect(|_| self.recorded())
    }

    /// Encrypts the unjournalled `frames`, without the withheld parts.
    fn encrypt(&self, mut frames: BytesMut, seal: &Digest) -> Result<Hidden, Fault> {
        if self.withheld.is_any() || !self.masked().is_empty() {
            let first = self.first_unrecorded;
            frames =
                stored_frames(frames.freeze(), first, self.masked(), self.withheld, self.status)?;
        }
        Ok(hide_in_place(&self.cores, frames, seal)?)
    }

    /// Removes and returns the layers of a [`Self::continuation`].
    pub(super) fn take_links(&mut self) -> Vec<Link> {
        self.links.as_mut().map(mem::take).unwrap_or_default()
    }

    /// Journals only the hashes of bodies that are appended from now on.
    pub(super) fn withhold_bodies(&mut self) {
        self.withholds_bodies = true;
        self.start_own_copy();
    }

    /// Like [`Self::withhold_bodies`], also for `origin`, which is the only layer of the request.
    /// Nothing may be journalled yet.
    pub(super) fn withhold_all_bodies(&mut self, origin: &Layer) {
        if origin.data().is_some() {
            let mut copy = BytesMut::new();
            Layer { body: Body::Withheld(origin.core(0, Digest::ZERO).body), ..origin.clone() }
                .encode(&mut copy);
            copy.extend_from_slice(&self.frames[self.unsent..]);
            self.own_copy = Some(copy);
            self.withholds_origin_body = true;
        }
        self.withhold_bodies();
    }

    fn start_own_copy(&mut self) {
        self.own_copy.get_or_insert_with(|| self.frames[self.unrecorded..].into());
    }

    /// Returns the frames for a layered service, up to the dispatch layer. None may be journalled
    /// yet.
    pub(super) fn dispatched(&self) -> Dispatched {
        Dispatched { frames: Bytes::copy_from_slice(self.unrecorded()), chain: self.chain }
    }

    /// Marks all frames so far as journalled.
    pub(super) fn recorded(&mut self) {
        match self.links {
            Some(_) => self.drop_frames(),
            None => drop(self.drop_origin()),
        }
        self.unrecorded = self.frames.len();
        self.first_unrecorded = self.chain.length();
        self.cores.clear();
        self.has_masked_response |= self.masked().iter().any(|it| it.layer > 0);
        self.masking.iter_mut().for_each(|it| it.frames.clear());
        // Replace the buffer, so that an idle call does not retain the memory of its largest piece.
        self.own_copy.iter_mut().for_each(|copy| *copy = BytesMut::new());
    }

    /// Returns whether the journal has all layers after the origin as the caller gets them.
    pub(super) const fn stores_whole_response(&self) -> bool {
        let is_withheld = self.withheld.secrets || self.withheld.has_response(self.status.0);
        !is_withheld && !self.withholds_bodies && !self.has_masked_response
    }

    /// Saves the position after a journalled intent as the point to rewind to.
    pub(super) fn intent_recorded(&mut self) {
        self.after_dispatch = Some(Box::new(self.rewind_point()));
    }

    /// Removes and returns the unsent part of the response, which ends with a seal.
    pub(super) fn take_unsent(&mut self) -> Unsent {
        if let Some((seal, is_final)) = self.seal.take() {
            let links = self.take_links();
            self.frames = BytesMut::new();
            self.unsent = 0;
            self.unrecorded = 0;
            return Unsent::Layers(SealedPart {
                links,
                secrets: Secrets::default(),
                seal,
                is_final,
            });
        }
        self.drop_origin();
        let mut frames = mem::take(&mut self.frames);
        frames.advance(mem::take(&mut self.unsent));
        self.unrecorded = 0;
        Unsent::Frames(frames.freeze())
    }

    /// Replaces the unsent frames with `frames`.
    pub(super) fn replace_unsent(&mut self, frames: &[u8]) {
        (self.frames, self.unsent) = (BytesMut::from(frames), 0);
    }

    /// Discards the layers after the dispatch layer. Returns `false` if no intent was journalled.
    pub(super) fn rewind_to_dispatch(&mut self) -> bool {
        let Some(point) = self.after_dispatch.take() else { return false };
        self.rewind_to(*point);
        true
    }

    /// Discards all layers that the node appended.
    pub(super) fn rewind_to_origin(&mut self, origin: &Layer) {
        let chain = Chain::ending_with(origin.core(0, Digest::ZERO));
        self.rewind_to(RewindPoint { chain, status: Status::NONE, frames: 0, cores: 0, links: 0 });
        self.store_origin(origin);
    }

    /// Truncates the message to `point`. Nothing after it may have been sent.
    fn rewind_to(&mut self, point: RewindPoint) {
        (self.chain, self.status) = (point.chain, point.status);
        self.frames.truncate(point.frames);
        self.cores.truncate(point.cores);
        self.links.iter_mut().for_each(|links| links.truncate(point.links));
        self.own_copy = None;
        self.withholds_bodies = false;
        self.allowance = None;
        // Nothing is journalled after a rewind.
        self.masking = None;
    }

    fn store_origin(&mut self, origin: &Layer) {
        self.store(origin);
        self.unsent = self.frames.len();
    }

    /// Encodes the frames and the core of the layer that was last added to the chain.
    fn store(&mut self, layer: &Layer) {
        if let Some(allowance) = self.allowance {
            self.allowance = allowance.checked_sub(layer.data().map_or(0, |it| it.len() as u64));
            if self.allowance.is_none() {
                self.withhold_bodies();
            }
        }
        // Reserve once, for the body and the seal after it.
        self.frames.reserve(capacity_for(layer));
        layer.encode(&mut self.frames);
        if let Some(core) = self.chain.core() {
            let redacted = RedactedLayer { core: *core, signature: layer.signature };
            Link::Core(redacted).encode(&mut self.cores);
            match &mut self.own_copy {
                Some(copy) if self.withholds_bodies && layer.data().is_some() => {
                    Layer { body: Body::Withheld(core.body), ..layer.clone() }.encode(copy)
                }
                Some(copy) => layer.encode(copy),
                None => {}
            }
        }
        if layer.status != Status::NONE {
            self.status = layer.status;
        }
    }

    /// Keeps the layer that was last stored, if the caller gets layers.
    fn keep(&mut self, layer: impl FnOnce() -> Layer) {
        if let Some(links) = &mut self.links {
            links.push(Link::Layer(layer()));
        }
    }

    /// Forgets the journalled frames, which a caller that gets layers does not need.
    fn drop_frames(&mut self) {
        self.unsent = 0;
        match self.frames.capacity() > FRAMES_CAPACITY {
            true => self.frames = BytesMut::new(),
            false => self.frames.clear(),
        }
    }

    /// Removes a large origin, so that it is not held while waiting for the service or the caller. Returns the old frames.
    fn drop_origin(&mut self) -> Option<BytesMut> {
        (self.unsent > FRAMES_CAPACITY).then(|| {
            let unsent = &self.frames[mem::take(&mut self.unsent)..];
            let mut frames = BytesMut::with_capacity(unsent.len() + OVERHEAD);
            frames.extend_from_slice(unsent);
            mem::replace(&mut self.frames, frames)
        })
    }

    fn rewind_point(&self) -> RewindPoint {
        RewindPoint {
            chain: self.chain,
            status: self.status,
            frames: self.frames.len(),
            cores: self.cores.len(),
            links: self.links.as_ref().map_or(0, Vec::len),
        }
    }
}

/// Returns the bytes to reserve for a layer's body, with the headers of its frames and a seal.
fn capacity_for(layer: &Layer) -> usize {
    layer.data().map_or(0, |data| data.len() + data.len() / 1024 + OVERHEAD)
}

/// Initial bytes for frames, enough for a typical short response.
const FRAMES_CAPACITY: usize = 2048;
/// Initial bytes for cores, enough for four layers of which two are signed.
const CORES_CAPACITY: usize = 768;
/// Bytes of a seal and of a short layer without its body.
const OVERHEAD: usize = 704;
/// The layers of a write: origin, admit, dispatch, serve and commit.
const LAYERS: usize = 5;

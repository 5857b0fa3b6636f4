//! A message as it grows: its chain, and what of it the journal and the caller do not have yet.

use std::mem;

use bytes::{Buf, Bytes, BytesMut};
use cmtp_codec::journal::Hidden;
use cmtp_codec::{Body, Chain, Digest, Frame, Layer, Link, RedactedLayer};
use cmtp_spec::Status;
use futures::future::BoxFuture;

use crate::pipeline::fault::Fault;
use crate::services::service::{Dispatched, Served};
use crate::share::offload::Offload;
use crate::storage::journal::hide;

/// The layers so far.
///
/// Frames are written once, and read by two: the journal, which wants the origin, too, and the caller, who has it.
pub(super) struct MessageBuffer {
    pub(super) chain: Chain,
    /// Of the last layer that has one.
    pub(super) status: Status,
    frames: BytesMut,
    /// Where those begin that no entry covers yet.
    unrecorded: usize,
    /// Where those begin that were not sent yet. The origin's are not among them.
    unsent: usize,
    /// Of the layers that no entry covers yet.
    cores: BytesMut,
    /// What the journal gets in place of those frames, where bodies are withheld from it.
    withheld: Option<BytesMut>,
    after_dispatch: Option<Box<RewindPoint>>,
}

/// A place that can be gone back to, as long as nothing that came after it was journalled.
#[derive(Clone, Copy)]
struct RewindPoint {
    chain: Chain,
    status: Status,
    frames: usize,
    cores: usize,
}

impl MessageBuffer {
    /// No layer yet, and room for an answer to this origin.
    #[inline]
    pub(super) fn new(origin: &Layer) -> Self {
        Self::with_capacity(
            FRAMES_CAPACITY.max(2 * OVERHEAD + origin.data().map_or(0, Bytes::len)),
            CORES_CAPACITY,
        )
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
            withheld: None,
        }
    }

    /// Takes an origin as layer 0, and gives its hash.
    pub(super) fn begin(&mut self, origin: &Layer, is_verified: bool) -> Result<Digest, Fault> {
        let hash = match is_verified {
            // [LAY-9] A broken signature is no refusal: the layer is invalid and the stream ends with `bad-chain`.
            true => self.chain.push_layer(origin).map_err(Fault::BadChain)?,
            // What is refused for its rate is not worth a look: [SES-4].
            false => self.chain.append(origin)?,
        };
        self.store_origin(origin);
        Ok(hash)
    }

    /// Has work on so many bytes of the message done on another thread. Boxed: it is rare, and each exchange would carry its future.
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
                tracing::error!(%error, "a large body can't be hashed or encrypted");
                Fault::Internal
            })?;
            done
        })
    }

    /// Appends a layer of the node's own.
    pub(super) fn append(&mut self, layer: &Layer) -> Result<(), Fault> {
        self.chain.append(layer)?;
        self.store(layer);
        Ok(())
    }

    /// Appends the layer of a layered service, as it is.
    pub(super) fn append_served(&mut self, Served { answer, chain }: Served) -> Result<(), Fault> {
        let continues = chain.core().map(|core| core.prev) == Some(self.chain.head());
        // It was verified to continue the dispatch layer, after which nothing was appended.
        if !continues {
            return Err(Fault::Internal);
        }
        self.chain = chain;
        self.store(answer.layer());
        Ok(())
    }

    /// The seal or interim seal that is sent next.
    pub(super) fn append_frame(&mut self, frame: &Frame) {
        frame.encode(&mut self.frames);
    }

    /// The frames that no entry covers yet.
    pub(super) fn unrecorded(&self) -> &[u8] {
        self.withheld.as_deref().unwrap_or(&self.frames[self.unrecorded..])
    }

    /// Those frames and their cores as the journal keeps them, under this seal.
    pub(super) fn hide(&self, seal: &Digest) -> Result<Hidden, Fault> {
        Ok(hide(&self.cores, self.unrecorded(), seal)?)
    }

    /// The journal gets the hashes of the bodies that are appended from now on, and not their bytes.
    pub(super) fn withhold_bodies(&mut self) {
        self.withheld = Some(self.unrecorded().into());
    }

    /// What a layered service gets: all until its dispatch layer, of which nothing is journalled yet.
    pub(super) fn dispatched(&self) -> Dispatched {
        Dispatched { frames: Bytes::copy_from_slice(self.unrecorded()), chain: self.chain }
    }

    /// The journal has all until here.
    pub(super) fn recorded(&mut self) {
        self.drop_origin();
        self.unrecorded = self.frames.len();
        self.cores.clear();
        self.withheld.iter_mut().for_each(BytesMut::clear);
    }

    /// It has the intent of a dispatch, to which can be gone back.
    pub(super) fn intent_recorded(&mut self) {
        self.after_dispatch = Some(Box::new(self.rewind_point()));
    }

    /// Frames to be sent, which end with a seal; they are not given again.
    pub(super) fn take_unsent(&mut self) -> Bytes {
        self.drop_origin();
        let mut frames = mem::take(&mut self.frames);
        frames.advance(mem::take(&mut self.unsent));
        self.unrecorded = 0;
        frames.freeze()
    }

    /// Has these sent in place of all that was not sent yet.
    pub(super) fn replace_unsent(&mut self, frames: &[u8]) {
        (self.frames, self.unsent) = (BytesMut::from(frames), 0);
    }

    /// Forgets what came after the dispatch layer of a journalled intent; `false` where there is none.
    pub(super) fn rewind_to_dispatch(&mut self) -> bool {
        let Some(point) = self.after_dispatch.take() else { return false };
        self.rewind_to(*point);
        true
    }

    /// Forgets all that the node appended.
    pub(super) fn rewind_to_origin(&mut self, origin: &Layer) {
        let chain = Chain::ending_with(origin.core(0, Digest::ZERO));
        self.rewind_to(RewindPoint { chain, status: Status::NONE, frames: 0, cores: 0 });
        self.store_origin(origin);
    }

    /// Nothing after the mark was sent, or the mode of the journal would not matter any more.
    fn rewind_to(&mut self, point: RewindPoint) {
        (self.chain, self.status) = (point.chain, point.status);
        self.frames.truncate(point.frames);
        self.cores.truncate(point.cores);
        self.withheld = None;
    }

    fn store_origin(&mut self, origin: &Layer) {
        self.store(origin);
        self.unsent = self.frames.len();
    }

    /// Keeps frames and core of the layer that the chain took last.
    fn store(&mut self, layer: &Layer) {
        // Once, for a body and for the seal behind it.
        self.frames.reserve(layer.data().map_or(0, |data| data.len() + OVERHEAD));
        layer.encode(&mut self.frames);
        if let Some(core) = self.chain.core() {
            let redacted = RedactedLayer { core: *core, signature: layer.signature };
            Link::Core(redacted).encode(&mut self.cores);
            match &mut self.withheld {
                Some(withheld) if layer.data().is_some() => {
                    Layer { body: Body::Withheld(core.body), ..layer.clone() }.encode(withheld)
                }
                Some(withheld) => layer.encode(withheld),
                None => {}
            }
        }
        if layer.status != Status::NONE {
            self.status = layer.status;
        }
    }

    /// A large origin is not kept for as long as service and caller take.
    fn drop_origin(&mut self) {
        if self.unsent > FRAMES_CAPACITY {
            let unsent = &self.frames[mem::take(&mut self.unsent)..];
            let mut frames = BytesMut::with_capacity(unsent.len() + OVERHEAD);
            frames.extend_from_slice(unsent);
            self.frames = frames;
        }
    }

    fn rewind_point(&self) -> RewindPoint {
        RewindPoint {
            chain: self.chain,
            status: self.status,
            frames: self.frames.len(),
            cores: self.cores.len(),
        }
    }
}

/// Bytes of the frames of an answer that is short: what most need is set aside once.
const FRAMES_CAPACITY: usize = 2048;
/// Bytes of the cores of four layers, two of them signed.
const CORES_CAPACITY: usize = 768;
/// Bytes of a short layer without its body, and of a seal.
const OVERHEAD: usize = 704;

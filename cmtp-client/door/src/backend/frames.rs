//! The body of a response that is its own proof. See `cmtp-spec/spec/40-inline-proofs.md`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cmtp_codec::{Body, End, Frame, KeyList, Layer, Link, PublicKey, Seal};

/// The encoder of one response.
pub(super) struct FrameWriter {
    key_list: Box<dyn Fn() -> Option<KeyList> + Send + Sync>,
    /// `None` once it is written.
    origin: Option<Arc<Layer>>,
    /// The key of the last seal.
    key: Option<PublicKey>,
    frames: BytesMut,
}

impl FrameWriter {
    pub(super) fn new(
        key_list: impl Fn() -> Option<KeyList> + Send + Sync + 'static,
        origin: Arc<Layer>,
    ) -> Self {
        Self {
            key_list: Box::new(key_list),
            origin: Some(origin),
            key: None,
            frames: BytesMut::new(),
        }
    }

    /// [INL-3] Appends the frames of the layers that `seal` adds.
    pub(super) fn write(&mut self, links: &[Link], seal: &Seal, is_final: bool) {
        let bodies: usize = links.iter().filter_map(|link| Some(link.layer()?.data()?.len())).sum();
        self.frames.reserve(bodies + FRAMING);
        if self.key.replace(seal.key) != Some(seal.key)
            && let Some(keys) = (self.key_list)()
        {
            Frame::Keys(keys).encode(&mut self.frames);
        }
        if let Some(origin) = self.origin.take() {
            origin.encode_head(&mut self.frames);
            if let Body::Present { salt, .. } = origin.body {
                let body = Body::Present { salt, data: Bytes::new() };
                Frame::End(End { body, signature: origin.signature }).encode(&mut self.frames);
            }
        }
        links.iter().for_each(|link| link.encode(&mut self.frames));
        let frame = if is_final { Frame::Seal } else { Frame::Interim };
        frame(Box::new(seal.clone())).encode(&mut self.frames);
    }

    /// Returns the frames since the last call.
    pub(super) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.frames).freeze()
    }
}

/// The bytes of a usual exchange besides its bodies.
const FRAMING: usize = 2560;

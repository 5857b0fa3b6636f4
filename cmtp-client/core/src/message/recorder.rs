//! Incremental encoding of an exchange in stored form. See `cmtp-spec/spec/12-stored.md`.

use bytes::{Bytes, BytesMut};
use cmtp_codec::{Digest, Frame, Layer, Link, Seal, StoredHeader, Verifier};
use cmtp_spec::limits;

use crate::message::masking::Masking;
use crate::message::request::PreparedRequest;

/// Produces the same bytes as [`cmtp_codec::Message::to_stored`], without holding the whole
/// message.
#[derive(Debug)]
pub(crate) struct Recorder {
    bytes: BytesMut,
    /// Length of the prefix of `bytes` that a verified seal covers.
    sealed: usize,
    /// The layer hashes, or `None` once there are too many to store.
    heads: Option<Vec<Digest>>,
    masking: Masking,
}

impl Recorder {
    pub(crate) fn new(origin: &Layer) -> Self {
        let mut bytes = BytesMut::with_capacity(CAPACITY);
        StoredHeader::for_origin(origin).encode(&mut bytes);
        Self { bytes, sealed: 0, heads: Some(Vec::new()), masking: Masking::default() }
    }

    /// Like [`Recorder::new`], but withholds the secrets of a shared door's user.
    pub(crate) fn for_request(request: &PreparedRequest) -> Self {
        Self { masking: Masking::for_request(request), ..Self::new(request.origin()) }
    }

    /// Like [`Recorder::new`], but starts with the layers that `verifier` has retained.
    pub(crate) fn after(origin: &Layer, verifier: &Verifier) -> Self {
        let mut recorder = Self::new(origin);
        for head in verifier.encode_kept(&mut recorder.bytes) {
            recorder.head(*head);
        }
        recorder
    }

    /// Appends a layer. Call [`Recorder::head`] next.
    pub(crate) fn link(&mut self, link: &Link) {
        let masked = self.masking.masked(link);
        let link = masked.as_ref().unwrap_or(link);
        // A growing buffer would copy a large body several times. The eighth is for the frames around and after it.
        let body = link.layer().and_then(Layer::data).map_or(0, Bytes::len);
        self.bytes.reserve(body + body / 8);
        link.encode(&mut self.bytes);
    }

    /// Records the hash of the latest layer.
    pub(crate) fn head(&mut self, head: Digest) {
        // [STO-5] A stored response SHOULD include `heads`, for up to `heads-max` layers.
        self.heads.take_if(|heads| heads.len() as u64 >= limits::HEADS_MAX);
        self.heads.iter_mut().for_each(|heads| heads.push(head));
    }

    /// Appends a verified interim seal.
    pub(crate) fn interim(&mut self, seal: Seal) {
        self.append_seal(&Frame::Interim(Box::new(seal)));
    }

    /// Appends the verified final seal.
    pub(crate) fn seal(&mut self, seal: Seal) {
        let heads = self.heads.take();
        self.append_seal(&Frame::Seal(Box::new(Seal { heads, ..seal })));
    }

    pub(crate) const fn has_sealed(&self) -> bool {
        self.sealed > 0
    }

    /// Removes and returns the bytes up to the latest seal.
    pub(crate) fn take(&mut self) -> Bytes {
        self.bytes.split_to(std::mem::take(&mut self.sealed)).freeze()
    }

    fn append_seal(&mut self, frame: &Frame) {
        frame.encode(&mut self.bytes);
        self.sealed = self.bytes.len();
    }
}

/// Initial size of the buffer in bytes, enough for a typical exchange.
const CAPACITY: usize = 4096;

#[cfg(test)]
mod tests {
    use cmtp_codec::{PublicKey, Salt};
    use cmtp_spec::Step;

    use super::*;

    #[test]
    fn a_large_body_gets_its_buffer_at_once() {
        let layer = |length: usize| {
            Layer::new(Step::SERVE, PublicKey([1; 32]), 0, Salt([2; 16]))
                .with_body(Salt([3; 16]), vec![0; length])
        };
        let length = 1_100_000;
        let mut recorder = Recorder::new(&layer(0));
        recorder.link(&Link::Layer(layer(length)));
        let capacity = recorder.bytes.capacity();
        recorder.link(&Link::Layer(layer(CAPACITY)));
        assert!(capacity < length + length / 4);
        assert_eq!(recorder.bytes.capacity(), capacity);
    }
}

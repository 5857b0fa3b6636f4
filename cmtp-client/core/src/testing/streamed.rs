//! A scripted streamed response.

use cmtp_codec::{Chain, Digest, Field, Frame, Layer, Link, Salt, Seal, SigningKey};
use cmtp_spec::{EntryType, FieldIndex, LayerFlags, Status, Step};
use quinn::SendStream;

use super::{FakeConnection, FakeRequest, NODE, NOW, admit, receipt, send, signing_key};

/// The node's side of a streamed response.
pub(crate) struct Streamed {
    origin: Layer,
    chain: Chain,
    pub(crate) send: SendStream,
}

impl Streamed {
    /// Sends unsealed admit and serve layers. The admit layer names the connection `admitted_on`.
    pub(crate) async fn begin(request: FakeRequest, admitted_on: &FakeConnection) -> Self {
        let FakeRequest { origin, send, .. } = request;
        let mut chain = Chain::default();
        chain.push(&Link::Layer(origin.clone())).unwrap();
        let node = signing_key(NODE);
        let admit = admit(&node, Digest::of(&admitted_on.exporter), Digest::ZERO)
            .with_public(Field::bytes(FieldIndex::POLICIES, "0xS:**"));
        let serve =
            Layer::new(Step::SERVE, node.public(), NOW + 2, Salt([4; 16])).with_status(Status::OK);
        let mut streamed = Self { origin, chain, send };
        streamed.layer(admit).await;
        streamed.layer(serve).await;
        streamed
    }

    /// Sends a segment, with the flag `complete` if it is the last.
    pub(crate) async fn segment(&mut self, data: &'static str, last: bool) {
        let node = signing_key(NODE).public();
        let segment = Layer::new(Step::SEGMENT, node, NOW + 2, Salt([6; 16]))
            .with_body(Salt([7; 16]), data.as_bytes());
        let flagged = segment.clone().with_flag(LayerFlags::COMPLETE);
        self.layer(if last { flagged } else { segment }).await;
    }

    /// Sends an interim seal, which `change` can tamper with.
    pub(crate) async fn interim(&mut self, change: impl FnOnce(&mut Seal)) {
        self.interim_by(&signing_key(NODE), change).await;
    }

    /// Sends an interim seal signed by `node`.
    pub(crate) async fn interim_by(&mut self, node: &SigningKey, change: impl FnOnce(&mut Seal)) {
        let mut seal = Seal::new(node.public(), self.chain.interim_seal(&node.public()));
        let layers = self.chain.length();
        seal.receipt =
            Some(receipt(node, &self.origin, EntryType::SEGMENT, Status::OK, layers, seal.hash));
        change(&mut seal);
        send(&mut self.send, &[Frame::Interim(Box::new(seal))]).await;
    }

    /// Sends the final seal, which `change` can tamper with, and finishes the stream.
    pub(crate) async fn seal(mut self, change: impl FnOnce(&mut Seal)) {
        let node = signing_key(NODE);
        let mut seal = Seal::new(node.public(), self.chain.seal(&node.public()));
        let layers = self.chain.length();
        seal.receipt =
            Some(receipt(&node, &self.origin, EntryType::EXCHANGE, Status::OK, layers, seal.hash));
        change(&mut seal);
        send(&mut self.send, &[Frame::Seal(Box::new(seal))]).await;
        self.send.finish().unwrap();
    }

    async fn layer(&mut self, layer: Layer) {
        self.chain.append(&layer).unwrap();
        let mut bytes = bytes::BytesMut::new();
        layer.encode(&mut bytes);
        self.send.write_all(&bytes).await.unwrap();
    }
}

//! A caller that speaks the protocol itself, and breaks the rules for input.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use cmtp_codec::input::{InputChain, InputLength, Piece};
use cmtp_codec::{Digest, Field, Frame, FrameReader, Layer, SigningKey};
use cmtp_spec::{FieldIndex, Step, limits};
use cmtp_tests::wire::{Answer, Forge, Wire, salt, signed};
use quinn::{RecvStream, SendStream};

use super::scene::{Duplex, Socket, assert_unknown, bytes_of};

struct Caller {
    wire: Wire,
    key: SigningKey,
    auth: Frame,
}

struct Upload {
    origin: Layer,
    chain: InputChain,
    send: SendStream,
    recv: RecvStream,
    /// The bytes of the response so far.
    received: BytesMut,
    frames: FrameReader,
}

impl Caller {
    async fn new(duplex: &Duplex) -> Self {
        let (wire, key) =
            (Wire::connect(&duplex.node).await, SigningKey::from_seed(&[7; 32]).unwrap());
        let auth = wire.auth(&Forge::new(&duplex.node, key.public()).token(), &key);
        Self { wire, key, auth }
    }

    /// Presents a new token on the connection.
    async fn renew(&mut self, duplex: &Duplex) {
        self.auth = self.wire.auth(&Forge::new(&duplex.node, self.key.public()).token(), &self.key);
        let mut request = self.open(self.wire.origin(&self.key, "0xI:session:targets")).await;
        request.send.finish().unwrap();
        assert_eq!(self.answer(request).await.status().0, 200);
    }

    fn origin(&self, target: &str, length: &str) -> Layer {
        let length = Field::new("http-input", length.to_owned()).unwrap();
        self.wire.origin(&self.key, target).with_public(length)
    }

    /// Sends an origin, and leaves the stream open.
    async fn open(&self, origin: Layer) -> Upload {
        let (mut send, recv) = self.wire.open().await;
        let mut bytes = BytesMut::new();
        self.auth.encode(&mut bytes);
        origin.encode(&mut bytes);
        send.write_all(&bytes).await.unwrap();
        let length = InputLength::of(&origin).unwrap_or(InputLength(None));
        let chain = InputChain::new(origin.actor, origin.core(0, Digest::ZERO).hash(), length);
        Upload { origin, chain, send, recv, received: BytesMut::new(), frames: FrameReader::new(0) }
    }

    async fn upload(&self, length: &str) -> Upload {
        self.open(signed(self.origin("0xSW:shop:file", length), &self.key)).await
    }

    fn sign(&self, upload: &mut Upload, data: impl Into<Bytes>, is_last: bool) -> Piece {
        upload.chain.sign(&self.key, salt(), data.into(), is_last.then(salt)).piece().clone()
    }

    async fn answer(&self, upload: Upload) -> Answer {
        self.wire
            .read_answer_from(upload.received.freeze(), upload.recv, &upload.origin)
            .await
            .answer()
    }
}

impl Upload {
    /// Waits for the next credit. Returns `None` at the end of the response.
    async fn credit(&mut self) -> Option<u64> {
        loop {
            match self.frames.next_frame().unwrap() {
                Some(Frame::Credit(size)) => return Some(size),
                Some(_) => {}
                None => {
                    let bytes = self.recv.read_chunk(usize::MAX, true).await.unwrap()?.bytes;
                    self.received.extend_from_slice(&bytes);
                    self.frames.push_bytes(bytes);
                }
            }
        }
    }

    async fn write(&mut self, piece: Piece) {
        let mut bytes = BytesMut::new();
        Frame::Input(Box::new(piece)).encode(&mut bytes);
        // The node may have ended the call from the frame's header.
        let _stopped = self.send.write_all(&bytes).await;
    }
}

fn layers(answer: &Answer) -> Vec<Layer> {
    answer.replay.message.links.iter().filter_map(|link| link.layer().cloned()).collect()
}

fn accept(duplex: &Duplex) -> Socket {
    duplex.api.accept().1
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_never_gets_an_invalid_piece() {
    // [DUP-2] [DUP-5] [DUP-6] [DUP-7] [DUP-8]
    let duplex = Duplex::new("");
    let caller = Caller::new(&duplex).await;
    for (fault, length, cause) in [
        ("altered", "", "has not signed"),
        ("repeated", "", "has not signed"),
        ("skipped", "", "has not signed"),
        ("stranger", "", "has not signed"),
        ("large", "", "exceeds its credit"),
        ("total", "", "SHA-256"),
        ("short", "99", "announced length"),
        ("long", "7", "announced length"),
        ("open", "8", "announced length"),
        ("frame", "", "only input"),
        ("fin", "", "broke off"),
        ("reset", "", "broke off"),
    ] {
        let mut upload = caller.upload(length).await;
        let credit = upload.credit().await.unwrap() as usize;
        let (start, mut api) = (upload.chain.clone(), accept(&duplex));
        let first = caller.sign(&mut upload, "good", false);
        upload.write(first.clone()).await;
        let framed: &[u8] = if length.is_empty() { b"4\r\ngood\r\n" } else { b"good" };
        assert_eq!(api.read(framed.len()), framed);

        let piece = match fault {
            "altered" => {
                Some(Piece { data: "EVIL".into(), ..caller.sign(&mut upload, "evil", false) })
            }
            "repeated" => Some(first),
            "skipped" => {
                [(); 2].map(|()| caller.sign(&mut upload, "evil", false)).into_iter().nth(1)
            }
            "stranger" => {
                let stranger = SigningKey::from_seed(&[8; 32]).unwrap();
                Some(upload.chain.sign(&stranger, salt(), "evil".into(), None).piece().clone())
            }
            "large" => Some(caller.sign(&mut upload, vec![b'e'; credit + 1], false)),
            "total" => Some(wrong_total(&caller, &start, &first, &upload.origin)),
            "short" | "long" => Some(caller.sign(&mut upload, "evil", true)),
            "open" => Some(caller.sign(&mut upload, "evil", false)),
            _ => None,
        };
        match (piece, fault) {
            (Some(piece), _) => upload.write(piece).await,
            (_, "frame") => upload.send.write_all(&[0x04, 1, b'e']).await.unwrap(),
            (_, "fin") => upload.send.finish().unwrap(),
            _ => upload.send.reset(0_u8.into()).unwrap(),
        }
        assert_eq!(api.rest(), (vec![], true), "{fault}");
        assert_unknown(&layers(&caller.answer(upload).await), cause);
    }
    duplex.audit();
}

/// Returns a second and last piece with a valid signature, whose total is not that of the input.
fn wrong_total(caller: &Caller, start: &InputChain, first: &Piece, origin: &Layer) -> Piece {
    let link = |head: Digest, piece: &Piece, total: Digest| {
        let body = cmtp_codec::hash::body(&piece.salt, &piece.data);
        Digest::of(&[&cmtp_spec::tags::INPUT[..], &head.0, &body.0, &total.0].concat())
    };
    // Its total covers only its own bytes.
    let piece =
        start.clone().sign(&caller.key, salt(), "evil".into(), Some(salt())).piece().clone();
    let (total_salt, total) = piece.total.unwrap();
    let leaf = cmtp_codec::hash::private_leaf(
        &total_salt,
        &Field::new("input-total", total.to_string()).unwrap(),
    );
    let head = link(link(origin.core(0, Digest::ZERO).hash(), first, Digest::ZERO), &piece, leaf);
    Piece { signature: caller.key.sign(cmtp_spec::uses::INPUT, &head.0), ..piece }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_is_not_executed() {
    // [DUP-13]
    let duplex = Duplex::new("");
    let caller = Caller::new(&duplex).await;
    let mut upload = caller.upload("4").await;
    upload.credit().await;
    let (origin, piece) = (upload.origin.clone(), caller.sign(&mut upload, "once", true));
    upload.write(piece).await;
    let mut api = accept(&duplex);
    assert_eq!(api.read(4), b"once");
    api.respond(200, "ok");
    assert_eq!(caller.answer(upload).await.status().0, 200);

    let again = caller.answer(caller.open(origin).await).await;
    assert_eq!((again.status().0, again.remedy()), (422, "look-before-retry"));
    duplex.api.assert_unused();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_origin_reaches_no_service() {
    // [DUP-1]
    let duplex = Duplex::new("");
    let caller = Caller::new(&duplex).await;
    let sign = |origin| signed(origin, &caller.key);
    let websocket = Field::new("http-method", "WEBSOCKET").unwrap();
    for origin in [
        sign(caller.origin("0xSW:shop:file", "01")),
        sign(caller.origin("0xSW:shop:file", "1").with_public(InputLength(Some(1)).field())),
        sign(caller.origin("0xSW:shop:file", "").with_body(salt(), "a")),
        sign(caller.origin("0xSW:shop:chat", "").with_public(websocket)),
        caller.origin("0xS:shop:file", ""),
        sign(caller.origin("0xSW:0x001:color", "")),
    ] {
        let answer = caller.answer(caller.open(origin.clone()).await).await;
        assert_eq!(
            answer.status().0,
            400,
            "{origin:?}: {:?}",
            answer.last().text(FieldIndex::DETAIL)
        );
    }
    duplex.reload("public", "duplex = false\npublic");
    assert_eq!(caller.answer(caller.upload("").await).await.status().0, 501);
    duplex.api.assert_unused();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tests/run duplex-limit"]
async fn a_call_is_cut_at_the_limit_of_layers() {
    // [LAY-7]
    let duplex = Duplex::new("store-max = \"all\"");
    let mut caller = Caller::new(&duplex).await;
    let mut upload = caller.upload("9999999").await;
    let api = accept(&duplex);
    let reading = std::thread::spawn(move || api.rest());
    let mut renewed = Instant::now();
    while upload.credit().await.is_some() {
        if renewed.elapsed() > Duration::from_secs(300) {
            caller.renew(&duplex).await;
            renewed = Instant::now();
        }
        let piece = caller.sign(&mut upload, "a", false);
        upload.write(piece).await;
    }
    let layers = layers(&caller.answer(upload).await);
    assert_unknown(&layers, "limit of segments");
    let inputs = layers.iter().filter(|layer| layer.step == Step::INPUT).count();
    assert!(
        (limits::SEGMENTS_MAX - limits::CREDITS_MAX..limits::SEGMENTS_MAX)
            .contains(&(inputs as u64))
    );
    let (arrived, is_reset) = reading.join().unwrap();
    assert!(is_reset && arrived.len() <= inputs && bytes_of(&layers, Step::INPUT).is_empty());
}

//! Limits on the request slots, memory and time that one caller can take from others.

use std::net::IpAddr;

use bytes::BytesMut;
use cmtp_codec::{Field, Layer, SigningKey};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::Node;
use cmtp_tests::session::fresh_address;
use cmtp_tests::wire::{Answer, Wire, salt};
use futures::FutureExt;
use futures::future::join_all;
use quinn::{RecvStream, SendStream, TransportConfig};

use super::scene::{ALL, words};

/// A node, and callers that each have a token and their own address.
pub(super) struct Scene {
    pub(super) node: Node,
    pub(super) key: SigningKey,
    token: String,
}

impl Scene {
    pub(super) fn new(config: &str) -> Self {
        let node = Node::start(config);
        let key = SigningKey::from_seed(&[42; 32]).unwrap();
        let token = node.grant(&key.public().to_string(), &words(ALL));
        Self { node, key, token }
    }

    pub(super) async fn from(&self, address: IpAddr) -> Wire {
        Wire::connect_from(address, &self.node).await
    }

    /// Opens the greedy caller's connection, which receives almost nothing from the node.
    pub(super) async fn greedy(&self) -> Wire {
        let mut transport = TransportConfig::default();
        transport.stream_receive_window(4096_u32.into());
        Wire::connect_to(self.node.address.parse().unwrap(), transport).await.unwrap()
    }

    fn bytes(&self, wire: &Wire, origin: &Layer) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        wire.auth(&self.token, &self.key).encode(&mut bytes);
        origin.encode(&mut bytes);
        bytes.to_vec()
    }

    /// Sends a request without waiting for the response.
    pub(super) async fn begin(&self, wire: &Wire, origin: &Layer) -> (SendStream, RecvStream) {
        let (mut send, recv) = wire.open().await;
        send.write_all(&self.bytes(wire, origin)).await.unwrap();
        send.finish().unwrap();
        (send, recv)
    }

    pub(super) async fn ask(&self, wire: &Wire, origin: &Layer) -> Answer {
        wire.exchange(&[wire.auth(&self.token, &self.key)], origin).await.answer()
    }

    pub(super) async fn echo(&self, wire: &Wire, length: usize) -> Answer {
        self.ask(wire, &self.echoed(wire, length)).await
    }

    fn echoed(&self, wire: &Wire, length: usize) -> Layer {
        wire.origin(&self.key, "0xS:echo").with_body(salt(), vec![7; length])
    }

    fn with_args(&self, wire: &Wire, target: &str, args: &str) -> Layer {
        let args = Field::bytes(FieldIndex::ARGS, args.to_owned());
        wire.origin(&self.key, target).with_private(salt(), args)
    }
}

fn detail(answer: &Answer) -> &str {
    answer.last().text(FieldIndex::DETAIL).unwrap_or_default()
}

#[tokio::test]
async fn a_proof_request_for_an_unknown_entry_is_rejected_at_once() {
    let scene = Scene::new("[limits]\nin-flight-max = 8");
    let greedy = scene.greedy().await;
    let args = format!("[\"{}\", 99999999999]", "00".repeat(32));
    let proof = || scene.with_args(&greedy, "0xI:log:proof", &args);
    let proofs: Vec<Layer> = (0..8).map(|_| proof()).collect();
    let asked = join_all(proofs.iter().map(|origin| scene.ask(&greedy, origin)));
    let other = scene.from(fresh_address()).await;
    let (answers, served) = futures::join!(asked, scene.echo(&other, 1));
    assert_eq!(served.status(), Status::OK, "{}", detail(&served));
    for answer in answers {
        // [LOG-8] The node does not wait for unknown entries. A caller over their share of slots is
        // told to retry.
        let is_refused = match answer.status() {
            Status::NOT_FOUND => detail(&answer).starts_with("no entry has that index"),
            status => status == Status::UNAVAILABLE,
        };
        assert!(is_refused, "{}", detail(&answer));
    }
}

#[tokio::test]
async fn an_address_leaves_request_slots_for_others() {
    // [LIM-9]
    let scene = Scene::new("[limits]\nin-flight-max = 8");
    let mut held = Vec::new();
    for _ in 0..4 {
        // The response exceeds QUIC's connection buffer, so it stays in flight until it is read.
        let greedy = scene.greedy().await;
        let (send, mut recv) = scene.begin(&greedy, &scene.echoed(&greedy, 2_000_000)).await;
        recv.read_chunk(1, true).await.unwrap();
        held.push((greedy, send, recv));
    }
    let refused = scene.echo(&scene.greedy().await, 1).await;
    assert_eq!(refused.status(), Status::UNAVAILABLE);
    assert_eq!(refused.last().number(FieldIndex::RETRY_AFTER), Some(1));
    assert!(
        detail(&refused).starts_with("your address has reached its limit"),
        "{}",
        detail(&refused)
    );
    let other = scene.from(fresh_address()).await;
    assert_eq!(scene.echo(&other, 1).await.status(), Status::OK);
}

#[tokio::test]
async fn unread_responses_leave_memory_for_others() {
    // [LIM-10]
    let limits = "answer-memory-max = 800000\nconnection-window = 16384\nstranger-window = 16384";
    let scene = Scene::new(&format!("[limits]\n{limits}\nanswer-timeout-ms = 20000"));
    let mut held = Vec::new();
    for _ in 0..8 {
        let greedy = scene.greedy().await;
        let (send, recv) = scene.begin(&greedy, &scene.echoed(&greedy, 100_000)).await;
        // The node has received the whole request.
        assert_eq!(send.stopped().await, Ok(None));
        held.push((greedy, send, recv));
    }
    let other = scene.from(fresh_address()).await;
    assert_eq!(scene.echo(&other, 100_000).await.status(), Status::OK);
    // The memory was not freed by a timeout.
    let (_, _, first) = &mut held[0];
    assert!(first.received_reset().now_or_never().is_none());
}

#[tokio::test]
async fn unfinished_bodies_leave_memory_for_others() {
    // [LIM-10]
    let limits = "body-memory-max = 1000000\nbody-rate-min = 0\nbody-timeout-ms = 20000";
    let scene = Scene::new(&format!("[limits]\n{limits}"));
    let mut held = Vec::new();
    // Twice the budget.
    for _ in 0..20 {
        let greedy = scene.greedy().await;
        let bytes = scene.bytes(&greedy, &scene.echoed(&greedy, 100_000));
        let (mut send, recv) = greedy.open().await;
        send.write_all(&bytes[..bytes.len() - 10]).await.unwrap();
        held.push((greedy, send, recv));
    }
    let other = scene.from(fresh_address()).await;
    assert_eq!(scene.echo(&other, 100_000).await.status(), Status::OK);
    // The memory was not freed by a timeout.
    assert!(!held.iter_mut().any(|(_, _, recv)| recv.received_reset().now_or_never().is_some()));
}

#[tokio::test]
async fn an_upload_that_waits_for_memory_blocks_no_other_request() {
    // [LIM-20]
    let scene = Scene::new("[limits]\nbody-memory-max = 4000000\nbody-rate-min = 0");
    let wire = scene.from(fresh_address()).await;
    let mut held = Vec::new();
    // The first has most of the memory. The rest of the second exceeds the connection's initial window.
    for _ in 0..2 {
        let bytes = scene.bytes(&wire, &scene.echoed(&wire, 3_500_000));
        let (mut send, recv) = wire.open().await;
        send.write_all(&bytes[..bytes.len() - 10]).await.unwrap();
        held.push((send, recv));
    }
    let origin = wire.origin(&scene.key, "0xS:echo");
    assert_eq!(scene.ask(&wire, &origin).await.status(), Status::OK);
    // The window was not freed by a timeout.
    assert!(!held.iter_mut().any(|(_, recv)| recv.received_reset().now_or_never().is_some()));
}

#[tokio::test]
async fn waiting_requests_use_no_in_flight_slot() {
    // [LIM-12]
    let limits = "[limits]\nin-flight-max = 1\nwaiting-max = 2";
    let scene = Scene::new(&format!("[log]\ninterval-ms = 20000\nmerge-delay = 60\n{limits}"));
    let wire = scene.from(fresh_address()).await;
    // The next checkpoint is far off. Journal an echo for it to cover.
    let seal = scene.echo(&wire, 1).await.replay.message.seal.hash;
    let args = format!("[\"{}\"]", data_encoding::HEXLOWER.encode(&seal.0));
    let proof = scene.with_args(&wire, "0xI:log:proof", &args);
    let _proof = scene.begin(&wire, &proof).await;
    assert_eq!(scene.echo(&wire, 1).await.status(), Status::OK);
    let ticks = wire.origin(&scene.key, "0xS:time:ticks");
    let refused = scene.ask(&wire, &ticks).await;
    assert_eq!(refused.status(), Status::UNAVAILABLE);
    assert!(
        detail(&refused).starts_with("your address has reached its limit of requests that wait")
    );
    // Another caller's stream takes the other waiting slot, and continues while others are served.
    let other = scene.from(fresh_address()).await;
    let (_send, mut stream) = scene.begin(&other, &ticks).await;
    stream.read_chunk(1, true).await.unwrap();
    assert_eq!(scene.echo(&other, 1).await.status(), Status::OK);
    assert_eq!(scene.echo(&wire, 1).await.status(), Status::OK);
}

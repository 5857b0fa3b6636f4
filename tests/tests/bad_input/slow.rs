//! Peers that start and then stall. The node's timeouts are lowered so that they expire quickly.

use std::time::Duration;

use cmtp_spec::{CloseCode, Status};
use cmtp_tests::wire::{Wire, salt};
use quinn::TransportConfig;

use super::raw::{self, Raw, end, frame};
use super::scene::{Cases, End, Scene, encoded};

/// Each node has one short limit, so only that limit can end a case, and no other ends it early.
pub async fn run(cases: &mut Cases) {
    heads(cases).await;
    slow_bodies(cases).await;
    unfinished_bodies(cases).await;
    answers(cases).await;
}

/// [LIM-3]
async fn heads(cases: &mut Cases) {
    let scene = Scene::new("[limits]\nheader-timeout-ms = 3000");
    let head = head(&scene);
    for (name, bytes) in [
        ("a stream that stops within a frame's header", vec![0x02]),
        ("a stream that stops behind AUTH", vec![]),
        ("a stream that stops within LAYER", head[..head.len() - 1].to_vec()),
        ("a stream that stops within an unknown frame", vec![0x21, 0x7f, 0xff, 0]),
    ] {
        cases.case(&scene, name, TIMEOUT, stalled(&scene, &bytes)).await;
    }
    cases.case(&scene, "a LAYER that drips", TIMEOUT, dripping(&scene, &[], &[0])).await;
    let run = async {
        let wire = scene.wire().await;
        let mut stream = wire.connection.open_uni().await.unwrap();
        // Half of a type.
        stream.write_all(&[0x40]).await.unwrap();
        let stopped = stream.stopped().await.ok().flatten();
        stopped.map_or(End::Other, |code| End::Stopped(CloseCode(code.into_inner())))
    };
    let wanted = End::Stopped(CloseCode::STREAM_CREATION);
    cases.case(&scene, "a stream with half a type", wanted, run).await;
}

/// [LIM-3]
async fn slow_bodies(cases: &mut Cases) {
    let scene = Scene::new("[limits]\nbody-rate-grace-ms = 500");
    let (head, piece) = (head(&scene), frame(raw::BODY, &[7; 1000]));
    for (name, bytes) in [
        ("a stream that stops behind LAYER", head.clone()),
        ("a body that stops", [&head[..], &piece].concat()),
        ("a body that stops within a frame", [&head[..], &piece[..900]].concat()),
    ] {
        cases.case(&scene, name, TIMEOUT, stalled(&scene, &bytes)).await;
    }
    // 100 bytes a second, against a required 4,096.
    let drop = frame(raw::BODY, &[7]);
    cases.case(&scene, "a body that drips", TIMEOUT, dripping(&scene, &head, &drop)).await;
}

/// [LIM-3]
async fn unfinished_bodies(cases: &mut Cases) {
    let scene = Scene::new("[limits]\nbody-rate-min = 0\nbody-timeout-ms = 1000");
    let (head, piece) = (head(&scene), frame(raw::BODY, &[7; 1000]));
    for (name, bytes) in [
        ("a request without an end of the stream", Raw::new(&scene).frame()),
        ("a body without an end of the stream", [&head[..], &piece, &end()].concat()),
        ("a body that never comes, where no rate is asked for", head.clone()),
    ] {
        cases.case(&scene, name, TIMEOUT, stalled(&scene, &bytes)).await;
    }
    let patient = Scene::new("[limits]\nbody-rate-min = 0");
    let run = async { patient.echo(&patient.wire().await, vec![7; 1_000_000]).await.into() };
    cases.case(&patient, "a body in its own time", End::Status(Status::OK), run).await;
}

/// [LIM-5] Responses larger and smaller than the node's buffers.
async fn answers(cases: &mut Cases) {
    let scene = Scene::new("[limits]\nanswer-timeout-ms = 1000");
    for (name, length) in [
        ("a large answer that nobody takes", 5_000_000),
        ("a small answer that nobody takes", 20_000),
    ] {
        cases.case(&scene, name, TIMEOUT, untaken(&scene, length)).await;
    }
}

/// LAYER of an origin whose body is still to come.
fn head(scene: &Scene) -> Vec<u8> {
    Raw { flags: vec![0x02], ..Raw::new(scene) }.frame()
}

/// Sends these bytes after AUTH, stalls, and returns the outcome.
async fn stalled(scene: &Scene, bytes: &[u8]) -> End {
    let wire = scene.wire().await;
    let (mut send, recv) = wire.open().await;
    send.write_all(&[&encoded(&scene.auth(&wire)), bytes].concat()).await.unwrap();
    wire.read_answer(recv, &wire.origin(&scene.key, "0xS:echo")).await.into()
}

/// Like [`stalled`], but keeps sending `drop` slowly.
async fn dripping(scene: &Scene, first: &[u8], drop: &[u8]) -> End {
    let wire = scene.wire().await;
    let (mut send, recv) = wire.open().await;
    let large = frame(raw::LAYER, &[0; 60_000]);
    let first = if first.is_empty() { &large[..4] } else { first };
    send.write_all(&[&encoded(&scene.auth(&wire)), first].concat()).await.unwrap();
    let drip = async {
        // This interval only paces the peer. The test waits for the node's response below.
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        loop {
            ticks.tick().await;
            if send.write_all(drop).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    };
    let origin = wire.origin(&scene.key, "0xS:echo");
    tokio::select! {
        () = drip => End::Other,
        ending = wire.read_answer(recv, &origin) => ending.into(),
    }
}

/// Sends an echo of `length` bytes, reads none of the response, and returns the outcome.
async fn untaken(scene: &Scene, length: usize) -> End {
    let mut transport = TransportConfig::default();
    transport.stream_receive_window(4096_u32.into());
    let wire = Wire::connect_to(scene.address(), transport).await.unwrap();
    let (mut send, mut recv) = wire.open().await;
    let origin = wire.origin(&scene.key, "0xS:echo").with_body(salt(), vec![7; length]);
    let request = [encoded(&scene.auth(&wire)), super::scene::layer(&origin)].concat();
    send.write_all(&request).await.unwrap();
    send.finish().unwrap();
    let reset = recv.received_reset().await.ok().flatten();
    reset.map_or(End::Other, |code| End::Reset(CloseCode(code.into_inner())))
}

const TIMEOUT: End = End::Reset(CloseCode::TIMEOUT);

//! Streamed responses through the door, and the ways in which they end.

use std::io::Write;

use cmtp_spec::{LayerFlags, Status, Step};
use cmtp_tests::clock::Clock;
use cmtp_tests::door::ApiDoor;

use super::client::Call;
use super::scene::{PERMIT_ALL, SHOP, Scene, assert_cut, response_body};
use super::upstream::HOLD;

const EVENT: &str = "data: an event\n\n";
/// A read and a write, each with the status of its last layer if the node cuts it.
const LINES: [(&str, Status); 2] =
    [("GET /feed", Status::NONE), ("POST /chat", Status::BAD_SERVICE_ANSWER)];

#[tokio::test]
async fn events_arrive_one_by_one_and_a_write_is_committed() {
    // [HTP-22]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let mut stream = scene.stream(&door, "POST /chat");
    let events = ["data: 1\n\n", "data: 2\n\n", "data: [DONE]\n\n"];
    for event in events {
        stream.pass(event);
    }
    assert!(!door.proof(&stream.id).exists() && scene.outcome(&stream.id).is_none());
    stream.pass("");
    scene.verify([door.proof(&stream.id)]);
    let layers = scene.proof(&door, &stream.id).await;
    assert_eq!(response_body(&layers), events.concat().as_bytes());
    let mut steps = Vec::from_iter(layers[2..].iter().map(|layer| layer.step));
    steps.dedup();
    assert_eq!(steps, [Step::DISPATCH, Step::SERVE, Step::SEGMENT, Step::COMMIT]);
    assert_eq!(scene.outcome(&stream.id).unwrap()["status"], 200);

    // Any other response becomes a stream if it is slow.
    for (framing, first, rest) in [
        (("transfer-encoding", "chunked"), "2\r\nab\r\n", "1\r\nc\r\n0\r\n\r\n"),
        (("content-length", "3"), "ab", "c"),
    ] {
        let sent = Call::new("POST /a").header(HOLD, "1").send(&door.address).unwrap();
        let mut held = scene.upstream.held();
        held.begin(&[framing]);
        held.0.write_all(first.as_bytes()).unwrap();
        let response = sent.response().unwrap();
        held.0.write_all(rest.as_bytes()).unwrap();
        let response = response.finish().unwrap();
        assert_eq!((response.header(framing.0), &*response.text()), (framing.1, "abc"));
        scene.verify([door.proof(response.id())]);
    }
    scene.audit();
}

#[tokio::test]
async fn a_stream_that_ends_early_still_has_a_proof() {
    // [HTP-23] [QUI-30]
    let scene = Scene::new(SHOP);
    let mut door = scene.door(&[]);
    let open = |line| {
        let mut stream = scene.stream(&door, line);
        stream.pass(EVENT);
        stream
    };
    let remaining = LINES.map(|(line, status)| (open(line), status));
    let mut expected = Vec::new();
    for (line, status) in LINES {
        let left = open(line);
        drop(left.client);
        left.upstream.assert_closed();
        expected.push((left.id, status, "the caller stopped"));

        let broken = open(line);
        drop(broken.upstream);
        broken.client.assert_broken();
        expected.push((broken.id, Status::BAD_SERVICE_ANSWER, "response was truncated"));
    }
    // STOP ends only the stream that it names.
    let remaining = remaining.map(|(mut stream, status)| {
        stream.pass(EVENT);
        (stream, status)
    });
    assert!(door.stop().success());
    for (stream, status) in remaining {
        stream.client.assert_broken();
        stream.upstream.assert_closed();
        expected.push((stream.id, status, "the caller stopped"));
    }
    scene.verify(expected.iter().map(|(id, ..)| door.proof(id)));
    for (id, status, cause) in &expected {
        let layers = scene.proof(&door, id).await;
        assert_cut(&layers, *status, cause);
        assert!(response_body(&layers).starts_with(EVENT.as_bytes()));
        if layers[0].literal("http-method") == Some("POST") {
            scene.assert_outcome_unknown(id);
        }
    }
    assert_eq!(scene.upstream.take().len(), 0);
    scene.audit();
}

#[test]
fn a_write_that_breaks_right_after_its_head_does_not_invite_a_retry() {
    // [HTP-23]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let sent = Call::new("POST /chat").header(HOLD, "1").send(&door.address).unwrap();
    scene.upstream.held().begin_events(&[]);
    let response = sent.response().unwrap();
    // The door may learn of the end before or after it forwards the head.
    if response.head.status() == 200 {
        return response.assert_broken();
    }
    let response = response.finish().unwrap();
    assert!(
        response.status() == 500 && response.problem()["outcome-unknown"] == true,
        "{response}"
    );
}

#[test]
fn a_write_is_not_repeated_after_the_node_is_killed() {
    // [HTP-23] [IDM-11]
    let mut scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let mut stream = scene.stream(&door, "POST /chat");
    stream.pass(EVENT);
    let unanswered = Call::new("POST /orders").header(HOLD, "1").send(&door.address).unwrap();
    let _held = scene.upstream.held();
    scene.upstream.take_one();
    scene.node.kill();
    scene.node.restart();

    stream.client.assert_broken();
    scene.assert_outcome_unknown(&stream.id);
    assert!(!door.proof(&stream.id).exists());
    assert!(door.proof(&stream.id).with_extension("cmtp.part").exists());
    let response = unanswered.response().unwrap().finish().unwrap();
    assert!(
        response.status() == 500 && response.problem()["outcome-unknown"] == true,
        "{response}"
    );
    scene.passes(&door, &Call::new("POST /next"));
    scene.audit();
}

#[tokio::test]
async fn a_session_outlasts_its_token_and_a_write_is_cut_after_50_minutes() {
    // [HTP-23]
    let clock = Clock::new();
    let variables = clock.variables();
    let wrapper = Vec::from_iter(["env"].into_iter().chain(variables.iter().map(String::as_str)));
    let scene = Scene::with_policy(SHOP, PERMIT_ALL, &wrapper);
    let mut command = scene.door_command("shop");
    command.envs(variables.iter().filter_map(|it| it.split_once('=')));
    let door = ApiDoor::spawn(command.args(["--write", "0xS:shop:**"]));
    let (mut read, mut write) = (scene.stream(&door, "GET /feed"), scene.stream(&door, "POST /a"));

    // A token lasts 15 minutes.
    clock.set("+45m");
    scene.passes(&door, &Call::new("POST /orders"));
    write.pass(EVENT);
    clock.set("+50m");
    write.client.assert_broken();
    write.upstream.assert_closed();
    assert_cut(&scene.proof(&door, &write.id).await, Status::BAD_SERVICE_ANSWER, "50 minutes");
    scene.assert_outcome_unknown(&write.id);
    read.pass(EVENT);
    read.pass("");
    assert!(scene.proof(&door, &read.id).await.pop().unwrap().has(LayerFlags::COMPLETE));
}

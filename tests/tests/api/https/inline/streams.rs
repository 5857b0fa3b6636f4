//! Responses with more than one seal.

use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;

use cmtp_spec::Status;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, Running, assert_has};

use super::proxy::Proxy;
use super::{Call, Public};
use crate::api::scene::{assert_cut, response_body};
use crate::api::upstream::HOLD;

const EVENTS: [&str; 2] = ["data: first\n\n", "data: second\n\n"];

/// Waits for the files of a stream without a final seal, and asserts that they prove the first event.
#[track_caller]
fn assert_partial(public: &Public, door: &ApiDoor, id: &str) {
    let [part, keys, link] =
        ["part", "key-list", "link"].map(|it| door.proof(id).with_added_extension(it));
    until("the link is stored", || link.exists().then_some(()));
    assert_has(&fs::read_to_string(link).unwrap(), &["/.cmtp/", &id.replace('-', "")]);
    assert_has(&cmtp_tests::text(&fs::read(&part).unwrap()), &[EVENTS[0]]);
    let mut verify = public.scene.home.command();
    verify.args(["verify", "--pin", &public.scene.node.did, "--key-list"]).args([keys, part]);
    assert_has(&verify.output().unwrap().exited(5).out(), &["incomplete"]);
}

#[tokio::test]
async fn each_event_passes_at_once_also_after_a_key_rotation() {
    // [INL-3] [INL-6]
    let public = Public::new("");
    let door = public.own_door();
    let mut files: Vec<PathBuf> = Vec::new();
    for line in ["GET /events", "POST /chat"] {
        let mut stream = public.scene.stream(&door, line);
        stream.pass(EVENTS[0]);
        public.scene.node.cmtpd(&["keys", "rotate"]).succeeded();
        public.scene.node.reload();
        stream.pass(EVENTS[1]);
        stream.upstream.chunk("");
        stream.client.finish().unwrap();
        let layers = public.scene.proof(&door, &stream.id).await;
        assert_eq!(response_body(&layers), EVENTS.concat().as_bytes());
        files.push(door.proof(&stream.id));
    }
    files.push(door.proof(Call::new("GET /a").to(&door).id()));
    public.scene.verify(files);
}

#[tokio::test]
async fn a_stream_that_the_api_breaks_off_is_broken_and_has_a_whole_proof() {
    // [INL-13]
    let public = Public::new("");
    let door = public.own_door();
    let mut stream = public.scene.stream(&door, "GET /events");
    stream.pass(EVENTS[0]);
    drop(stream.upstream);
    stream.client.assert_broken();
    let layers = public.scene.proof(&door, &stream.id).await;
    assert_eq!(response_body(&layers), EVENTS[0].as_bytes());
    assert_cut(&layers, Status(502), "");
}

#[test]
fn a_stream_without_a_final_seal_keeps_the_proof_of_what_was_released() {
    let mut public = Public::new("");
    let door = public.own_door();
    let mut left = public.scene.stream(&door, "GET /events");
    left.pass(EVENTS[0]);
    drop(left.client);
    left.upstream.assert_closed();
    assert_partial(&public, &door, &left.id);

    let mut lost = public.scene.stream(&door, "POST /chat");
    lost.pass(EVENTS[0]);
    public.scene.node.kill();
    lost.client.assert_broken();
    assert_partial(&public, &door, &lost.id);
    // Nothing was sent, so a program may repeat this write.
    public.scene.rejects(&door, &Call::new("POST /chat"), 503);
}

#[test]
fn no_changed_event_is_released() {
    // [INL-6] [INL-7]
    let public = Public::new("");
    let proxy = Proxy::to(&public.door.address);
    let door = public.door_to(&proxy.origin());
    proxy.set(|request, forward| {
        let mut response = forward(request);
        let at = response.body.windows(6).position(|it| it == b"second").unwrap();
        response.body[at] = b'S';
        response
    });
    let sent = Call::new("GET /events").header(HOLD, "1").send(&door.address).unwrap();
    let mut upstream = public.scene.upstream.held();
    upstream.begin_events(&[]);
    upstream.chunk(EVENTS[0]);
    until("the first event is sealed", || public.scene.journal_has("first").then_some(()));
    upstream.chunk(EVENTS[1]);
    upstream.chunk("");
    let mut client = sent.response().unwrap();
    let id = client.head.id().to_owned();
    assert_eq!(client.part().unwrap(), EVENTS[0].as_bytes());
    client.assert_broken();
    assert_partial(&public, &door, &id);
}

#[test]
fn an_interrupted_call_saves_the_proof_of_what_it_has_printed() {
    let public = Public::new("");
    let url = format!("{}/events", public.origin());
    let file = public.path("events.cmtp");
    let mut command = public.scene.home.command();
    command.args(["call", &url, "--token", &public.key, "-H", "x-hold: 1", "--save", &file]);
    let mut call = Running::from(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut upstream = public.scene.upstream.held();
    upstream.begin_events(&[]);
    upstream.chunk(EVENTS[0]);
    call.stdout.as_mut().unwrap().read_exact(&mut [0; EVENTS[0].len()]).unwrap();
    assert!(!call.interrupt().success());
    let [part, keys] = ["part", "key-list"].map(|it| format!("{file}.{it}"));
    let verify = ["verify", &part, "--pin", &public.scene.node.did, "--key-list", &keys];
    assert_has(&public.scene.home.cmtp(verify).exited(5).out(), &["incomplete"]);
}

#[test]
fn a_whole_proof_that_cannot_be_renamed_stays_authentic() {
    let public = Public::new("");
    let door = public.own_door();
    let mut stream = public.scene.stream(&door, "GET /events");
    stream.pass(EVENTS[0]);
    let file = door.proof(&stream.id);
    fs::create_dir(&file).unwrap();
    stream.upstream.chunk("");
    door.await_log("is incomplete");
    until("the link is stored", || file.with_added_extension("link").exists().then_some(()));
    public.scene.verify([file.with_added_extension("part")]);
}

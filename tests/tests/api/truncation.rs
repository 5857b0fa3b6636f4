//! Responses and proofs that end early never pass for complete ones.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{OutputExt, until};

use super::client::Call;
use super::message::PATIENCE;
use super::scene::{SHOP, Scene};
use super::upstream::HOLD;

#[test]
fn a_cut_stream_resets_an_http_10_connection() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for (is_cut, expected) in [(false, Ok(())), (true, Err(ErrorKind::ConnectionReset))] {
        let mut client = TcpStream::connect(&door.address).unwrap();
        client.set_read_timeout(PATIENCE).unwrap();
        write!(client, "GET /events HTTP/1.0\r\nhost: localhost\r\n{HOLD}: 1\r\n\r\n").unwrap();
        let mut upstream = scene.upstream.held();
        upstream.begin_events(&[]);
        client.read_exact(&mut [0; 12]).unwrap();
        if !is_cut {
            upstream.chunk("");
        }
        drop(upstream);
        let end = client.read_to_end(&mut Vec::new());
        assert_eq!(end.map(drop).map_err(|error| error.kind()), expected);
    }
}

#[test]
fn a_message_that_would_lose_a_trailer_fails() {
    // [HTP-54]
    for (keys, passes_all) in [("", false), ("drop-trailers = true", true)] {
        let scene = Scene::new(&format!("{SHOP}{keys}"));
        let door = scene.door(&[]);
        for (trailer, is_harmless) in [
            ("x-stream-error: failed", false),
            ("x-stream-error:", true),
            ("server-timing: a", true),
        ] {
            for (line, kind) in [
                ("GET /a", "text/plain"),
                ("POST /a", "text/plain"),
                ("GET /a", "text/event-stream"),
            ] {
                let sent = Call::new(line).header(HOLD, "1").send(&door.address).unwrap();
                let mut upstream = scene.upstream.held();
                let head = format!("HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\nconnection: close");
                let rest = format!("transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n{trailer}");
                upstream.0.write_all(format!("{head}\r\n{rest}\r\n\r\n").as_bytes()).unwrap();
                let response = sent.response().and_then(|it| it.finish());
                let is_success = response.is_ok_and(|it| it.status() == 200);
                assert_eq!(is_success, passes_all || is_harmless, "{keys} {trailer} {line} {kind}");
            }
        }
        scene.upstream.take();
        let mut call = Call::new("POST /a").header("transfer-encoding", "chunked");
        call.0.body = b"1\r\na\r\n0\r\nx-checksum: 1\r\n\r\n".to_vec();
        scene.rejects(&door, &call, 400);
    }
}

#[tokio::test]
async fn a_stream_that_outgrows_its_proof_keeps_the_signed_start() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&["--keep-max", "1MB"]);
    let mut stream = scene.stream(&door, "POST /events");
    stream.pass("data: the first event\n\n");
    let large = "x".repeat(300_000);
    stream.upstream.chunk(&large);
    stream.upstream.chunk("");
    assert_eq!(stream.client.finish().unwrap().body, large.as_bytes());
    until("the door logs it", async || door.log().contains("is incomplete")).await;
    assert!(!door.proof(&stream.id).exists());

    let part = door.proof(&stream.id).with_extension("cmtp.part");
    let verify = |pin: &str| {
        let output =
            scene.home.command().args(["verify", "--pin", pin]).arg(&part).output().unwrap();
        (output.status.code().unwrap(), output.out())
    };
    let (code, verdict) = verify(&scene.node.did);
    assert!(code == 5 && verdict.starts_with("incomplete: "), "{verdict}");
    assert!(verdict.contains(&format!("signed by {}", scene.node.did)), "{verdict}");
    assert!(verify(&scene.home.did).1.contains("not tied to a node"));
    let mut bytes = fs::read(&part).unwrap();
    let event = bytes.windows(15).position(|bytes| bytes == b"the first event").unwrap();
    bytes[event] ^= 1;
    fs::write(&part, bytes).unwrap();
    assert_eq!(verify(&scene.node.did).0, 4);
}

#[tokio::test]
async fn open_streams_leave_room_for_the_proofs_of_other_calls() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&["--keep-max", "8MB"]);
    let mut streams: Vec<_> = (0..20).map(|_| scene.stream(&door, "GET /events")).collect();
    // The smaller chunks fill the gaps that the larger ones leave.
    for length in [500_000, 50_000, 5000] {
        for stream in &mut streams {
            stream.upstream.chunk(&"a".repeat(length));
            let mut left = length;
            while left > 0 {
                left -= stream.client.part().unwrap().len();
            }
        }
    }
    until("the door logs it", async || door.log().contains("share of --keep-max")).await;
    let mut stream = scene.stream(&door, "GET /events");
    stream.pass("data: 1\n\n");
    stream.upstream.chunk("");
    stream.client.finish().unwrap();
    let large = Call::new("POST /").body(vec![7; 1_500_000]).to(&door);
    assert!(door.proof(&stream.id).exists() && door.proof(large.id()).exists());
}

#[tokio::test]
async fn one_users_streams_leave_room_for_those_of_another() {
    let (scene, state) = (Scene::new(SHOP), DoorState::new("shop"));
    let [greedy, other] = ["greedy", "other"].map(|name| state.add_key(name, &[]));
    let door = state.start_process(&scene.node, &["--plain", "--keep-max", "8MB"]);
    let open = |key: &str, length: usize| {
        let call = Call::new("GET /events").header("x-api-key", key).header(HOLD, "1");
        let (sent, mut upstream) = (call.send(&door.address).unwrap(), scene.upstream.held());
        upstream.begin_events(&[]);
        let (mut client, mut left) = (sent.response().unwrap(), length);
        upstream.chunk(&"a".repeat(length));
        while left > 0 {
            left -= client.part().unwrap().len();
        }
        (client, upstream)
    };
    let _streams: Vec<_> = (0..12).map(|_| open(&greedy, 500_000)).collect();
    until("the door logs it", async || door.log().contains("share of --keep-max")).await;
    let (client, mut upstream) = open(&other, 1_000_000);
    upstream.chunk("");
    let link = client.finish().unwrap().header("cmtp-proof").to_owned();
    let proof = Call::new(&format!("GET {link}")).header("x-api-key", &other).to(&door);
    assert!(proof.status() == 200 && proof.body.len() > 1_000_000, "{}", proof.status());
}

//! Responses that are large or late.

use std::io::{ErrorKind, Write};
use std::time::Duration;
use std::{fs, thread};

use cmtp_tests::door::ApiDoor;
use cmtp_tests::wire::now;

use super::client::Call;
use super::message::PATIENCE;
use super::scene::{SHOP, Scene, response_body};
use super::upstream::HOLD;

/// Returns the peak resident memory of a process, in MiB.
fn peak_memory(process: u32) -> usize {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() / 1024
}

#[tokio::test]
async fn a_slow_reader_gets_a_whole_download_in_bounded_memory() {
    let size = 100 << 20;
    // The period is prime, so that a lost or swapped segment changes the body.
    let mut body = Vec::from_iter(0..=250_u8).repeat(size / 251 + 1);
    body.truncate(size);
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    scene.passes(&door, &Call::new("GET /small"));
    let peaks = || [door.id(), scene.node.id()].map(peak_memory);
    let before = peaks();

    let sent = Call::new("GET /large").header(HOLD, "1").send(&door.address).unwrap();
    let mut held = scene.upstream.held();
    scene.upstream.take_one();
    held.begin(&[("content-length", &size.to_string())]);
    // The client reads nothing until the upstream is blocked.
    held.0.set_write_timeout(Some(Duration::from_millis(500))).unwrap();
    let mut rest = &body[..];
    loop {
        match held.0.write(rest) {
            Ok(written) => rest = &rest[written..],
            Err(error) => break assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        assert!(!rest.is_empty(), "the whole body was buffered");
    }
    scene.passes(&door, &Call::new("POST /small"));
    held.0.set_write_timeout(PATIENCE).unwrap();
    let response = thread::scope(|scope| {
        scope.spawn(|| held.0.write_all(rest).unwrap());
        sent.response().unwrap().finish().unwrap()
    });
    assert!(response.length() == Some(size) && response.body == body);

    let after = peaks();
    println!("peak memory of door and node, in MiB: {before:?} before, {after:?} after");
    assert!(after.iter().zip(before).all(|(after, before)| after - before < 32));
    assert!(door.proof(response.id()).exists());
    assert!(response_body(&scene.proof(&door, response.id()).await) == body);
}

#[test]
fn a_response_of_unknown_length_may_exceed_body_max() {
    // [HTP-22]
    let scene = Scene::new(&format!("body-max = 100000\n{SHOP}"));
    let door = scene.door(&[]);
    let parts = ["a", "b", "c"].map(|letter| letter.repeat(70_000));
    for line in ["GET /a", "POST /a"] {
        let response = scene.exchange(&door, Call::new(line), |mut held| {
            held.begin(&[("transfer-encoding", "chunked")]);
            parts.iter().for_each(|part| held.chunk(part));
            held.chunk("");
        });
        assert!(response.status() == 200 && response.text() == parts.concat(), "{response}");
        let layers = scene.layers(fs::read(door.proof(response.id())).unwrap());
        assert!(response_body(&layers) == response.body);
    }
}

#[test]
fn the_timeout_of_the_route_applies_beyond_30_seconds() {
    let late = SHOP.replace("shop", "late") + "timeout-ms = 33000\n";
    let scene = Scene::new(&format!("{SHOP}timeout-ms = 600000\n{late}"));
    let (door, late) = (scene.door(&[]), ApiDoor::start(&scene.node, &scene.home, "late", &[]));
    let send = |door: &ApiDoor, line| {
        (Call::new(line).header(HOLD, "1").send(&door.address).unwrap(), scene.upstream.held())
    };
    let start = now();
    let waiting = [send(&door, "GET /a"), send(&door, "POST /a")];
    for arrived in scene.upstream.take() {
        assert!(arrived.header("cmtp-deadline").parse::<u64>().unwrap() >= start + 600_000_000);
    }
    // These time out after the default limits would have ended the two above.
    for ((sent, held), status) in [(send(&late, "GET /a"), 504), (send(&late, "POST /a"), 500)] {
        let response = sent.response().unwrap().finish().unwrap();
        assert_eq!(response.status(), status, "{response}");
        assert_eq!(response.problem()["outcome-unknown"] == true, status == 500);
        assert!(response.text().contains("the route's timeout-ms allows 33"), "{response}");
        held.assert_closed();
    }
    for (sent, held) in waiting {
        held.respond(200, &[], b"in time");
        assert_eq!(sent.response().unwrap().finish().unwrap().text(), "in time");
    }
}

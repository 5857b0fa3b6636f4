//! Clients that leave, and a node that stops, while the API is still working.

use std::io::Write;
use std::thread;
use std::time::Duration;

use cmtp_spec::{FieldIndex, Status, Step};
use cmtp_tests::until;

use super::client::Call;
use super::scene::{SHOP, Scene};
use super::upstream::HOLD;

const PATIENT: &str = "timeout-ms = 600000\n";

/// Returns the id of the request that the upstream has, as the door spells it.
pub(super) fn arrived_id(scene: &Scene) -> String {
    let mut id = scene.upstream.take_one().id().to_owned();
    [20, 16, 12, 8].into_iter().for_each(|at| id.insert(at, '-'));
    id
}

#[tokio::test]
async fn the_api_sees_the_client_of_a_write_leave() {
    // [HTP-37]
    let scene = Scene::new(&format!("{SHOP}{PATIENT}"));
    let door = scene.door(&[]);
    let sent = Call::new("POST /poll").header(HOLD, "1").send(&door.address).unwrap();
    let held = scene.upstream.held();
    let id = arrived_id(&scene);
    drop(sent);
    held.assert_closed();
    let last = scene.proof(&door, &id).await.pop().unwrap();
    assert!(
        last.status == Status(499) && last.value(FieldIndex::OUTCOME_UNKNOWN).is_some(),
        "{last:?}"
    );
    assert_eq!(scene.outcome(&id).unwrap()["status"], 499);
    scene.audit();
}

#[tokio::test]
async fn a_route_can_finish_its_writes() {
    // [HTP-37]
    let scene = Scene::new(&format!("{SHOP}finish-writes = true"));
    let door = scene.door(&[]);
    let send = |line| {
        (Call::new(line).header(HOLD, "1").send(&door.address).unwrap(), scene.upstream.held())
    };
    let (write, mut held) = send("POST /orders");
    let id = arrived_id(&scene);
    drop(write);
    // The node has then had the time to learn of the first departure too.
    let (read, other) = send("GET /orders");
    drop(read);
    other.assert_closed();
    held.begin_events(&[]);
    // Longer than the door waits for the end of other writes.
    thread::sleep(Duration::from_secs(2));
    held.chunk("done");
    held.chunk("");
    assert_eq!(scene.proof(&door, &id).await.pop().unwrap().step, Step::COMMIT);
}

#[test]
fn timeouts_of_clients_leave_other_streams_alone() {
    // [LIM-8]
    let scene = Scene::new(&format!("{SHOP}{PATIENT}"));
    let door = scene.door(&[]);
    let mut stream = scene.stream(&door, "GET /events");
    for _ in 0..4 {
        let sent = [(); 40].map(|()| Call::new("GET /slow").header(HOLD, "1").send(&door.address));
        let held = [(); 40].map(|()| scene.upstream.held());
        // The clients' timeout.
        thread::sleep(Duration::from_millis(150));
        drop(sent);
        held.into_iter().for_each(|held| held.assert_closed());
    }
    stream.pass("data: still open\n\n");
}

#[test]
fn a_client_may_close_its_sending_side_after_its_last_request() {
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for call in [Call::new("GET /a"), Call::new("POST /a").body("hello")] {
        let sent = call.header("connection", "close").send(&door.address).unwrap().half_close();
        assert_eq!(sent.response().unwrap().finish().unwrap().text(), "ok");
        scene.upstream.take_one();
    }
    let truncated =
        Call::new("POST /a").headers(&[("connection", "close"), ("content-length", "9")]);
    let response = truncated.send(&door.address).unwrap().half_close().response();
    assert!(
        response.map_or(true, |it| it.head.status() == 400) && scene.upstream.take().is_empty()
    );
}

#[test]
fn a_long_poll_does_not_delay_a_stop_and_is_repeated_after_the_start() {
    // [QUI-31]
    let mut scene = Scene::wrapped(&format!("{SHOP}{PATIENT}"), &["env", "RUST_LOG=info"]);
    let door = scene.door(&[]);
    let poll = Call::new("GET /poll").header(HOLD, "1").send(&door.address).unwrap();
    let _first = scene.upstream.held();
    scene.node.signal("TERM");
    scene.node.wait();
    assert!(scene.node.log().contains("all requests have finished"));
    scene.node.restart();
    scene.upstream.held().respond(200, &[], b"news");
    assert_eq!(poll.response().unwrap().finish().unwrap().text(), "news");
}

#[tokio::test]
async fn a_stopping_node_serves_reads_until_its_long_calls_end() {
    // [QUI-31]
    let (mut scene, port) = Scene::monitored("\"UPSTREAM\"", PATIENT);
    let door = scene.door(&[]);
    let long = Call::new("POST /long").header(HOLD, "1").send(&door.address).unwrap();
    let held = scene.upstream.held();
    let download = Call::new("GET /file").header(HOLD, "1").send(&door.address).unwrap();
    let mut file = scene.upstream.held();
    file.begin(&[("content-length", "1000000")]);
    let download = download.response().unwrap();
    scene.upstream.take();

    scene.node.signal("TERM");
    let is_stopping = async || cmtp_tests::http::get(port, "/healthz").unwrap().0.contains("503");
    until("the node is stopping", is_stopping).await;
    let late = Call::new("POST /late").send(&door.address).unwrap();
    // If this door were killed before it acknowledges the response, the node would wait for it.
    let second = scene.door(&[]);
    assert_eq!(Call::new("GET /a").to(&second).status(), 200);
    held.respond(201, &[], b"done");
    assert_eq!(long.response().unwrap().head.status(), 201);
    thread::spawn(move || file.0.write_all(&vec![7; 1_000_000]).unwrap());
    assert_eq!(download.finish().unwrap().body.len(), 1_000_000);
    assert!(scene.node.wait().success());
    assert_eq!(scene.upstream.take_one().line, "GET /a HTTP/1.1");

    scene.node.restart();
    let late = late.response().unwrap().finish().unwrap();
    assert_eq!(late.status(), 200, "{}", late.text());
    assert_eq!(scene.upstream.take_one().line, "POST /late HTTP/1.1");
}

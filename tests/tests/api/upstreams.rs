//! A route with two upstreams.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;

use super::client::Call;
use super::message::PATIENCE;
use super::scene::Scene;
use super::upstream::{DROP, Upstream};

fn start() -> (Scene, Upstream) {
    let second = Upstream::start();
    let to = format!("to = [\"UPSTREAM\", \"{}\"]", second.url());
    (Scene::new(&format!("[[route]]\napi = \"shop\"\n{to}\nreads = [\"/search\"]\n")), second)
}

#[test]
fn a_post_is_never_sent_twice() {
    // [HTP-9] [HTP-14]
    let (scene, second) = start();
    let door = scene.door(&[]);
    let counts = || [scene.upstream.take().len(), second.take().len()];
    for (line, status) in [("POST /search", 502), ("POST /orders", 500), ("GET /a", 503)] {
        // The upstreams take turns, and are left with idle connections.
        for _ in 0..4 {
            assert_eq!(Call::new(line).to(&door).status(), 200);
        }
        assert_eq!(counts(), [2, 2]);
        let response = Call::new(line).header(DROP, "1").to(&door);
        assert_eq!(response.status(), status, "{response}");
        assert_eq!(response.problem()["outcome-unknown"] == true, line == "POST /orders");
        match (line, counts()) {
            ("GET /a", counts) => assert!(!counts.contains(&0), "{counts:?}"),
            (_, [first, second]) => assert_eq!(first + second, 1, "{line}"),
        }
    }
}

#[test]
fn stopping_an_upstream_neither_loses_nor_repeats_a_write() {
    // [HTP-14]
    let (mut scene, mut second) = start();
    let door = scene.door(&[]);
    let (next, (sender, results)) = (Arc::new(AtomicUsize::new(0)), mpsc::sync_channel(0));
    for _ in 0..WRITERS {
        let (next, sender, address) = (Arc::clone(&next), sender.clone(), door.address.clone());
        thread::spawn(move || {
            while let number @ ..WRITES = next.fetch_add(1, Ordering::Relaxed) {
                let call = Call::new("POST /orders").body(number.to_string());
                sender.send((number, call.try_to(&address).unwrap())).unwrap();
            }
        });
    }
    let receive = |_| results.recv_timeout(PATIENCE.unwrap()).unwrap();
    let mut responses = Vec::from_iter((0..WRITES / 3).map(receive));
    second.stop();
    responses.extend((WRITES / 3..WRITES).map(receive));

    let arrived = [scene.upstream.take(), second.take()];
    assert!(!arrived[1].is_empty());
    for (number, response) in responses {
        let count = arrived.iter().flatten().filter(|it| it.text() == number.to_string()).count();
        if response.status() == 200 {
            assert_eq!(count, 1, "{number}");
        } else {
            // Only a write that met the stop may fail.
            assert!(count <= 1 && number < WRITES * 2 / 3, "{number}: {response}");
            assert_eq!(response.problem()["outcome-unknown"], true, "{response}");
        }
    }
    scene.upstream.stop();
    // A write could still meet a closing connection, so a read uses those up first.
    scene.rejects(&door, &Call::new("GET /a"), 503);
    scene.rejects(&door, &Call::new("POST /orders"), 503);
    scene.audit();
}

const WRITERS: usize = 4;
const WRITES: usize = 90;

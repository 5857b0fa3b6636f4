//! Memory and connections are charged to an address before they are used.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cmtp_codec::{Field, Layer};
use cmtp_spec::{Status, limits};
use cmtp_tests::http::routes;
use cmtp_tests::session::fresh_address;
use cmtp_tests::until;
use cmtp_tests::wire::{Wire, salt, signed};
use futures::FutureExt;
use futures::future::{join_all, select_all};
use quinn::RecvStream;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::room::Scene;

/// A budget for one body of [`LARGE`] bytes, and QUIC windows much smaller than that.
const TIGHT: &str =
    "[limits]\nanswer-memory-max = 500000\nconnection-window = 16384\nstranger-window = 16384\n";
const LARGE: usize = 300_000;

/// Waits for more of a response than its first layers and their seal.
async fn body(response: &mut RecvStream) {
    response.read_exact(&mut [0; 2500]).await.unwrap();
}

impl Scene {
    fn origin(&self, wire: &Wire, target: &str, field: Option<(&str, &str)>) -> Layer {
        let field = field.map(|(name, value)| Field::new(name, value.to_owned()).unwrap());
        let origin = wire.origin(&self.key, target);
        field.into_iter().fold(origin, |origin, field| origin.with_private(salt(), field))
    }

    async fn write(&self, target: &str, field: Option<(&str, &str)>, body: Vec<u8>) -> Layer {
        let wire = self.from(fresh_address()).await;
        let write = signed(self.origin(&wire, target, field).with_body(salt(), body), &self.key);
        assert!(self.ask(&wire, &write).await.status() < Status::BAD_REQUEST);
        write
    }

    /// Sends each request on a connection that does not read, and counts the responses whose body
    /// starts.
    async fn begun_responses(&self, request: impl Fn(&Wire, usize) -> Layer) -> usize {
        let (mut wires, mut responses) = (Vec::new(), Vec::new());
        for number in 1..=4 {
            let wire = self.greedy().await;
            let (send, recv) = self.begin(&wire, &request(&wire, number)).await;
            assert_eq!(send.stopped().await, Ok(None));
            wires.push(wire);
            responses.push(recv);
        }
        let (_, first, _) = select_all(responses.iter_mut().map(|it| body(it).boxed())).await;
        let _first = responses.remove(first);
        // Other addresses are served meanwhile, and the node has time for the rest.
        let other = self.from(fresh_address()).await;
        for _ in 0..20 {
            assert_eq!(self.echo(&other, 20_000).await.status(), Status::OK);
        }
        1 + responses.iter_mut().filter_map(|it| body(it).now_or_never()).count()
    }
}

#[tokio::test]
async fn stalled_followers_share_one_line() {
    // [LIM-10] [EVT-5]
    let scene = Scene::new("");
    scene.write("0xEW:news", None, vec![0; 4 << 20]).await;
    let (wire, before) = (scene.greedy().await, scene.node.peak_memory());
    let followers = (0..48).map(async |_| {
        let origin = scene.origin(&wire, "0xE:news", Some(("from", "1")));
        let (send, mut recv) = scene.begin(&wire, &origin).await;
        body(&mut recv).await;
        (send, recv)
    });
    scene.echo(&wire, 1).await;
    let _stalled = join_all(followers).await;
    // A copy for each would be 256 MiB.
    let grown = scene.node.peak_memory() - before;
    assert!(grown < 128, "{grown} MiB");
}

#[tokio::test]
async fn followers_of_different_large_events_wait_for_their_share() {
    // [LIM-10]
    let scene = Scene::new(TIGHT);
    for _ in 0..4 {
        scene.write("0xEW:news", None, vec![b'x'; LARGE]).await;
    }
    let follow = |wire: &Wire, from: usize| {
        scene.origin(wire, "0xE:news", Some(("from", &from.to_string())))
    };
    assert_eq!(scene.begun_responses(follow).await, 1);
}

#[tokio::test]
async fn long_lists_and_feed_lines_wait_for_their_share() {
    // [LIM-10]
    for (target, field) in [("0xS:0x001", ("verb", "list")), ("0xE:0xS:0x001", ("from", "0"))] {
        let scene = Scene::new(TIGHT);
        let keys =
            (0..LARGE / 1000).map(|it| json!({ "key": format!("k{it:0900}"), "value": "x" }));
        let batch = json!(keys.collect::<Vec<_>>()).to_string();
        scene.write("0xSW:0x001", Some(("verb", "batch")), batch.into()).await;
        let read = |wire: &Wire, _| scene.origin(wire, target, Some(field));
        assert_eq!(scene.begun_responses(read).await, 1, "{target}");
    }
}

#[tokio::test]
async fn recorded_responses_wait_for_their_share() {
    // [LIM-10]
    let scene =
        Scene::new(&format!("{TIGHT}[[route]]\ntarget = \"0xSW:echo\"\nto = \"local:echo\""));
    let write = scene.write("0xSW:echo", None, vec![7; LARGE]).await;
    assert_eq!(scene.begun_responses(|_, _| write.clone()).await, 1);
}

#[tokio::test]
async fn one_address_gets_half_of_the_connections_of_a_route() {
    // [LIM-15]
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let service = format!("http://{}/", listener.local_addr().unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            counter.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(async move {
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.unwrap();
                let rest = match request[..length].starts_with(b"GET /events") {
                    true => "content-type: text/event-stream\r\n\r\n",
                    false => "content-length: 2\r\n\r\nok",
                };
                stream.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await.unwrap();
                let _closed = stream.read(&mut request).await;
            });
        }
    });
    let scene = Scene::new(&routes("shop:**", &service, ""));
    let (wire, all) = (scene.greedy().await, limits::ROUTE_CONNECTIONS as usize);
    scene.echo(&wire, 1).await;
    let events = || scene.origin(&wire, "0xS:shop:events", None);
    let _held =
        join_all((0..all / 2 + 16).map(async |_| scene.begin(&wire, &events()).await)).await;
    until("its share is used", async || connections.load(Ordering::Relaxed) >= all / 2).await;
    let other = scene.from(fresh_address()).await;
    let answer = scene.ask(&other, &scene.origin(&other, "0xS:shop:price", None)).await;
    assert_eq!(answer.status(), Status::OK);
    assert_eq!(connections.load(Ordering::Relaxed), all / 2 + 1);
}

#[tokio::test]
async fn followers_that_stall_in_a_backlog_hold_up_no_other() {
    // [LIM-10]
    let scene = Scene::new("[limits]\nconnection-window = 16384\nstranger-window = 16384");
    // A follower stalls on its first segment, while it fetches its second event.
    for channel in 0..4 {
        for is_first in [true, false] {
            let size = if is_first { 40_000 } else { 900_000 };
            scene.write(&format!("0xEW:c{channel}"), None, vec![b'x'; size]).await;
        }
    }
    scene.write("0xEW:other", None, vec![b'x'; 10_000]).await;
    let mut stalled = Vec::new();
    for channel in 0..4 {
        let wire = scene.greedy().await;
        let origin = scene.origin(&wire, &format!("0xE:c{channel}"), Some(("from", "1")));
        let (send, mut recv) = scene.begin(&wire, &origin).await;
        body(&mut recv).await;
        stalled.push((wire, send, recv));
    }
    let other = scene.from(fresh_address()).await;
    let origin = scene.origin(&other, "0xE:other", Some(("from", "1")));
    body(&mut scene.begin(&other, &origin).await.1).await;
    // The follower did not get through because of a response timeout.
    assert!(!stalled.iter_mut().any(|(_, _, recv)| recv.received_reset().now_or_never().is_some()));
}

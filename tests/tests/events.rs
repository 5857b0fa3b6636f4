//! Followers of channels and change feeds, and the routes to them. See
//! `cmtp-spec/spec/29-events.md`.

mod ordered;
mod output;
mod pace;
pub(crate) mod program;
mod restore;

use std::time::Duration;

use cmtp_client::{Beginning, Channel, Events, Request, Status};
use cmtp_codec::{Field, Fqmn};
use cmtp_tests::load::Caller;
use cmtp_tests::{Node, OutputExt, until};
use tokio::time::timeout;

const ALL: [&str; 8] =
    ["--read", "0xE:**", "--read", "0xS:**", "--write", "0xE:**", "--write", "0xS:**"];

async fn write(channel: &Channel, target: &str, body: impl Into<Vec<u8>>) {
    let request = Request::new(Fqmn::parse(target).unwrap()).body(body.into());
    assert!(channel.call(request).await.unwrap().is_success());
}

fn follow(caller: &Caller, target: &str, from: Beginning) -> Events {
    Events::new(caller.channel(), Fqmn::parse(target).unwrap(), from)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_disconnected_before_its_first_event_misses_none() {
    // [EVT-4]
    for (followed, written) in [("0xE:alarms", "0xEW:alarms"), ("0xE:0xS:0x001", "0xSW:0x001:a")] {
        let mut node = Node::start("");
        let caller = Caller::allowed(&node, &ALL);
        write(&caller.channel(), written, "old").await;
        let mut events = follow(&caller, followed, Beginning::Now);
        events.subscribe().await.unwrap();
        node.signal("TERM");
        node.wait();
        node.restart();
        write(&caller.channel(), written, "fire").await;
        // The follower has not run since the node stopped. Later writes end the test if it missed that one.
        let later = async {
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await;
                write(&caller.channel(), written, "later").await;
            }
        };
        let event = tokio::select! { event = events.next() => event, never = later => never };
        let event = event.unwrap().unwrap();
        assert!(event.data() == b"fire" || event.json()["version"] == 2, "{event:?}");
    }
}

#[tokio::test]
async fn events_of_any_size_arrive_whole_and_in_order() {
    // [EVT-2] [EVT-5]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    let bodies =
        [(b'a', 1), (0, 65_000), (b'b', 65_536), (0xff, 9), (0, 1_200_000), (b'"', 70_000)];
    let bodies = bodies.map(|(byte, length)| vec![byte; length]);
    for body in &bodies {
        write(&caller.channel(), "0xEW:mixed", body.clone()).await;
    }
    let member = Events::shared(caller.channel(), Fqmn::parse("0xE:mixed").unwrap(), "all", 10);
    for (mut events, tries) in [(follow(&caller, "0xE:mixed", Beginning::Event(1)), 0), (member, 1)]
    {
        for (sequence, body) in (1..).zip(&bodies) {
            let event = events.next().await.unwrap().unwrap();
            assert_eq!((event.sequence(), event.tries()), (sequence, tries));
            assert!(event.data() == *body, "event {sequence}");
        }
    }
}

#[tokio::test]
async fn an_erased_write_is_not_served_from_the_cache_of_feeds() {
    // [ERA-6]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    for key in ["ada", "bob"] {
        write(&caller.channel(), &format!("0xSW:0x001:{key}"), "x").await;
    }
    let first = async || {
        let change = follow(&caller, "0xE:0xS:0x001", Beginning::Event(0)).next().await;
        change.unwrap().unwrap().json()["changed"].clone()
    };
    assert_eq!(first().await, "0xS:0x001:ada");
    assert!(node.cmtpd(&["erase", "--forget", "--of", "0xS:0x001:ada", "--yes"]).status.success());
    assert_eq!(first().await, "0xS:0x001:bob");
}

#[test]
fn a_route_that_would_lose_its_writes_is_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cmtpd.toml");
    for (target, service, says) in [
        ("0xSW:news:*", "channels", Some("only writes with the opcode 0xEW")),
        ("0xEW:news:*", "registrar", Some("only writes with the opcode 0xRW")),
        ("0xEW:news:*", "channels", None),
        ("0xS:news:*", "channels", None),
    ] {
        let route = format!("[[route]]\ntarget = \"{target}\"\nto = \"local:{service}\"");
        std::fs::write(&file, route).unwrap();
        let mut command = std::process::Command::new(cmtp_tests::binary("cmtpd"));
        let output = command.arg("check-config").arg(&file).output().unwrap();
        let error = output.err();
        assert!(says.map_or(output.status.success(), |it| error.contains(it)), "{target}: {error}");
    }
}

#[tokio::test]
async fn a_stream_without_events_starts_at_once() {
    // [EVT-4]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    let connection = caller.connect().await;
    for (target, field, value) in [
        ("0xE:audit", "accept", "text/plain"),
        ("0xE:quiet", "group", "idle"),
        ("0xE:quiet", "from", "1"),
        ("0xE:0xS:0x001", "from", "0"),
    ] {
        let field = Field::new(field, value).unwrap();
        let request = Request::new(Fqmn::parse(target).unwrap()).field(field);
        let mut stream = connection.open(request).await.unwrap();
        // A client times out if the response does not start.
        until("the serve layer is sealed", async || {
            let next = timeout(Duration::from_millis(50), stream.next()).await;
            // The node's own work may add an entry to the audit stream.
            assert!(next.is_err() || target == "0xE:audit");
            stream.deciding().is_some()
        })
        .await;
    }
}

#[tokio::test]
async fn an_erased_event_keeps_its_time() {
    // [EVT-1] [EVT-6]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    let target = Fqmn::parse("0xE:orders").unwrap();
    let first = async |from| follow(&caller, "0xE:orders", from).next().await.unwrap().unwrap();
    write(&caller.channel(), "0xEW:orders", "secret").await;
    let time = first(Beginning::Event(1)).await.time().unwrap();
    assert!(node.cmtpd(&["erase", "--forget", "--of", "0xE:orders", "--yes"]).status.success());
    write(&caller.channel(), "0xEW:orders", "public").await;
    let erased = first(Beginning::Since(time)).await;
    assert_eq!((erased.sequence(), erased.is_erased(), erased.time()), (1, true, Some(time)));
    assert_eq!(first(Beginning::Since(time + Duration::from_micros(1))).await.sequence(), 2);
    let mut resumed = Events::resume(caller.channel(), target, 1, Some(time));
    assert_eq!(resumed.next().await.unwrap().unwrap().data(), b"public");
}

#[tokio::test]
async fn requests_that_would_be_misunderstood_are_rejected() {
    // [EVT-9]
    let node = Node::start("");
    let connection = Caller::allowed(&node, &ALL).connect().await;
    for (target, fields, status) in [
        ("0xEW:audit", "", Status::BAD_REQUEST),
        ("0xEW:audit:mine", "", Status::CREATED),
        ("0xE:0xS:0x001", "group=g", Status::BAD_REQUEST),
        ("0xE:0xS:0x001", "verb=groups", Status::BAD_REQUEST),
        ("0xE:0xS:0x001", "notify=all", Status::BAD_REQUEST),
        ("0xE:orders", "previous=yesterday", Status::BAD_REQUEST),
        ("0xE:orders", "group=g from=1", Status::BAD_REQUEST),
        ("0xE:orders", "group=g at-once=1 from=2026-12-24T20:00:00Z", Status::BAD_REQUEST),
        ("0xE:orders", "group=g at-once=1 previous=0", Status::BAD_REQUEST),
        ("0xE:orders", "group=g at-once=1 from=2", Status::BAD_REQUEST),
        ("0xE:orders", "group=g at-once=1", Status::OK),
        ("0xE:orders", "group=g verb=dead from=2", Status::OK),
    ] {
        let pairs = fields.split(' ').filter_map(|field| field.split_once('='));
        let request = pairs
            .map(|(name, value)| Field::new(name, value).unwrap())
            .fold(Request::new(Fqmn::parse(target).unwrap()), Request::field);
        let mut stream = connection.open(request).await.unwrap();
        until("the response begins", async || {
            drop(timeout(Duration::from_millis(20), stream.next()).await);
            stream.is_over() || stream.deciding().is_some()
        })
        .await;
        let found = match stream.is_over() {
            true => stream.finish().await.unwrap().status(),
            false => stream.deciding().unwrap().status,
        };
        assert_eq!(found, status, "{target} {fields}");
    }
}

//! The limits of each user.

use cmtp_client::program::raise_descriptor_limit;
use cmtp_tests::{OutputExt, until};

use super::super::client::Call;
use super::super::scene::Stream;
use super::super::upstream::HOLD;
use super::{OPERATOR, STAFF, Shared, token, with};

/// Repeats a call until it gets 429, and returns that response's text.
#[track_caller]
fn exhaust(shared: &Shared, call: &Call) -> String {
    let mut responses = (0..1000).map(|_| call.to(&shared.door));
    let response = responses.find(|it| it.status() == 429).expect("the limit is reached");
    assert!(response.header("retry-after").parse::<u64>().unwrap() >= 1);
    shared.scene.upstream.take();
    response.text()
}

#[test]
fn the_rate_counts_by_user_and_for_strangers_by_address() {
    let shared = Shared::new("", &["--rate", "1", "--proxy", "127.0.0.1"]);
    // The requests of a minute wait, and the others are rejected.
    let (sender, responses) = std::sync::mpsc::channel();
    for _ in 0..100 {
        let sent = shared.call("GET /").send(&shared.door.address).unwrap();
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(sent.response().and_then(|it| it.finish())));
    }
    drop(sender);
    let mut responses = responses.into_iter().flatten();
    assert!(responses.any(|it| it.status() == 429 && it.text().contains("1 requests a second")));
    let from = |address, credential| with(credential, "GET /").header("x-forwarded-for", address);
    exhaust(&shared, &from("192.0.2.1", "cmtp_0000"));
    assert_eq!(from("192.0.2.2", "cmtp_0000").to(&shared.door).status(), 401);
    assert_eq!(from("192.0.2.1", &shared.state.add_key("bob", &[])).to(&shared.door).status(), 200);
}

#[test]
fn the_bytes_of_a_day_count_by_user() {
    let shared = Shared::new("", &["--daily-bytes", "1MB"]);
    let upload = shared.call("POST /").body(vec![7; 10_000]);
    assert!(exhaust(&shared, &upload).contains("bytes a day"));
    let bob = with(&shared.state.add_key("bob", &[]), "GET /");
    shared.passes(&bob);
    // Heads are stored too.
    let large = bob.header("x-large", &"a".repeat(15_000));
    assert!((0..100).any(|_| large.to(&shared.door).status() == 429));
    let upload = with(&shared.state.add_key("cy", &[]), "POST /").body(vec![7; 3_000_000]);
    assert_eq!(upload.to(&shared.door).status(), 429);
}

#[test]
fn stalled_uploads_of_one_user_leave_memory_to_others() {
    let shared = Shared::new("", &[]);
    let stalled = shared.call("POST /").header("content-length", "16000000");
    let _open: Vec<_> = (0..40).map(|_| stalled.send(&shared.door.address).unwrap()).collect();
    shared.passes(&with(&shared.state.add_key("bob", &[]), "POST /").body(vec![7; 1_000_000]));
}

#[tokio::test]
async fn a_thousand_users_stream_while_one_floods_and_cancels() {
    // [DOR-8]
    raise_descriptor_limit();
    let shared = Shared::new(&format!("{STAFF}{OPERATOR}"), &["--rate", "100000"]);
    let (door, upstream) = (&shared.door, &shared.scene.upstream);
    // In batches, because the upstream's backlog is short.
    let open = |users: Vec<String>| -> Vec<Stream> {
        let calls = users.iter().map(|user| with(&token(user, &["staff"]), "GET /events"));
        let sent: Vec<_> = calls.map(|call| call.header(HOLD, "1").send(&door.address)).collect();
        let mut held: Vec<_> = users.iter().map(|_| upstream.held()).collect();
        held.iter_mut().for_each(|held| held.begin_events(&[]));
        let streams = sent.into_iter().zip(held).map(|(sent, upstream)| {
            let client = sent.unwrap().response().unwrap();
            assert_eq!(client.head.status(), 200, "{}", client.head);
            Stream { id: String::new(), client, upstream }
        });
        streams.collect()
    };
    let batches = (0..20).map(|batch| (0..50).map(|user| format!("user-{batch}-{user}")).collect());
    let mut streams: Vec<_> = batches.flat_map(open).collect();

    let eve = with(&token("eve", &["staff"]), "GET /");
    let flood = open(vec!["eve".to_owned(); 64]);
    let listen = || {
        let sent = eve.clone().header(HOLD, "1").send(&door.address).unwrap();
        let mut held = upstream.held();
        held.begin_events(&[]);
        sent.response().unwrap().head.status()
    };
    assert_eq!([listen(), eve.to(door).status()], [429, 200]);
    assert_eq!(shared.call("POST /").to(door).status(), 200);
    drop(flood);
    until("eve's streams have ended", async || listen() == 200).await;
    // The node would close another caller's connection after this many resets.
    for _ in 0..500 {
        let sent = eve.clone().header(HOLD, "1").send(&door.address).unwrap();
        let held = upstream.held();
        drop(sent);
        held.assert_closed();
    }

    streams.iter_mut().for_each(|stream| stream.upstream.chunk("data: 1\n\n"));
    for stream in &mut streams {
        assert_eq!(stream.client.part().unwrap(), b"data: 1\n\n");
    }
    if door.is_in_node() {
        return;
    }
    let sessions = shared.scene.node.cmtpd(&["sessions", "--json"]).out();
    let door_key = upstream.take()[0].header("cmtp-caller").to_owned();
    assert_eq!(sessions.matches(&door_key).count(), 1, "{sessions}");
}

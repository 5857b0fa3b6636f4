//! State watches that start during concurrent writes.

use std::process::Command;
use std::time::Duration;

use cmtp_client::{Change, RemovalCause, State, Watched};
use cmtp_spec::Opcode;
use cmtp_tests::clock::Clock;
use cmtp_tests::load::{Caller, entries, pieces};
use cmtp_tests::{Home, Node, binary};
use futures::future::join_all;

use crate::events::program::Program;

const ALL: [&str; 6] = ["--read", "0xS:**", "--write", "0xS:**", "--read", "0xE:**"];

fn put(key: &str, version: u64) -> Option<Watched> {
    Some(Watched::Put { key: key.to_owned(), version })
}

#[tokio::test]
async fn no_change_is_missed_or_reported_twice() {
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let mut watchers = Vec::new();
    for version in 1..=100 {
        state.write("0x001:key", Change::put("x")).await.unwrap();
        let (state, above) = (state.clone(), if version % 20 == 1 { "0x001" } else { "0x001:key" });
        let watcher = async move {
            let mut watch = state.watch(above).await.unwrap();
            let Some(Watched::Put { version: listed, .. }) = watch.next().await.unwrap() else {
                panic!("the key is there")
            };
            assert!(listed >= version);
            assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
            for version in listed + 1..=100 {
                assert_eq!(watch.next().await.unwrap(), put("0x001:key", version));
            }
            watch
        };
        watchers.extend((version % 10 == 1).then(|| tokio::spawn(watcher)));
    }
    let watches = join_all(watchers).await;
    state
        .write_all("0x001", [("key", Change::remove()), ("key:below", Change::put("y"))])
        .await
        .unwrap();
    for mut watch in watches.into_iter().map(Result::unwrap) {
        assert_eq!(
            watch.next().await.unwrap(),
            Some(Watched::Delete { key: "0x001:key".to_owned(), version: 101 })
        );
        assert_eq!(watch.next().await.unwrap(), put("0x001:key:below", 1));
    }
}

#[tokio::test]
async fn a_watch_shows_only_what_its_caller_may_read() {
    // [STT-5] [EVT-3]
    let node = Node::start("");
    let owner = State::new(Caller::allowed(&node, &ALL).channel());
    let scope = ["--read", "0xS:0x001", "--read", "0xS:0x001:mine", "--read", "0xE:**"];
    let guest = State::new(Caller::allowed(&node, &scope).channel());
    let write = async || {
        owner.write_all("0x001", ["hers", "mine"].map(|key| (key, Change::put("x")))).await.unwrap()
    };
    write().await;
    for other in ["0x002", "0x001:hers"] {
        assert!(guest.watch(other).await.is_err(), "{other}");
    }
    let mut watch = guest.watch("0x001").await.unwrap();
    write().await;
    for told in [put("0x001:mine", 1), Some(Watched::CaughtUp), put("0x001:mine", 2)] {
        assert_eq!(watch.next().await.unwrap(), told);
    }
}

#[tokio::test]
async fn an_erased_key_is_reported_as_deleted() {
    // [EVT-8]
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    for key in ["0x001:ann", "0x001:bob", "0x002:eve"] {
        state.write(key, Change::put("x")).await.unwrap();
    }
    let mut watches = Vec::new();
    for above in ["0x001", "0x001:ann"] {
        let mut watch = state.watch(above).await.unwrap();
        while watch.next().await.unwrap() != Some(Watched::CaughtUp) {}
        watches.push(watch);
    }
    let erase =
        |key| assert!(node.cmtpd(&["erase", "--forget", "--of", key, "--yes"]).status.success());
    // The first watch follows while the keys are erased, the second only afterwards.
    state.write("0x001:bob", Change::put("y")).await.unwrap();
    assert_eq!(watches[0].next().await.unwrap(), put("0x001:bob", 2));
    erase("0xS:0x002:eve");
    erase("0xS:0x001:ann");
    for watch in &mut watches {
        let update = watch.next_update().await.unwrap().unwrap();
        let deleted = Watched::Delete { key: "0x001:ann".to_owned(), version: 1 };
        assert_eq!((update.watched, update.cause), (deleted, Some(RemovalCause::Erased)));
    }
    state.write("0x001:ann", Change::put("again")).await.unwrap();
    for watch in &mut watches {
        assert_eq!(watch.next().await.unwrap(), put("0x001:ann", 2));
    }
}

/// Returns a function that starts `cmtp` on `clock`, with a token. In its line, `~` is the node's URL.
fn cmtp_on(clock: &Clock, node: &Node, home: &Home, token: &str) -> impl Fn(&str) -> Program {
    move |line| {
        let mut command = Command::new("env");
        command.args(clock.variables()).arg(binary("cmtp")).env("CMTP_HOME", home.file(""));
        Program::start(
            command.args(line.replace('~', &node.url("")).split(' ')).args(["--token", token]),
        )
    }
}

#[test]
fn ttl_expiry_is_reported_unless_the_key_was_renewed() {
    let (clock, home, data) = (Clock::new(), Home::new(), tempfile::tempdir().unwrap());
    let node = clock.start(data.path(), "").unwrap();
    let token = node.grant(&home.did, &ALL);
    let start = cmtp_on(&clock, &node, &home, &token);
    let run = |line| assert_eq!(start(line).wait().0, Some(0), "{line}");
    run("put ~0x001:leader ann --ttl 300");
    run("put ~0x001:leader:listed x --ttl 300");
    let mut watch = start("watch ~0x001:leader");
    while watch.line() != "caught-up" {}
    for line in [
        "put ~0x001:leader:new x --ttl 300",
        "put ~0x001:leader:renewed x --ttl 300",
        "put ~0x001:leader:renewed x --ttl 9000",
    ] {
        run(line);
        assert!(watch.line().starts_with("put"));
    }
    clock.set("+10m");
    for key in ["leader", "leader:listed", "leader:new"] {
        assert_eq!(watch.line(), format!("delete 0xS:0x001:{key}  version 1  (expired)"));
    }
    run("del ~0x001:leader:renewed");
    assert_eq!(watch.line(), "delete 0xS:0x001:leader:renewed  version 3");
}

#[tokio::test]
async fn initial_values_need_no_request_per_key() {
    // [EVT-10] [STT-5]
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let mut values = vec![vec![], vec![0], vec![0xff], vec![b'x'; 20_000]];
    values.extend((0..100).map(|number| format!("value\t{number}").into_bytes()));
    let changes =
        values.iter().enumerate().map(|(key, it)| (format!("{key:03}"), Change::put(it.clone())));
    state.write_all("0x001", changes).await.unwrap();
    let mut watch = state.watch_with_values("0x001").await.unwrap();
    for value in &values {
        assert_eq!(watch.next_update().await.unwrap().unwrap().value.unwrap(), value);
    }
    assert!(entries(&node).len() < 20, "{}", entries(&node).len());
    let scope = ["--read", "0xS:0x001", "--read", "0xS:0x001:004", "--read", "0xE:**"];
    let guest = State::new(Caller::allowed(&node, &scope).channel());
    let mut watch = guest.watch_with_values("0x001").await.unwrap();
    assert_eq!(watch.next_update().await.unwrap().unwrap().value.unwrap(), values[4]);
    assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
}

#[tokio::test]
async fn changed_values_need_no_request_per_key() {
    // [EVT-10] [EVT-3]
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let scope = ["--read", "0xS:0x001", "--read", "0xS:0x001:004", "--read", "0xE:**"];
    let guest = State::new(Caller::allowed(&node, &scope).channel());
    let mut watch = state.watch_with_values("0x001").await.unwrap();
    let mut guests = guest.watch_with_values("0x001").await.unwrap();
    let mut keys_only = state.watch("0x001").await.unwrap();
    for watch in [&mut watch, &mut guests, &mut keys_only] {
        assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
    }
    let reads = || pieces(&node).iter().filter(|it| it.entry.opcode == Opcode::S).count();
    let before = reads();
    let mut values = vec![vec![], vec![0], vec![0xff], vec![b'x'; 20_000]];
    values.extend((0..100).map(|number| format!("value\t{number}").into_bytes()));
    // A line has room for 16 of these.
    values.extend(vec![vec![b'y'; 16_000]; 17]);
    let changes =
        values.iter().enumerate().map(|(key, it)| (format!("{key:03}"), Change::put(it.clone())));
    state.write_all("0x001", changes).await.unwrap();
    state.write("0x001:004", Change::put("alone")).await.unwrap();
    values.push(b"alone".to_vec());
    for value in &values {
        assert_eq!(watch.next_update().await.unwrap().unwrap().value.unwrap(), value);
        assert_eq!(keys_only.next_update().await.unwrap().unwrap().value, None);
    }
    for value in ["value\t0", "alone"] {
        assert_eq!(guests.next_update().await.unwrap().unwrap().value.unwrap(), value);
    }
    assert_eq!(reads(), before + 2);
}

#[tokio::test]
async fn a_feed_sends_no_expired_value() {
    // [EVT-10] [STT-4]
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let mut watch = state.watch_with_values("0x001").await.unwrap();
    let change = Change::put("x").expires_after(Duration::from_secs(1));
    state.write("0x001:lease", change).await.unwrap();
    while state.get("0x001:lease").await.unwrap().is_some() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // The watch subscribes only now.
    assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
    let update = watch.next_update().await.unwrap().unwrap();
    assert_eq!(Some(update.watched), put("0x001:lease", 1));
    assert_eq!((update.value, update.cause), (None, Some(RemovalCause::Expired)));
}

#[test]
fn checks_of_many_renewed_keys_do_not_hold_up_changes() {
    let (clock, home, data) = (Clock::new(), Home::new(), tempfile::tempdir().unwrap());
    let node = clock.start(data.path(), "").unwrap();
    let token = node.grant(&home.did, &ALL);
    let start = cmtp_on(&clock, &node, &home, &token);
    let put_all = |options: &str| {
        for batch in 0..5 {
            let lines = (0..1_000).map(|key| format!("put {batch}-{key} x {options}\n"));
            let file = home.file("batch");
            std::fs::write(&file, lines.collect::<Vec<_>>().concat()).unwrap();
            let arguments =
                ["batch", &node.url("0x001"), file.to_str().unwrap(), "--token", &token];
            assert!(clock.cmtp(&home, &arguments).status.success());
        }
    };
    put_all("--ttl 300");
    // The watch blocks on its full pipe, and reads the renewals only after the first ttl has
    // expired.
    let mut watch = start("watch ~0x001 --keys-only");
    watch.line();
    put_all("");
    clock.set("+10m");
    while watch.line() != "caught-up" {}
    for _ in 0..5_000 {
        assert!(watch.line().ends_with("version 2"));
    }
}

#[tokio::test]
async fn values_are_read_ahead_in_order_and_within_bounds() {
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let reads = || pieces(&node).iter().filter(|it| it.entry.opcode == Opcode::S).count();
    // The watch reads 64 values ahead, or 4 MiB.
    for (above, count, size, ahead) in [("0x001", 70, 17_000, 64), ("0x002", 3, 1_500_000, 2)] {
        let mut watch = state.watch_with_values(above).await.unwrap();
        assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
        let value = |number: u8| vec![b'a' + number % 26; size];
        let changes: Vec<_> =
            (0..count).map(|it| (format!("k{it}"), Change::put(value(it)))).collect();
        for batch in changes.chunks(ahead) {
            state.write_all(above, batch.to_vec()).await.unwrap();
        }
        let before = reads();
        for number in 0..count {
            let update = watch.next_update().await.unwrap().unwrap();
            assert_eq!(Some(update.watched), put(&format!("{above}:k{number}"), 1));
            assert!(update.value.unwrap() == value(number), "{number}");
            if number == 0 {
                let wait = async {
                    while reads() < before + ahead {
                        tokio::time::sleep(Duration::from_millis(50)).await;
                    }
                };
                tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
                assert_eq!(reads(), before + ahead);
            }
        }
    }
}

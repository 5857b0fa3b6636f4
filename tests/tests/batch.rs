//! Atomic writes to several State keys. See `cmtp-spec/spec/27-state.md`, section Batches.

mod files;

use std::fs;
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::{Answer, Connection, Request, Status};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt, python, root, text};
use serde_json::{Value, json};
use tokio::sync::watch;

/// Grants access to all of State and its change feeds.
const ALL: &[&str] = &["--read", "0xS:**", "--read", "0xE:**", "--write", "0xS:**"];

fn request(target: &str, body: impl ToString) -> Request {
    let verb = Field::new("verb", "batch").unwrap();
    Request::new(Fqmn::parse(target).unwrap()).field(verb).body(body.to_string())
}

async fn send(connection: &Connection, target: &str, body: impl ToString) -> Answer {
    connection.call(request(target, body)).await.unwrap()
}

async fn get(connection: &Connection, key: &str) -> Answer {
    let target = Fqmn::parse(&format!("0xS:0x001:{key}")).unwrap();
    connection.call(Request::new(target)).await.unwrap()
}

/// Returns the status and reason of a response, for readable test failures.
fn said(answer: &Answer) -> (Status, String) {
    (answer.status(), answer.detail().unwrap_or_default().to_owned())
}

/// Runs `cmtp` with a token for all of State.
fn cmtp(node: &Node, home: &Home, command: &str, target: &str, more: &[&str]) -> Output {
    let (token, url) = (node.grant(&home.did, ALL), node.url(target));
    home.cmtp([command, &url, "--token", &token].into_iter().chain(more.iter().copied()))
}

#[test]
fn a_batch_file_is_written_atomically() {
    // [STT-6]
    let mut node = Node::start("");
    let home = Home::new();
    let run = |node: &Node, lines: &str| {
        let path = home.file("lines");
        fs::write(&path, lines).unwrap();
        cmtp(node, &home, "batch", "0x001", &[path.to_str().unwrap()])
    };
    let photo = home.file("photo");
    fs::write(&photo, b"\xff\xd8\0").unwrap();
    let lines = format!(
        "# what the room is like\nput color blue\nput 'size' '4 by 5'  # metres\n\nput photo @{}\n",
        photo.display()
    );
    let output = run(&node, &lines);
    let versions =
        "0xS:0x001:color  version 1\n0xS:0x001:size  version 1\n0xS:0x001:photo  version 1\n";
    assert_eq!(output.out(), versions, "{}", output.err());
    let seen = cmtp(&node, &home, "sub", "0xS:0x001", &["--from", "0", "--count", "1"]);
    let changes = ["color is at version 1, 4 bytes", "size is at version 1, 6 bytes"];
    assert!(seen.out().starts_with(&changes.map(|it| format!("0xS:0x001:{it}; ")).concat()));

    let output = run(&node, "put color red --if-version 1\ndel size --if-version 7\ndel photo");
    let error = output.err();
    assert_eq!(output.status.code(), Some(1), "{error}");
    for part in ["412", "0xSW:0x001:size", "is 1, not 7", "nothing of the batch"] {
        assert!(error.contains(part), "{part}: {error}");
    }
    let output = run(&node, "put color red\ndel nothing");
    assert!(output.err().contains("404"), "{}", output.err());
    let output = run(&node, "put color red\nput color");
    let error = output.err();
    assert!(output.status.code() == Some(2) && error.contains("line 2: "), "{error}");

    // Read from memory, from disk, and with a rebuilt index.
    for round in 0..3 {
        let get = |key: &str| cmtp(&node, &home, "get", &format!("0x001:{key}"), &[]).stdout;
        assert_eq!(get("photo"), b"\xff\xd8\0", "{round}");
        assert_eq!((text(&get("color")), text(&get("size"))), ("blue".into(), "4 by 5".into()));
        node.kill();
        if round == 1 {
            fs::remove_file(node.data().join("index")).unwrap();
        }
        node.restart();
    }
    let output =
        run(&node, "put color red --if-version 1\nput lamp on --if-absent --ttl 900\ndel photo");
    output.succeeded();
    let listed = cmtp(&node, &home, "list", "0x001", &["--json"]).out();
    let listed: Value = serde_json::from_str(&listed).unwrap();
    let rows = listed.as_array().unwrap().iter().map(|row| {
        (
            row["target"].as_str().unwrap(),
            row["version"].as_u64().unwrap(),
            row.get("expires").is_some(),
        )
    });
    let expected =
        [("0xS:0x001:color", 2, false), ("0xS:0x001:lamp", 1, true), ("0xS:0x001:size", 1, false)];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    let before = cmtp(&node, &home, "get", "0x001:color", &["--version", "1"]);
    assert_eq!(before.out(), "blue");
}

#[tokio::test]
async fn each_key_is_authorized_as_its_own_target() {
    // [STT-7]
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("policies")).unwrap();
    let policy = "permit (principal, action, resource);\n\
                  forbid (principal, action, resource == Fqmn::\"0xS:0x001:sealed\");\n";
    fs::write(folder.path().join("policies/a.cedar"), policy).unwrap();
    let config = "[[route]]\ntarget = \"0xS:0x001:hello\"\nto = \"local:hello\"\n\
                  [[route]]\ntarget = \"0xSW:0x001:orders:*\"\nto = \"http://127.0.0.1:9\"\n";
    let node = Node::start_in(folder.path(), config, &[]);
    let all = Caller::new(&node).connect().await;
    let (address, mine) = (["--write", "0xS:0x001"], ["--write", "0xS:0x001:mine"]);
    let below = ["--write", "0xS:0x001:**"];
    let read = ["--read", "0xS:**"];
    // Write scope, keys, expected status, and text expected in the reason.
    for (scope, keys, status, names) in [
        ([address, mine].concat(), ["mine", "mine2"], Status::FORBIDDEN, "0xSW:0x001:mine2"),
        ([address, mine].concat(), ["yours", "mine"], Status::FORBIDDEN, "0xSW:0x001:yours"),
        ([address, below].concat(), ["mine", "sealed"], Status::FORBIDDEN, "0xSW:0x001:sealed"),
        ([address, below].concat(), ["mine", "hello"], Status::NOT_FOUND, "0xSW:0x001:hello"),
        (
            [address, below].concat(),
            ["mine", "orders:7"],
            Status::BAD_REQUEST,
            "0xSW:0x001:orders:7",
        ),
        // Neither write access to the keys nor read access permits a write to the address.
        (below.to_vec(), ["mine", "yours"], Status::FORBIDDEN, "0xSW:0x001"),
        ([address, read].concat(), ["mine", "yours"], Status::FORBIDDEN, "0xSW:0x001:mine"),
    ] {
        let caller = Caller::allowed(&node, &scope).connect().await;
        let body = json!([{ "key": keys[0], "value": "x" }, { "key": keys[1], "value": "x" }]);
        let answer = send(&caller, "0xSW:0x001", body).await;
        assert!(answer.status() == status, "{scope:?} {keys:?}: {:?}", said(&answer));
        assert!(
            answer.detail().unwrap().contains(names),
            "{scope:?} {keys:?}: {:?}",
            said(&answer)
        );
        for key in ["mine", "mine2", "yours"] {
            assert_eq!(
                get(&all, key).await.status(),
                Status::NOT_FOUND,
                "{scope:?} {keys:?}: {key}"
            );
        }
    }
    let scope = [&address[..], &mine, &["--write", "0xS:0x001:yours"]].concat();
    let caller = Caller::allowed(&node, &scope).connect().await;
    let both = json!([{ "key": "mine", "value": "x" }, { "key": "yours", "value": "y" }]);
    let answer = send(&caller, "0xSW:0x001", &both).await;
    assert_eq!(said(&answer), (Status::OK, String::new()));
    // A batch works under a key as it does under an address.
    let answer = send(&all, "0xSW:0x001:mine", &both).await;
    assert_eq!(said(&answer), (Status::OK, String::new()));
    assert_eq!(get(&all, "mine:yours").await.body().unwrap(), "y");
}

#[tokio::test]
async fn a_denied_batch_is_forbidden_even_if_its_address_has_no_route() {
    // [POL-1]
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("policies")).unwrap();
    let policy = "permit (principal, action, resource in Fqmn::\"0xS:0x001:users\");";
    fs::write(folder.path().join("policies/a.cedar"), policy).unwrap();
    let node = Node::start_in(folder.path(), "", &[]);
    let caller = Caller::new(&node).connect().await;
    let body = json!([{ "key": "ada", "value": "x" }]);
    let list = |target: &str| {
        let verb = Field::new("verb", "list").unwrap();
        caller.call(Request::new(Fqmn::parse(target).unwrap()).field(verb))
    };
    for (address, status) in [("0x001", Status::FORBIDDEN), ("0x001:users", Status::OK)] {
        let answer = send(&caller, &format!("0xSW:{address}"), &body).await;
        assert_eq!(answer.status(), status, "{:?}", said(&answer));
        let answer = list(&format!("0xS:{address}")).await.unwrap();
        assert_eq!(answer.status(), status, "{:?}", said(&answer));
    }
    // Without a verb there is no operation to authorize.
    let plain = Request::new(Fqmn::parse("0xS:0x001").unwrap());
    assert_eq!(caller.call(plain).await.unwrap().status(), Status::NOT_FOUND);
}

#[tokio::test]
async fn an_invalid_batch_is_rejected_and_writes_nothing() {
    let node = Node::start("");
    let all = Caller::new(&node).connect().await;
    let key = |more: &str| format!(r#"[{{"key":"a","value":"x"}},{{"key":"b"{more}}}]"#);
    let many = |count: usize| {
        Value::from_iter((0..count).map(|it| json!({ "key": it.to_string(), "value": "" })))
    };
    let large = json!([{ "key": "a", "value": "x".repeat(4 << 20) }]);
    for (body, status, names) in [
        (String::new(), 400, "can't be read"),
        ("[]".to_owned(), 400, "no keys"),
        (r#"{"a":"x"}"#.to_owned(), 400, "a list of keys"),
        // [STT-10]
        (r#"[["a","x",null,false,null,null,null]]"#.to_owned(), 400, "expected an object"),
        (key(r#","value":"x","k\u0065y":"b""#), 400, "duplicate field"),
        (key(""), 400, "expected one of value"),
        (key(r#","value":null"#), 400, "expected one of value"),
        (key(r#","value":"x","delete":true"#), 400, "expected one of value"),
        (key(r#","value":"x","if_version":1"#), 400, "if_version"),
        (key(r#","value":"x","ttl":0"#), 400, "ttl"),
        (key(r#","delete":true,"ttl":1"#), 400, "ttl"),
        (key(r#","base64":"?""#), 400, "base64"),
        (key(r#","value":"x","if_state_version":-1"#), 400, "-1"),
        (key(r#","value":"x"},{"key":"a","value":"y""#), 400, "a twice"),
        (key(r#","value":"x"},{"key":"c d","value":"y""#), 400, "c d"),
        (key(r#","value":"x"},{"key":"c:[1]","value":"y""#), 400, "c:[1]"),
        (key(r#","value":"x"},{"key":"","value":"y""#), 400, "\"\""),
        (format!("{}{}", "[".repeat(100_000), "]".repeat(100_000)), 400, "can't be read"),
        (many(1_001).to_string(), 400, "more than 1000 keys"),
        (large.to_string(), 413, "limit is 4194304"),
    ] {
        let answer = send(&all, "0xSW:0x001", &body).await;
        let shown = body.chars().take(80).collect::<String>();
        assert_eq!(answer.status(), Status(status), "{shown}: {:?}", said(&answer));
        assert!(answer.detail().unwrap().contains(names), "{shown}: {:?}", said(&answer));
        assert_eq!(get(&all, "a").await.status(), Status::NOT_FOUND, "{shown}");
    }
    // Per-key fields are invalid on a whole batch, and an unknown verb would overwrite a value.
    let version = Field::number(FieldIndex::IF_STATE_VERSION, 0);
    let ttl = Field::new("ttl", "9").unwrap();
    let list = Field::new("verb", "btach").unwrap();
    let one = json!([{ "key": "b", "value": "x" }]);
    let above = Fqmn::parse("0xSW:0x001:a").unwrap();
    for (refused, names) in [
        (request("0xSW:0x001", &one).field(version), "if_state_version"),
        (request("0xSW:0x001", &one).field(ttl), "ttl"),
        (request("0xSW:0x001:[1]", &one), "arguments"),
        (Request::new(above).field(list).body(one.to_string()), "btach"),
    ] {
        let answer = all.call(refused).await.unwrap();
        assert_eq!(answer.status(), Status::BAD_REQUEST, "{names}: {:?}", said(&answer));
        assert!(answer.detail().unwrap().contains(names), "{:?}", said(&answer));
    }
    assert_eq!(get(&all, "a").await.status(), Status::NOT_FOUND);
    assert_eq!(said(&send(&all, "0xSW:0x001", many(1_000)).await).0, Status::OK);
    assert_eq!(get(&all, "999").await.body().unwrap(), "");
}

/// Keys per batch: ten times a typical batch.
const KEYS: usize = 200;
/// Number of batches written before each kill.
const BATCHES: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_stay_atomic_across_kills() {
    // [STT-1] [STT-6]
    let mut node = Node::start("[journal]\nsegment-bytes = 1048576\n");
    let caller = Arc::new(Caller::new(&node));
    let done = Arc::new(watch::Sender::new(0));
    let writers: Vec<_> = (0..4)
        .map(|writer| tokio::spawn(write(writer, Arc::clone(&caller), Arc::clone(&done))))
        .collect();
    for round in 1..=4 {
        done.subscribe().wait_for(|done| *done >= round * BATCHES).await.unwrap();
        node.kill();
        node.restart();
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let connection = caller.connect_to(&node).await;
    let first = get(&connection, "0").await;
    let versions = first.number(FieldIndex::STATE_VERSION);
    // A batch whose response was lost is applied once, however often it was sent.
    assert_eq!(versions, Some(*done.borrow() as u64));
    for key in 1..KEYS {
        let other = get(&connection, &key.to_string()).await;
        assert_eq!(other.number(FieldIndex::STATE_VERSION), versions, "{key}");
        assert_eq!(other.body(), first.body(), "{key}");
    }
}

/// Repeatedly writes one value to the same keys, until enough batches are done.
async fn write(writer: usize, caller: Arc<Caller>, done: Arc<watch::Sender<usize>>) {
    let mut connection = caller.connect().await;
    while *done.borrow() < 5 * BATCHES {
        let value = format!("{writer} {} {}", *done.borrow(), "x".repeat(100));
        let keys = (0..KEYS).map(|key| json!({ "key": key.to_string(), "value": value }));
        let batch = request("0xSW:0x001", Value::from_iter(keys));
        let batch = connection.prepare(batch.valid_for(Duration::from_secs(300))).unwrap();
        let mut answer = caller.insist(&mut connection, &batch).await;
        // A node accepts connections before it accepts requests.
        while answer.status() == Status::UNAVAILABLE {
            answer = caller.insist(&mut connection, &batch).await;
        }
        assert_eq!(answer.status(), Status::OK, "{:?}", said(&answer));
        done.send_modify(|done| *done += 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_batch_is_gone_from_each_key_and_is_one_event_in_the_feed() {
    // [ERA-6] [EVT-3] [STT-8]
    let mut node = Node::start("");
    let all = Caller::new(&node).connect().await;
    let scope = ["0xS:0x001", "0xS:0x001:*", "0xE:**"].map(|it| ["--read", it]).concat();
    let follower = Caller::allowed(&node, &scope).connect().await;
    let follow = Request::new(Fqmn::parse("0xE:0xS:0x001").unwrap());
    let follow = follow.field(Field::new("from", "0").unwrap());
    let mut followed = cmtp_client::Lines::new(follower.open(follow).await.unwrap());
    let body = json!([
        { "key": "color", "value": "a canary" },
        { "key": "deep:down", "value": "unseen" },
        { "key": "back\\slash", "value": "another" },
        { "key": "size", "value": "4" },
    ]);
    assert_eq!(said(&send(&all, "0xSW:0x001", body).await).0, Status::OK);
    let line: Value = serde_json::from_slice(&followed.next().await.unwrap().unwrap()).unwrap();
    let change = |key: &str, size| json!({ "changed": format!("0xS:0x001:{key}"), "version": 1, "size": size });
    let changes = [change("color", 8), change("back\\slash", 7), change("size", 1)];
    assert_eq!(line["changes"], json!(changes), "{line}");
    assert!(line["sequence"].is_u64() && line["time"].is_string(), "{line}");

    let again = json!([{ "key": "size", "value": "5" }]);
    assert_eq!(said(&send(&all, "0xSW:0x001", again).await).0, Status::OK);
    // The batch is found by one of its keys, although no layer has that key as its target.
    let output = node.cmtpd(&["erase", "--redact", "--yes", "--of", "0xS:0x001:back\\slash"]);
    output.succeeded();
    let keys = ["color", "deep:down", "back\\slash", "size"];
    let caller = Caller::new(&node);
    for round in 0..3 {
        let connection = caller.connect_to(&node).await;
        for key in keys {
            let answer = get(&connection, key).await;
            let status = if key == "size" { Status::OK } else { Status::ERASED };
            assert_eq!(answer.status(), status, "{round} {key}: {:?}", said(&answer));
        }
        node.kill();
        if round == 1 {
            fs::remove_file(node.data().join("index")).unwrap();
        }
        let read = python()
            .arg(root().join("tests/peer/journal.py"))
            .arg(node.data().join("journal"))
            .arg(&node.did)
            .output()
            .unwrap();
        assert!(read.status.success(), "{}{}", read.out(), read.err());
        node.restart();
    }
    // [ERA-6] Version numbers continue.
    let connection = caller.connect_to(&node).await;
    let next = send(&connection, "0xSW:0x001", json!([{ "key": "color", "value": "blue" }])).await;
    let next: Value = serde_json::from_slice(&next.body().unwrap()).unwrap();
    assert_eq!(next, json!({ "keys": [{ "target": "0xS:0x001:color", "version": 2 }] }));
}

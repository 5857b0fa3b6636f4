//! The fields of the access record, and the settings that turn it on.

use std::fs;

use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, root, stdout_of};
use serde_json::{Value, json};

use super::{PARENT, SECRET, Shared, TRACE, await_record, traced};
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, add_key, with};
use crate::api::upstream::DROP;

/// Removes a field whose value can't be predicted, and returns it.
#[track_caller]
fn take(record: &mut Value, name: &str) -> Value {
    record.as_object_mut().unwrap().remove(name).unwrap_or_else(|| panic!("there is no {name}"))
}

/// Asserts that the record's `entry` is one of its message.
#[track_caller]
fn take_entry(public: &Public, record: &mut Value) {
    let entry = take(record, "entry").as_u64().unwrap().to_string();
    let mut show = public.scene.home.command();
    show.args(["audit", "show", "--json"]).arg(public.scene.node.data()).arg(entry);
    let id = record["id"].as_str().unwrap().replace('-', "");
    assert!(stdout_of(&mut show).replace('-', "").contains(&id), "{record}");
}

/// Asserts that the record of `path` has `word` as its error, and that the reference lists that word.
#[track_caller]
fn assert_error(public: &Public, path: &str, word: &str) {
    let record = public.record("path", path);
    assert_eq!(record["error"], word, "{record}");
    let reference = fs::read_to_string(root().join("docs/reference/logs.md")).unwrap();
    assert!(reference.contains(&format!("| `{word}` |")), "{word}");
}

#[test]
fn the_https_listener_writes_these_fields() {
    let public = Public::observed(CONFIG, &[]);
    let response = public.send(&traced(public.call(&format!("POST /orders/7?pin={SECRET}"))));
    let mut record = public.record("id", response.id());
    take_entry(&public, &mut record);
    assert!(take(&mut record, "micros").is_u64() && take(&mut record, "key").is_string());
    let expected = json!({
        "message": "answered", "id": response.id(), "user": "api_key/ada", "from": "127.0.0.1", "api": "shop",
        "method": "POST", "host": public.door.address, "path": "/orders/7", "status": 200,
        "request_bytes": SECRET.len(), "bytes": 2, "traceparent": PARENT, "trace_id": TRACE,
    });
    assert_eq!(record, expected);

    public.send(&public.call("GET /invalid").header("traceparent", SECRET));
    let record = public.record("path", "/invalid");
    assert!(record["traceparent"].is_null() && record["trace_id"].is_null(), "{record}");
    public.assert_log_lacks(SECRET);
}

#[test]
fn a_shared_door_and_its_node_write_these_fields() {
    let public = Public::observed(CONFIG, &[]);
    let shared = Shared::start(&public.scene.node, &[]);
    let response =
        traced(with(&shared.key, &format!("POST /orders/7?pin={SECRET}"))).to(&shared.door);
    let common = json!({
        "message": "answered", "id": response.id(), "user": "api_key/bob", "from": "127.0.0.1", "api": "shop",
        "status": 200, "request_bytes": SECRET.len(), "bytes": 2, "traceparent": PARENT, "trace_id": TRACE,
    });

    let mut record = await_record(|| shared.door.log(), "id", response.id());
    assert!(take(&mut record, "micros").is_u64() && take(&mut record, "key").is_string());
    let own = ["method", "host", "path"].map(|name| take(&mut record, name));
    assert_eq!(own, ["POST", shared.door.address.as_str(), "/orders/7"]);
    assert_eq!(record, common);

    let mut record = public.record("id", response.id());
    take_entry(&public, &mut record);
    assert!(take(&mut record, "micros").is_u64() && take(&mut record, "caller").is_string());
    assert_eq!(take(&mut record, "target"), "0xSW:shop:orders:7");
    assert_eq!(record, common);
    public.assert_log_lacks(SECRET);
    shared.door.assert_log_lacks(SECRET);
}

#[test]
fn a_call_over_quic_has_its_caller_and_its_error() {
    let mut public = Public::observed(CONFIG, &[]);
    let shared = Shared::start(&public.scene.node, &[]);
    let node = &public.scene.node;
    let home = &public.scene.home;
    let token = node.grant(&home.did, &["--read", "0xS:echo"]);
    home.cmtp(["call", &node.url("0xS:echo"), "--token", &token, "--data", SECRET]).succeeded();
    let mut record = public.record("target", "0xS:echo");
    take_entry(&public, &mut record);
    assert!(take(&mut record, "micros").is_u64() && take(&mut record, "id").is_string());
    let expected = json!({
        "message": "answered", "caller": home.did, "from": "127.0.0.1", "target": "0xS:echo", "status": 200,
        "request_bytes": SECRET.len(), "bytes": SECRET.len(),
    });
    assert_eq!(record, expected);
    home.cmtp(["call", &node.url("0xS:time"), "--token", &token]).exited(1);
    assert_eq!(public.record("target", "0xS:time")["error"], "denied");

    let own = public.scene.exchange(&shared.door, with(&shared.key, "GET /own"), |held| {
        held.respond(503, &[], b"busy");
    });
    public.scene.upstream.stop();
    let down = with(&shared.key, "GET /down").to(&shared.door);
    for (response, error) in [(own, Value::Null), (down, json!("upstream-unavailable"))] {
        let at_door = await_record(|| shared.door.log(), "id", response.id());
        for record in [at_door, public.record("id", response.id())] {
            assert_eq!((&record["status"], &record["error"]), (&json!(503), &error), "{record}");
        }
    }
}

#[test]
fn each_rejection_has_a_word() {
    let config = CONFIG.replace("[https]", "upload-max = 100\n[https]");
    let mut public = Public::observed(&config, &[]);
    let stranger = add_key(&public.scene.node, &["eve", "--group", "other"]);
    let unknown = format!("cmtp_{}", "0".repeat(public.key.len() - "cmtp_".len()));
    for (call, word) in [
        (Call::new("GET /1"), "unauthenticated"),
        (with(&unknown, "GET /2"), "key-unknown"),
        (with("cmtp_00", "GET /3"), "key-unknown"),
        (with(&stranger, "GET /4"), "denied"),
        (public.call("GET /5").header("origin", "https://other.example"), "origin"),
        (public.call("POST /6").body(vec![7; 200]), "too-large"),
        (public.call("GET /7").header("x-original-url", "/b"), "bad-request"),
        (public.call("POST /8").header(DROP, "1"), "upstream-failed"),
        (public.call("GET /.cmtp/none"), "not-found"),
    ] {
        public.send(&call);
        assert_error(&public, call.0.line.split(' ').nth(1).unwrap(), word);
    }
    assert!(public.record("path", "/6")["request_bytes"].is_null());

    // The API's own error is no error of the node.
    public
        .scene
        .exchange(&public.door, public.call("GET /own"), |held| held.respond(401, &[], b""));
    let record = public.record("path", "/own");
    assert!(record["status"] == 401 && record["error"].is_null(), "{record}");

    public.scene.upstream.stop();
    public.send(&public.call("GET /down"));
    assert_error(&public, "/down", "upstream-unavailable");
}

#[test]
fn each_limit_has_a_word() {
    let limits = "rate = 1\nconcurrency = 1\ndaily-bytes = 1000000";
    let public = Public::observed(&CONFIG.replace("rate = 100000", limits), &[]);
    let (stream, _link) = public.stream(public.call("POST /events"));
    assert_eq!(public.send(&public.call("GET /second")).status(), 429);
    assert_error(&public, "/second", "concurrency");
    drop(stream);

    let large = add_key(&public.scene.node, &["large"]);
    let upload = with(&large, "POST /upload").body(vec![7; 1_100_000]);
    let _passed_or_cut = upload.try_to(&public.door.address);
    assert_eq!(public.send(&with(&large, "GET /later")).status(), 429);
    assert_error(&public, "/later", "daily-bytes");

    let mut paths = (0..).map(|number| format!("/stranger/{number}"));
    let path = until("a stranger exceeds the rate", || {
        paths.next().filter(|path| public.send(&Call::new(&format!("GET {path}"))).status() == 429)
    });
    assert_error(&public, &path, "rate");
}

#[test]
fn a_response_that_ends_early_has_a_word() {
    let public = Public::observed(CONFIG, &[]);
    let (mut broken, _link) = public.stream(public.call("GET /broken"));
    broken.pass("data: 1\n\n");
    drop(broken.upstream);
    assert_error(&public, "/broken", "incomplete");

    let (left, _link) = public.stream(public.call("GET /left"));
    drop(left.client);
    assert_error(&public, "/left", "client-left");

    let (_revoked, _link) = public.stream(public.call("GET /revoked"));
    public.scene.node.cmtpd(&["api-key", "remove", "ada", "--for", "shop"]).succeeded();
    assert_error(&public, "/revoked", "unauthenticated");
    for path in ["/broken", "/left", "/revoked"] {
        let record = public.record("path", path);
        assert!(record["status"] == 200 && record["cut"] == record["error"], "{record}");
    }
}

#[test]
fn no_general_level_turns_the_access_log_on() {
    let home = Home::new();
    for (filter, config, lines) in [
        ("info", "", 0),
        ("debug", "access-log = false", 0),
        ("warn,access=info", "", 1),
        ("error", "access-log = true", 1),
    ] {
        let node = Node::start_wrapped(config, &["env", &format!("RUST_LOG={filter}")]);
        let token = node.grant(&home.did, &["--read", "0xS:echo"]);
        home.cmtp(["call", &node.url("0xS:echo"), "--token", &token]).succeeded();
        node.signal("TERM");
        let log = node.into_log();
        assert_eq!(log.matches(" INFO access: answered").count(), lines, "{filter}: {log}");
        assert_eq!(log.matches(" access: ").count(), lines, "{filter}: {log}");
    }
}

#[test]
fn a_reload_says_that_the_access_log_needs_a_restart() {
    let node = Node::start("");
    fs::write(node.data().join("cmtpd.toml"), "access-log = true").unwrap();
    assert!(node.cmtpd(&["reload"]).exited(4).err().contains("access-log"));
}

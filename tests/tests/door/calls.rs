//! The door's responses to HTTP clients.

use cmtp_tests::Node;

use super::scene::{Answer, Door, uuid};

const HOST: &str = "HTTP/1.1\nhost: d";

#[test]
fn a_program_reads_writes_and_streams() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xSW:0x001:**"]);
    assert_eq!(door.curl(&["http://d/0xS:echo", "-d", "hi"]), b"hi");
    let answer = door.ask(&format!("GET /0xS:echo:%5B1%5D {HOST}"), b"");
    assert_eq!((answer.status, answer.text().as_str()), (200, "[1]"));
    assert_eq!(answer.header("content-type"), Some("application/json"));
    assert_eq!(answer.header("cache-control"), Some("private, no-store"));
    let head = door.ask(&format!("HEAD /0xS:echo:%5B1%5D {HOST}"), b"");
    assert_eq!(
        (head.status, head.header("content-length"), head.text()),
        (200, Some("3"), "".into())
    );
    let options = door.ask(&format!("OPTIONS /0xSW:0x001:a {HOST}"), b"");
    assert_eq!(options.status, 204);
    assert_eq!(options.header("allow"), Some("post, put, patch, delete, options"));
    let ticks = door.curl(&["-N", "http://d/0xS:time:ticks:%5B3,1%5D"]);
    assert_eq!(ticks.split(|&byte| byte == b'\n').count(), 4);
    assert!(door.close());
}

#[test]
fn state_versions_are_etags() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xS:0x001:**"]);
    let put = |tag: &str, value: &str| {
        let length = value.len();
        let head = format!("PUT /0xSW:0x001:color {HOST}\ncontent-length: {length}{tag}");
        door.ask(&head, value.as_bytes())
    };
    let read = |tag: &str| door.ask(&format!("GET /0xS:0x001:color {HOST}{tag}"), b"");
    let made = put("", "blue");
    assert_eq!((made.status, made.header("etag")), (201, Some("\"state-1\"")));
    let answer = read("");
    assert_eq!((answer.text().as_str(), answer.header("etag")), ("blue", Some("\"state-1\"")));
    assert_eq!(read("\nif-none-match: \"state-1\"").status, 304);
    assert_eq!(put("\nif-match: \"state-1\"", "red").status, 200);
    let late = put("\nif-match: \"state-1\"", "green");
    assert_eq!((late.status, late.problem("title")), (412, "version-conflict".into()));
    // A tag that is not a State version does not match.
    assert_eq!(put("\nif-match: \"1\"", "green").status, 412);
    // An empty value is still a value. Only DELETE removes a key.
    assert_eq!(put("", "").status, 200);
    assert_eq!((read("").status, read("").text()), (200, String::new()));
    assert_eq!(door.ask(&format!("DELETE /0xSW:0x001:color {HOST}"), b"").status, 200);
    assert_eq!(read("").status, 404);
}

#[test]
fn a_write_with_an_idempotency_key_runs_once() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xS:0x001:**"]);
    let put = |door: &Door, key: &str, accept: &str, value: &str| -> Answer {
        let head = format!(
            "PUT /0xSW:0x001:n {HOST}\ncontent-length: {}\nidempotency-key: {key}\naccept: {accept}",
            value.len()
        );
        door.ask(&head, value.as_bytes())
    };
    let key = uuid();
    let first = put(&door, &key, "*/*", "one");
    assert_eq!((first.status, first.header("cmtp-message-id")), (201, Some(key.as_str())));
    // Quote the key as the draft specifies, and vary a field that a proxy may change.
    let again = put(&door, &format!("\"{key}\""), "text/plain", "one");
    assert_eq!((again.status, again.header("etag")), (201, Some("\"state-1\"")), "{again:?}");
    assert_eq!(put(&door, &key, "*/*", "two").problem("title"), "id-reused");
    // Idempotency keys are per caller.
    let other = Door::open(&node, &["--write", "0xS:0x001:**"]);
    let theirs = put(&other, &key, "*/*", "one");
    assert_eq!((theirs.status, theirs.header("etag")), (200, Some("\"state-2\"")));
}

#[test]
fn an_error_says_what_to_do() {
    let mut node = Node::start("");
    let door = Door::open(&node, &["--read", "0xS:**"]);
    for (request, status, title, remedy, says) in [
        ("GET /0xS:nowhere", 404, "not-found", "fix-request", "0xS:nowhere"),
        ("PUT /0xS:0x001:a", 405, "write-form-required", "use-write-form", "PUT /0xSW:0x001:a"),
        ("PUT /0xSW:0x001:a", 403, "forbidden", "ask-access", "--write '0xS:0x001:a'"),
        ("GET /greeter.mcom", 403, "forbidden", "ask-access", "--read '0xR:greeter.mcom'"),
        ("GET /0xS%3Aecho", 400, "bad-request", "fix-request", "/0xS:echo"),
    ] {
        let answer = door.ask(&format!("{request} {HOST}"), b"");
        assert_eq!(answer.status, status, "{request}");
        assert_eq!(answer.problem("status"), status, "{request}");
        assert_eq!(answer.problem("title"), title, "{request}");
        assert_eq!(answer.problem("remedy"), remedy, "{request}");
        assert!(answer.text().contains(says), "{request}: {}", answer.text());
    }
    // The door outlives its node.
    node.kill();
    node.restart();
    assert_eq!(door.curl(&["http://d/0xS:echo", "-d", "back"]), b"back");
}

#[test]
fn a_write_without_a_route_is_stored_only_if_it_is_meant_for_state() {
    // [STT-12]
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xS:**"]);
    for (header, status) in [("", 404), ("\ncmtp-expect: state", 201), ("", 200)] {
        let head = format!("POST /0xSW:invoices:7 {HOST}\ncontent-length: 1{header}");
        let answer = door.ask(&head, b"x");
        assert_eq!((answer.status, answer.header("cmtp-dropped")), (status, None));
    }
}

#[test]
fn a_partial_or_compressed_value_is_not_stored() {
    let node = Node::start("");
    let door = Door::open(&node, &["--write", "0xS:**"]);
    let unsupported = "cmtp:problem:unsupported-media-type";
    for (method, header, status, kind) in [
        ("PUT", "content-range: bytes 0-0/10", 400, "cmtp:problem:bad-request"),
        ("PUT", "content-encoding: gzip", 415, unsupported),
        ("PATCH", "content-type: application/merge-patch+json", 415, unsupported),
        ("PATCH", "content-type: application/json", 415, unsupported),
    ] {
        let answer =
            door.ask(&format!("{method} /0xSW:0x001:a {HOST}\ncontent-length: 1\n{header}"), b"x");
        assert_eq!((answer.status, answer.problem("type")), (status, kind.into()));
    }
    assert_eq!(door.ask(&format!("GET /0xS:0x001:a {HOST}"), b"").status, 404);
}

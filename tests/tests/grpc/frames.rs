//! Responses that no gRPC library sends on purpose, from a plain HTTP/2 server.

use std::fs;
use std::process::Command;

use cmtp_spec::{FieldIndex, Step};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::{reserve_port, stdout_of};

use super::{Scene, script};

/// Returns a gRPC call that prints its headers and trailers.
fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--http2-prior-knowledge", "--dump-header", "-"]);
    curl.args(["--header", "content-type: application/grpc", "--output", "/dev/null"]);
    curl
}

fn call(scene: &Scene, method: &str, options: &[&str]) -> String {
    let url = scene.door.url(&format!("/test.Frames/{method}"));
    stdout_of(curl().args(["--data", "hi", &url]).args(options))
}

fn value<'a>(headers: &'a str, name: &str) -> &'a str {
    let mut values = headers.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    values.next().unwrap_or_default().trim()
}

#[tokio::test]
async fn only_a_response_that_ends_with_status_0_is_committed() {
    // [HTP-26] [HTP-27] [HTP-29] [HTP-30]
    let server = Service::start(&mut script("frames.mjs"));
    // The second upstream gets a request that the first has refused.
    let url = format!("\"http://127.0.0.1:{}\"", server.port());
    let scene = Scene::with_upstreams(
        &format!("[{url}, {}]", url.replace("127.0.0.1", "localhost")),
        "drop-trailers = true",
    );
    for (method, code, status, effect) in [
        ("Good", "0", 200, None),
        ("RefusedOnce", "0", 200, None),
        ("NoStatus", "", 500, Some(FieldIndex::OUTCOME_UNKNOWN)),
        ("LateNoStatus", "", 500, Some(FieldIndex::OUTCOME_UNKNOWN)),
        ("Reset", "2", 502, Some(FieldIndex::OUTCOME_UNKNOWN)),
        ("LateReset", "2", 502, Some(FieldIndex::OUTCOME_UNKNOWN)),
        ("Refused", "14", 503, Some(FieldIndex::NO_EFFECT)),
    ] {
        let headers = call(&scene, method, &[]);
        assert_eq!(value(&headers, "grpc-status"), code, "{method}: {headers}");
        let layers = scene.layers(&scene.door.proof(value(&headers, "cmtp-message-id"))).await;
        let last = layers.last().unwrap();
        match effect {
            None => assert_eq!(last.step, Step::COMMIT, "{method}"),
            Some(effect) => {
                assert!(last.status.0 == status && last.value(effect).is_some(), "{last:?}")
            }
        }
    }
    scene.audit();
}

#[test]
fn a_secret_trailer_passes_but_is_not_stored() {
    // [HTP-26]
    let server = Service::start(&mut script("frames.mjs"));
    let scene = Scene::new(server.port(), "");
    let headers = call(&scene, "Good", &[]);
    // A response that is slow to complete becomes a stream, which cannot have the trailer.
    let is_whole = |headers: &String| value(headers, "grpc-status") == "0";
    let headers = [headers]
        .into_iter()
        .chain((0..20).map(|_| call(&scene, "Good", &[])))
        .find(is_whole)
        .unwrap();
    assert_eq!((value(&headers, "cmtp-dropped"), value(&headers, "x-token")), ("", "secret"));
    let proof = fs::read(scene.door.proof(value(&headers, "cmtp-message-id"))).unwrap();
    // The field `http-secrets` names it.
    assert!(!proof.windows(7).any(|bytes| bytes.starts_with(b"secret") && bytes != b"secrets"));
    assert!(call(&scene, "Good", &["--http1.1"]).starts_with("HTTP/1.1 505"));
    assert_eq!(
        value(&call(&scene, "Good", &["--header", "grpc-timeout: soon"]), "grpc-status"),
        "3"
    );
}

#[test]
fn a_stream_that_would_lose_a_secret_trailer_fails() {
    // [HTP-54]
    let server = Service::start(&mut script("frames.mjs"));
    for (keys, expected) in [
        ("", ["2", "", ""]),
        ("not-secret = ['x-token']", ["0", "secret", ""]),
        ("drop-trailers = true", ["0", "", "x-token"]),
    ] {
        let headers = call(&Scene::new(server.port(), keys), "Large", &[]);
        let names = ["grpc-status", "x-token", "cmtp-dropped"];
        assert_eq!(names.map(|name| value(&headers, name)), expected, "{keys}: {headers}");
    }
}

#[test]
fn a_request_with_trailers_is_rejected() {
    // [HTP-54]
    let scene = Scene::new(reserve_port(), "");
    let client = r#"
        const session = require("node:http2").connect(process.argv[1]);
        const stream = session.request({ ":method": "POST" }, { waitForTrailers: true });
        stream.on("wantTrailers", () => stream.sendTrailers({ "x-checksum": "1" }));
        stream.on("close", () => session.close()).end("a").pipe(process.stdout);
    "#;
    let printed = stdout_of(Command::new("node").args(["-e", client, &scene.door.url("/")]));
    assert!(printed.contains("trailers cannot pass"), "{printed}");
}

#[test]
fn curl_gets_a_rejection_that_is_ready_before_its_body_arrives() {
    let scene = Scene::new(reserve_port(), "");
    let mut slow = Command::new("strace");
    slow.args(["--output=/dev/null", "--inject=sendto:delay_exit=100ms", "curl"]);
    // A hanging curl would succeed after the door's idle timeout of 75 seconds.
    slow.args(curl().get_args()).args(["--max-time", "60", "--header", "grpc-timeout: soon"]);
    let headers = stdout_of(slow.args(["--data", "hi", &scene.door.url("/test.Frames/Good")]));
    assert_eq!(value(&headers, "grpc-status"), "3", "{headers}");
}

#[test]
fn only_a_real_health_check_is_a_read() {
    // [HTP-25]
    let server = Service::start(&mut script("frames.mjs"));
    let scene = Scene::new(server.port(), "drop-trailers = true");
    let mut read_only = scene.home.command();
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    let door = ApiDoor::spawn(read_only.args([
        "door",
        &scene.node.url(""),
        "--for",
        "app",
        "--token",
        &token,
    ]));
    for (query, body, is_read) in
        [("", &[0; 5][..], true), ("?do=delete", &[0; 5], false), ("", b"{\"a\":1}", false)]
    {
        fs::write(scene.home.file("body"), body).unwrap();
        let url = door.url(&format!("/grpc.health.v1.Health/Check{query}"));
        let file = format!("@{}", scene.home.file("body").display());
        let headers = stdout_of(curl().args(["--data-binary", &file, &url]));
        assert_ne!(value(&headers, "grpc-status"), "", "{headers}");
        assert_eq!(value(&headers, "grpc-status") == "0", is_read, "{headers}");
    }
}

#[test]
#[ignore = "it sends a million frames: tests/run shared-door"]
fn stalled_calls_with_short_messages_leave_their_connections_open() {
    let server = Service::start(&mut script("frames.mjs"));
    let scene = Scene::new(server.port(), "drop-trailers = true");
    let printed = stdout_of(script("short_frames.mjs").arg(scene.door.port().to_string()));
    assert_eq!(printed.trim(), "1500005 0");
}

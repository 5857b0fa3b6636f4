//! HTTP/2 from strict and from hostile clients.

use std::env;
use std::process::Command;

use cmtp_tests::{peak_memory, root, stdout_of};

use super::super::scene::PERMIT_ALL;
use super::Shared;

#[test]
#[ignore = "tests/run shared-door"]
fn h2spec_passes() {
    // A rejection would close its stream, so that h2spec could not reach the limit of streams.
    let options = ["--anonymous", "--rate", "100000", "--concurrency", "1000"];
    let shared = Shared::with_tls(PERMIT_ALL, &options);
    let mut h2spec = Command::new(env::var_os("CMTP_H2SPEC").expect("tests/run installs it"));
    h2spec.args([
        "--tls",
        "--insecure",
        "--timeout",
        "10",
        "--port",
        &shared.door.port().to_string(),
    ]);
    let report = stdout_of(&mut h2spec);
    println!("{}", report.lines().last().unwrap());
}

#[test]
fn oversized_stalled_and_reset_requests_use_bounded_memory() {
    let shared = Shared::with_route("duplex = false", "", &["--plain", "--rate", "100000"]);
    shared.passes(&shared.call("GET /"));
    let before = peak_memory(shared.door.id());
    let script = root().join("tests/tests/api/shared_door/hostile.mjs");
    stdout_of(Command::new("node").arg(script).args([&shared.door.url(""), &shared.key]));
    let growth = peak_memory(shared.door.id()) - before;
    assert!(growth < 256, "{growth} MiB");
    // No upload was complete.
    assert!(!shared.scene.upstream.take().iter().any(|it| it.line.starts_with("POST")));
    let other = super::with(&shared.state.add_key("bob", &[]), "POST /");
    assert_eq!(other.to(&shared.door).status(), 200);
}

//! Sessions opened by `tests/peer/session.py`, a peer written from the specification alone.

use std::process::Output;

use cmtp_tests::{Node, OutputExt, python, root};
use serde_json::json;

/// Runs the peer against `node`, as the persona with this seed.
fn session(node: &Node, seed: u8, arguments: &[&str]) -> Output {
    let (host, port) = node.address.split_once(':').unwrap();
    let script = root().join("tests/peer/session.py");
    let seed = format!("{seed:02x}").repeat(32);
    let fixed = [host, port, "0xS:time", "--pin", &node.did, "--seed", &seed];
    python().arg(script).args(fixed).args(arguments).output().unwrap()
}

/// Returns the status of a call with a token that the peer obtained.
fn called(node: &Node, seed: u8, token: &str) -> Option<i32> {
    let (host, port) = node.address.split_once(':').unwrap();
    let script = root().join("tests/peer/client.py");
    let seed = format!("{seed:02x}").repeat(32);
    let arguments =
        ["call", host, port, "0xS:time", "--pin", &node.did, "--seed", &seed, "--token", token];
    python().arg(script).args(arguments).output().unwrap().status.code()
}

#[test]
fn session_from_hello_to_revocation() {
    let node = Node::start("");
    let wanted = r#"{"read":["0xS:**","0xP:**"],"write":["0xS:0x001:*"]}"#;
    let commitment = "5a".repeat(32);
    let said =
        session(&node, 42, &["--want", wanted, "--recovery", &commitment]).succeeded().json();
    // [SES-8] The offered scope MUST NOT be wider than the requested scope or the node's own.
    assert_eq!(said["scope"], json!({ "read": ["0xS:**"], "write": ["0xS:0x001:*"] }));
    // [SES-11] The first token's id is the grant's id. Later tokens append their time in seconds.
    let grant = said["grant"].as_str().unwrap();
    assert_eq!(grant.len(), 22);
    assert_eq!(said["jti"], grant);
    let renewed = said["renewed"].as_str().unwrap();
    assert!(renewed.strip_prefix(grant).unwrap().starts_with('.'), "{renewed}");
    assert_eq!((&said["called"], &said["calledRenewed"]), (&json!(200), &json!(200)));
    assert_eq!(said["listed"], json!([grant]));
    // [SES-12] [SES-15] Revocation covers the whole grant: its tokens, renewals, and a replay of
    // the consent.
    assert_eq!(said["hungUp"], renewed);
    let after = json!({ "called": [401, 401], "renewed": 401, "consented": 401 });
    assert_eq!(said["after"], after);
    let token = said["token"].as_str().unwrap();
    assert_eq!(called(&node, 42, token), Some(1), "refused on another connection, too");
}

#[test]
fn session_outlives_the_connection_and_the_node() {
    let mut node = Node::start("[session]\nread = [\"0xS:**\"]\nwrite = []\n");
    let kept = session(&node, 43, &["--keep"]).succeeded().json();
    assert_eq!(kept["scope"], json!({ "read": ["0xS:**"], "write": [] }));
    let ended = session(&node, 44, &[]).succeeded().json();
    let [kept, ended] = [kept, ended].map(|said| said["token"].as_str().unwrap().to_owned());
    assert_eq!(called(&node, 43, &kept), Some(0));
    // [SES-17] A revoked token MUST be rejected after every restart. Other tokens stay valid.
    node.kill();
    node.restart();
    assert_eq!(called(&node, 43, &kept), Some(0));
    assert_eq!(called(&node, 44, &ended), Some(1));
    // The chapter 17 reader finds the grants in the journal, and the line that revoked one. Two
    // grants are the node's own, one for each start.
    assert_eq!(node.read_by_peer()["grants"], 4);
}

#[test]
fn peer_aborts_if_it_cannot_meet_a_requirement() {
    let node = Node::start("[session]\nrequire-recovery = true\n");
    let output = session(&node, 45, &[]);
    // [SES-7] A client MUST abort the handshake if it does not meet a requirement.
    output.exited(2);
    assert!(output.err().contains("SES-7"));
    let commitment = "5a".repeat(32);
    session(&node, 45, &["--recovery", &commitment]).succeeded().json();
}

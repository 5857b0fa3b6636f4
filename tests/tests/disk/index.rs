//! A damaged index never causes a wrong response. The unit tests of the index flip 1,000 random bits; these run the whole node.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_spec::Status;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt, until};
use serde_json::Value;

/// The output of `cmtp VERB …/0x001:invoice-17 MORE…`.
fn invoice(node: &Node, home: &Home, verb: &str, more: &[&str]) -> String {
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let output =
        home.cmtp([&[verb, &node.url("0x001:invoice-17"), "--token", &token], more].concat());
    let text = if output.status.success() { output.stdout } else { output.stderr };
    String::from_utf8(text).unwrap().trim().to_owned()
}

/// The offsets at which the index file has the key.
fn offsets(node: &Node) -> Vec<usize> {
    let bytes = fs::read(node.data().join("index")).unwrap();
    (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"invoice-17")).collect()
}

/// Flips the bit that turns the key into `invoice-16`.
fn flip(node: &Node) {
    let file = OpenOptions::new().write(true).open(node.data().join("index")).unwrap();
    for at in offsets(node) {
        file.write_all_at(b"invoice-16", at as u64).unwrap();
    }
}

/// The exit code of `cmtpd journal check`, and the state of the index.
fn check(node: &Node, more: &[&str]) -> (Option<i32>, Value) {
    let output = node.cmtpd(&[&["journal", "check", "--json"], more].concat());
    let report = output.json();
    (output.status.code(), report["index"]["state"].clone())
}

async fn start(home: &Home) -> Node {
    let node = Node::start_logging("");
    assert_eq!(invoice(&node, home, "put", &["paid", "--if-absent"]), "version 1");
    until("the index file has the key", async || !offsets(&node).is_empty()).await;
    node
}

fn assert_is_paid(node: &Node, home: &Home) {
    assert_eq!(invoice(node, home, "get", &[]), "paid");
    assert!(invoice(node, home, "put", &["open", "--if-absent"]).starts_with("412"));
}

#[tokio::test]
async fn damage_while_the_node_is_down_is_reported_and_repaired() {
    let home = Home::new();
    let mut node = start(&home).await;
    assert_eq!(check(&node, &[]), (Some(0), "sound".into()));
    node.signal("TERM");
    node.wait();
    flip(&node);
    assert_eq!(check(&node, &[]), (Some(1), "damaged".into()));
    assert_eq!(check(&node, &["--index-only"]), (Some(1), "damaged".into()));
    node.restart();
    assert_is_paid(&node, &home);
    node.kill();
    assert_eq!(check(&node, &["--index-only"]), (Some(0), "sound".into()));
}

#[tokio::test]
async fn damage_while_the_node_runs_stops_it_until_a_restart() {
    let home = Home::new();
    let mut node = start(&home).await;
    // Other keys fill several pages, so that a start does not leave the invoice's page in memory.
    let (batch, token) = (home.file("batch"), node.grant(&home.did, &["--write", "0xS:**"]));
    let line = |number| format!("put a{number} x\nput z{number} x\n");
    fs::write(&batch, (0..400).map(line).collect::<String>()).unwrap();
    let output =
        home.cmtp(["batch", &node.url("0x001"), batch.to_str().unwrap(), "--token", &token]);
    output.succeeded();
    node.signal("TERM");
    node.wait();
    node.restart();
    let connection = Caller::new(&node).connect().await;
    flip(&node);
    let read = Request::new(Fqmn::parse("0xS:0x001:invoice-17").unwrap());
    // The node may close the connection before it sends the response.
    if let Ok(response) = connection.call(read).await {
        assert_eq!(response.status(), Status::INTERNAL_ERROR);
    }
    assert_eq!(node.wait().code(), Some(1));
    let log = node.log();
    assert!(log.contains("start the node again to rebuild the index"), "{log}");
    node.restart();
    assert_is_paid(&node, &home);
}

//! Graceful restarts under load: `cmtp bench` sees only new connections.

use std::collections::HashSet;
use std::fs::{self, File};
use std::process::Command;

use cmtp_tests::load::{Receipts, check};
use cmtp_tests::{Home, Node, Running, binary, until};
use serde_json::{Value, json};

#[tokio::test]
async fn load_continues_across_restarts() {
    let stops: usize = std::env::var("CMTP_ROUNDS").map_or(3, |it| it.parse().unwrap()).min(20);
    let mut node = Node::start("[journal]\nsegment-bytes = 4194304\n");
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let mut receipts = Receipts::new(home.file("receipts.jsonl"));
    let mut bench = Command::new(binary("cmtp"));
    bench
        .args(["bench", &node.url("0xSW:0x001"), "--write", "--in-flight", "64", "--json"])
        .args(["--seconds", "1800", "--token", &token, "--pin", &node.did, "--receipts"])
        .arg(receipts.path())
        .env("CMTP_HOME", home.file("."))
        .stdout(File::create(home.file("report.json")).unwrap());
    let mut bench = Running::start(&mut bench);
    let mut before = 0;
    for _ in 0..stops {
        // More responses than were in flight when the last node exited, so the load has reached
        // this one.
        receipts.reached(before + 100);
        node.signal("TERM");
        assert_eq!(node.wait().code(), Some(0), "a node that is told to stop ends in order");
        before = receipts.received().len();
        node.restart();
    }
    // A slot sends its next request after a response. Once each slot has a new response, no older
    // request is pending.
    receipts.reached(before + 100);
    let earlier = receipts.received().len();
    until("every slot is answered after the last restart", async || {
        let text = fs::read_to_string(receipts.path()).unwrap();
        let lines = text.lines().skip(earlier).filter_map(|it| serde_json::from_str(it).ok());
        let slots: HashSet<_> = lines.map(|it: Value| it["target"].to_string()).collect();
        slots.len() == 64
    })
    .await;
    let status = bench.interrupt();
    let report = fs::read(home.file("report.json")).unwrap();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!((status.code(), &report["errors"]), (Some(130), &json!({})), "{report}");
    assert!(report["reconnects"].as_u64().unwrap() >= stops as u64, "{report}");
    node.stop();
    let received = receipts.received();
    assert_eq!(received.len() as u64, report["requests"].as_u64().unwrap());
    let entries = check(&node, received, stops);
    println!("{stops} stops, {} answers, {} entries: {report}", received.len(), entries.len());
}

//! A single node that rebuilds its index from a journal with a damaged key.

use std::fs;
use std::path::PathBuf;

use cmtp_tests::{Fixture, Node, OutputExt, files, until};

const CONFIG: &str = "[journal]\nsegment-bytes = 1048576\n";

/// Writes `old` and `new` to a key, reads it, and stops the node without an index. Returns the file
/// with the keys, and the entries of the second write and of the read.
async fn stopped_after_two_writes() -> (Fixture, PathBuf, [usize; 2]) {
    let mut fixture = Fixture::start(CONFIG);
    let entry = |arguments: &[&str], target| {
        let arguments = [arguments, &["--json"]].concat();
        let response = fixture.call(target, &arguments).succeeded().json();
        usize::try_from(response["seal"]["r0"]["index"].as_u64().unwrap()).unwrap()
    };
    entry(&["--data", "old"], "0xSW:0x001:color");
    let entries = [entry(&["--data", "new"], "0xSW:0x001:color"), entry(&[], "0xS:0x001:color")];
    let filler = fixture.home.file("filler");
    fs::write(&filler, "x".repeat(400_000)).unwrap();
    for _ in 0..4 {
        fixture.succeeds(
            "call",
            "0xSW:0x001:filler",
            &["--data", &format!("@{}", filler.display())],
        );
    }
    let data = fixture.node.data().to_owned();
    until("the first file is a segment", async || !files(&data, &["entries"]).is_empty()).await;
    fixture.node.kill();
    fs::remove_file(data.join("index")).unwrap();
    (fixture, files(&data, &["keys"]).into_iter().min().unwrap(), entries)
}

/// Starts the node twice, to show that the first start leaves no index without the entry.
fn start_error(node: &Node) -> String {
    assert!(Node::try_start_in(node.data(), CONFIG, &[]).is_none());
    node.cmtpd(&["serve", "--listen", "127.0.0.1:0"]).exited(1).err()
}

#[tokio::test]
async fn a_node_does_not_serve_an_older_value_in_place_of_a_lost_one() {
    // [JRN-22]
    let (mut fixture, file, [write, read]) = stopped_after_two_writes().await;
    let intact = fs::read(&file).unwrap();
    let flipped = |entry: usize| {
        let mut bytes = intact.clone();
        bytes[64 * entry] ^= 1;
        bytes
    };
    let mut zeroed = intact.clone();
    zeroed[64 * write..][..64].fill(0);
    for damaged in [flipped(write), zeroed] {
        fs::write(&file, damaged).unwrap();
        let error = start_error(&fixture.node);
        assert!(error.contains(&format!("the key of journal entry {write} is damaged")), "{error}");
    }
    // No response depends on an earlier read.
    fs::write(&file, flipped(read)).unwrap();
    fixture.node.restart();
    assert_eq!(fixture.succeeds("get", "0x001:color", &[]), "new");
}

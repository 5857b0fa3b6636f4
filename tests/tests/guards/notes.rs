//! The node's own notes can't be removed from its journal undetected.

use std::fs;

use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_codec::journal::EncryptionKeys;
use cmtp_tests::load::{Caller, entries};
use cmtp_tests::{Home, Node, OutputExt};

#[tokio::test]
async fn both_auditors_find_a_note_whose_key_is_destroyed() {
    // [AUD-4] [ERA-8]
    let mut node = Node::start("");
    let connection = Caller::new(&node).connect().await;
    connection.call(Request::new(Fqmn::parse("0xS:echo").unwrap())).await.unwrap();
    // An erasure moves the log, so that the keys have their own file.
    let echoed = entries(&node).iter().find(|entry| entry["type"] == "exchange").cloned().unwrap();
    let erased = node.cmtpd(&["erase", "--redact", echoed["seal"].as_str().unwrap(), "--yes"]);
    erased.succeeded();
    node.kill();
    let path = node.data().join("journal/00000000000000000000.keys");
    let whole = fs::read(&path).unwrap();
    let verify = || {
        let data = node.data().to_str().unwrap();
        let output = Home::new().cmtp(["audit", "verify", data, "--pin", &node.did, "--json"]);
        (output.status.code(), output.out())
    };
    assert_eq!(verify().0, Some(0));
    for kind in ["opened", "keys", "config", "policy"] {
        let entries = entries(&node);
        let note = entries.iter().find(|entry| entry["type"] == kind).unwrap();
        let index = note["index"].as_u64().unwrap();
        let at = usize::try_from(index).unwrap() * EncryptionKeys::LENGTH;
        let mut keys = whole.clone();
        keys[at..at + 32].fill(0);
        fs::write(&path, keys).unwrap();
        let (code, said) = verify();
        assert_eq!(code, Some(4), "{kind}: {said}");
        assert!(said.contains("note-gone"), "{kind}: {said}");
        assert_eq!(node.cmtpd(&["journal", "check"]).status.code(), Some(1), "{kind}");
        fs::write(&path, &whole).unwrap();
    }
}

//! The example of an HTTP service identifies its callers.

use std::collections::BTreeMap;
use std::fs::{self, File};

use cmtp_tests::{python, root, stdout_of};
use serde_json::Value;

#[test]
fn http_example_agrees_with_the_vectors() {
    // [HTP-7] cmtp-spec/vectors/http-signature.json
    let vectors = root().join("cmtp-spec/vectors/http-signature.json");
    let text = fs::read_to_string(&vectors).unwrap();
    let mut peer = python();
    peer.arg(root().join("tests/peer/http_callers.py"));
    peer.arg(root().join("cmtp-client/examples/http_service.py"));
    peer.stdin(File::open(vectors).unwrap());
    let said: BTreeMap<String, Value> = serde_json::from_str(&stdout_of(&mut peer)).unwrap();
    let file: Value = serde_json::from_str(&text).unwrap();
    let groups = file["testGroups"].as_array().unwrap().iter();
    let tests = groups.flat_map(|group| group["tests"].as_array().unwrap());
    let tests = tests.filter_map(|test| Some((test, said.get(&test["tcId"].to_string())?)));
    let wrong: Vec<_> = tests.filter(|(test, said)| test["caller"] != **said).collect();
    assert!(said.len() > 20 && wrong.is_empty(), "{wrong:?}");
}

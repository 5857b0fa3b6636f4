//! The other verifiers of a claim: the offline page, and the specification's reader.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use cmtp_codec::claim::Claim;
use cmtp_tests::{Home, OutputExt, python, root, stdout_of};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

#[test]
fn the_command_and_the_page_agree_with_every_vector() {
    // [CLM-4] [CLM-5] [CLM-12]
    let vectors = fs::read(root().join("cmtp-spec/vectors/claim.json")).unwrap();
    let vectors: Value = serde_json::from_slice(&vectors).unwrap();
    let groups =
        vectors["testGroups"].as_array().unwrap().iter().filter(|it| it["type"] == "claim");
    let tests = Vec::from_iter(groups.flat_map(|it| it["tests"].as_array().unwrap()));
    assert!(tests.len() > 60);
    let home = Home::empty();
    let files = Vec::from_iter(tests.iter().map(|it| home.file(&format!("{}.claim", it["tcId"]))));
    let (mut cases, mut verdicts) = (Vec::new(), Vec::new());
    for (test, file) in tests.iter().zip(&files) {
        fs::write(file, HEXLOWER.decode(test["input"].as_str().unwrap().as_bytes()).unwrap())
            .unwrap();
        let pins =
            Vec::from_iter(test["pins"].as_array().unwrap().iter().filter_map(Value::as_str));
        let reader = test["reader"].as_str();
        let mut verify = home.command();
        verify.args(["verify", "--json"]).arg(file).args(pins.iter().flat_map(|it| ["--pin", it]));
        // The command always expects a reader.
        let own = Claim::from_bytes(&fs::read(file).unwrap().into()).map(|it| it.reader).ok();
        let output = verify
            .args(reader.or(own.as_deref()).iter().flat_map(|it| ["--for", it]))
            .output()
            .unwrap();
        let verdict = output.json()["verdict"].clone();
        let expected = match test["verdict"].as_str() {
            Some("authentic") => ("authentic", 0),
            Some("other-reader") => ("made for another reader", 4),
            Some(verdict) => (verdict, 5),
            None if verdict == "needs a newer version" => ("needs a newer version", 5),
            None => ("invalid", 4),
        };
        assert_eq!(
            (verdict.as_str().unwrap(), output.status.code().unwrap()),
            expected,
            "{}",
            test["comment"]
        );
        // Without the magic bytes, the page asks for one DID.
        if output.json()["kind"] == "claim" && !pins.is_empty() {
            cases.push((file, pins.join(", "), reader.unwrap_or_default()));
            verdicts.push(verdict);
        }
    }
    assert!(cases.len() > 60);
    assert_eq!(
        Vec::from_iter(in_chromium(&cases).iter().map(|it| it["verdict"].clone())),
        verdicts
    );
}

/// Returns what the page shows for each file, with its DIDs and its reader.
pub(super) fn in_chromium(cases: &[(&PathBuf, String, &str)]) -> Vec<Value> {
    let home = Home::empty();
    let (page, list) = (home.file("verify.html"), home.file("cases.json"));
    stdout_of(home.command().args(["verify", "--page"]).arg(&page));
    let cases = cases
        .iter()
        .map(|(file, node, reader)| json!({ "file": file, "node": node, "reader": reader }));
    fs::write(&list, Value::from_iter(cases).to_string()).unwrap();
    let script = root().join("tests/tests/page/offline.mjs");
    serde_json::from_str(&stdout_of(Command::new("node").args([&script, &page, &list]))).unwrap()
}

pub(super) fn in_python(file: &Path, pins: &[&str]) -> String {
    let mut reader = python();
    reader.arg("-B").arg(root().join("cmtp-spec/vectors/reader.py")).arg("verify").arg(file);
    stdout_of(reader.args(pins.iter().flat_map(|it| ["--pin", it])))
}

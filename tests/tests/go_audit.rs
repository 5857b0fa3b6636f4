//! Verifies a growing log with the code that verifies Go's checksum database (`tests/interop/go-audit`).

use std::collections::HashMap;
use std::process::{Command, Output};

use cmtp_codec::SigningKey;
use cmtp_codec::log::{NoteKind, VerifierKey};
use cmtp_tests::wire::Wire;
use cmtp_tests::{Home, Node, OutputExt, reserve_port, size, size_from};

#[tokio::test]
async fn go_verifies_a_log_under_load_and_rejects_a_changed_one() {
    // [LOG-1] [LOG-3] [LOG-4] [LOG-6] The Go verifier knows the C2SP formats and shares no code
    // with this project.
    let until: u64 = size_from("CMTP_LOG_ENTRIES", 1_000, 6_000);
    let port = reserve_port();
    let node = Node::start(&format!(
        "[http]
listen = \"127.0.0.1:{port}\"
[log]
interval-ms = 50"
    ));
    let key = Wire::connect(&node).await.log_key();
    let audit = Audit { url: format!("http://127.0.0.1:{port}/log/0"), key };
    node.checkpoint();
    let home = Home::new();
    // The duration outlasts the audit. The process is killed on drop.
    let load = home.bench(&node, ["--seconds", "600", "--in-flight", "256", "--verify", "64"]);
    let until = until.to_string();
    let inclusions = size(200, 1_000);
    let output = audit.run(&[
        "--until",
        &until,
        "--patience",
        "10m",
        "--inclusions",
        &inclusions.to_string(),
        "--sizes",
        "20",
    ]);
    drop(load);
    let said = output.out();
    let fault = output.err();
    assert!(output.status.success(), "{fault}");
    print!("{said}");
    let counts: HashMap<&str, u64> = said
        .split_whitespace()
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, count)| (name, count.parse().unwrap()))
        .collect();
    let size = counts["size"];
    assert!(size >= until.parse().unwrap());
    assert_eq!((counts["inclusions"], counts["sizes"], counts["pairs"]), (inclusions, 20, 190));
    assert!(counts["compared"] >= inclusions, "{said}");
    // A tree of more than 256 tiles has another level above the tile roots.
    let levels = u64::from((size - 1).ilog(256)) + 1;
    assert_eq!(counts["levels"], levels, "{said}");

    // Control: the same verifier, with one byte of one file changed in transit.
    // For some tree sizes, Go's library notices a changed tile only when it checks the proof.
    let bad_tile = ["inconsistent tile", "invalid transparency proof"];
    for (file, says) in [
        ("checkpoint", &["go-audit: checkpoint: "][..]),
        ("tile/0/", &bad_tile),
        ("tile/1/", &bad_tile),
        ("tile/entries/", &["go-audit: entry "]),
    ] {
        audit.refuses(&["--flip", file], says);
    }
    audit.refuses(&["--flip", "tile/63/"], &["nothing was changed"]);
    let other = SigningKey::from_seed(&[9; 32]).unwrap().public();
    let key = VerifierKey::new(audit.key.name(), NoteKind::Ed25519, other).unwrap();
    Audit { key, ..audit }.refuses(&[], &["go-audit: checkpoint: "]);
}

/// The Go verifier and its input.
struct Audit {
    url: String,
    key: VerifierKey,
}

impl Audit {
    fn run(&self, arguments: &[&str]) -> Output {
        let program =
            std::env::var_os("CMTP_GO_AUDIT").expect("run tests/run go-audit, which builds it");
        let key = self.key.to_string();
        let standing = ["--url", &self.url, "--key", &key];
        Command::new(program).args(standing).args(arguments).output().unwrap()
    }

    /// Asserts that the audit fails with one of these messages.
    fn refuses(&self, arguments: &[&str], says: &[&str]) {
        let output = self.run(&[&["--sizes", "1"], arguments].concat());
        let fault = output.err();
        assert!(!output.status.success(), "{arguments:?} was taken");
        assert!(says.iter().any(|it| fault.contains(it)), "{arguments:?}: {fault}");
    }
}

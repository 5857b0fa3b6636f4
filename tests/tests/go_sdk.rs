//! The Go module's own tests, which `tests/install` compiles.

use std::env;
use std::path::Path;
use std::process::Command;

use cmtp_tests::{root, stdout_of};

#[test]
fn go_module_agrees_with_the_vectors() {
    // [NAT-23] [NAT-24] [NAT-50] cmtp-spec/vectors/caller.json
    let target = env::var_os("CARGO_TARGET_DIR").expect("tests/run sets it");
    let mut tests = Command::new(Path::new(&target).join("go-sdk/tests"));
    let report = stdout_of(tests.arg("-test.v").current_dir(root().join("cmtp-client/sdk/go")));
    assert!(report.contains("--- PASS: TestVectors "), "{report}");
}

//! The program `cmtp`. Cargo builds it only for a package with an integration test, and the node's tests run it.

#![cfg(feature = "cli")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::process::Command;

#[test]
fn the_program_prints_the_version_of_its_package() {
    let output = Command::new(env!("CARGO_BIN_EXE_cmtp")).arg("--version").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with(concat!("cmtp ", env!("CARGO_PKG_VERSION"))), "{text}");
}

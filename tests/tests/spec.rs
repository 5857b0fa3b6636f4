//! The files that are generated from the specification are up to date.

use std::process::Command;

use cmtp_tests::{root, stdout_of};

#[test]
fn constants_and_tables_match_the_registry() {
    check("cmtp-spec/registry/generate.py");
}

#[test]
fn vectors_match_the_independent_reader() {
    check("cmtp-spec/vectors/make.py");
}

fn check(script: &str) {
    stdout_of(Command::new("python3").args([script, "--check"]).current_dir(root()));
}

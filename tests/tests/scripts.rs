//! The scripts that run the checks: `.ci/changed`, `tests/run` and `tests/lint/run`.

mod linters;

use std::fs;
use std::process::Command;

use cmtp_tests::{root, stdout_of};

#[test]
fn the_suites_name_each_module_once() {
    let all = fs::read_to_string(root().join("tests/tests/all.rs")).unwrap();
    let mut modules: Vec<_> =
        all.lines().filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).collect();
    // A suite's third argument is its list of modules.
    let print =
        r#"suite() { echo "$3"; }; eval "$(sed -n '/^suite unit/,/^suite scripts/p' tests/run)""#;
    let named = bash(print, "");
    let mut named: Vec<_> = named.split_whitespace().collect();
    modules.sort_unstable();
    named.sort_unstable();
    assert_eq!(named, modules, "add each module of all.rs to one suite in tests/run");
}

/// Runs a script in the root of the checkout, with `argument` as `$0`.
fn bash(script: &str, argument: &str) -> String {
    stdout_of(Command::new("bash").args(["-c", script, argument]).current_dir(root()))
}

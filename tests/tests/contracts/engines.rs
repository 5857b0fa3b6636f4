//! The two engines without a node. The checks are in `tests/src/bin/engines.rs`.

use std::process::Command;

use cmtp_tests::{binary, stdout_of};

use super::scene::has;

#[test]
fn both_give_the_same_results() {
    has(&stdout_of(Command::new(binary("engines")).arg("compare")), "equal on both engines");
}

#[test]
fn pooled_calls_are_isolated() {
    has(&stdout_of(Command::new(binary("engines")).arg("isolate")), "pooled calls found nothing");
}

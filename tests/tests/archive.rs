//! The archive in S3, with SeaweedFS. `tests/run fleet` has the longer tests.

use cmtp_tests::{OutputExt, python, root};

#[test]
fn an_archive_is_audited_erased_and_restored() {
    let test = root().join("tests/interop/fleet/test_archive.py");
    python().arg("-B").arg(test).arg("Basics").output().unwrap().succeeded();
}

#[test]
fn pruning_guards_the_only_copy() {
    let test = root().join("tests/interop/fleet/test_pruning.py");
    python().arg("-B").arg(test).arg("OnlyCopy").output().unwrap().succeeded();
}

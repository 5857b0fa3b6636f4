//! Data that earlier releases stored still opens: one archive for each format in `tests/compat`.

use std::fs;
use std::process::Command;

use cmtp_tests::wire::now;
use cmtp_tests::{CONTRACT_PRIORITY, binary, root, stdout_of};

#[test]
fn format_1_opens() {
    assert!(checks_passed(1) >= 64);
}

#[test]
fn format_2_opens() {
    // The archive's session and names expire in 2027, and some checks end with them.
    let least = if now() / 1_000_000 < 1_800_840_000 { 275 } else { 250 };
    assert!(checks_passed(2) >= least);
}

#[test]
fn every_archive_has_a_test() {
    let files = fs::read_dir(root().join("tests/compat")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| name.starts_with("format-")).count(), 2);
}

fn checks_passed(format: u32) -> u32 {
    let mut check = Command::new("env");
    check.args(CONTRACT_PRIORITY).arg(root().join("tests/compat/check"));
    let report = stdout_of(check.arg(binary("cmtp").parent().unwrap()).arg(format.to_string()));
    let count = report.lines().find_map(|line| line.strip_prefix("as it was: "));
    count.unwrap().trim_end_matches(" checks").parse().unwrap()
}

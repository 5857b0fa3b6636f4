//! The scripts that run the checks and make a release: `.ci/changed`, `tests/run`, `tests/lint/run` and
//! `cmtp-server/packaging/build`.

mod linters;
mod release;

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use cmtp_tests::{files, root, stdout_of};
use serde_json::Value;

#[test]
fn the_install_command_builds_shared_dependencies_once() {
    for (feature, is_full) in [("install", false), ("full", true)] {
        let [client, server] = ["cmtp-client", "cmtp-server"]
            .map(|it| tree(&format!("--package {it} --features {feature} --edges no-dev")));
        for optional in ["\nopentelemetry ", "\nwasmtime "] {
            assert_eq!(server.contains(optional), is_full, "{feature}: {optional}");
        }
        let server: HashSet<_> = server.lines().collect();
        let twice: BTreeSet<_> = client.lines().filter(|line| !server.contains(line)).collect();
        assert!(twice.is_empty(), "add the node's features of these to `{feature}`: {twice:#?}");
    }
}

#[test]
fn cargo_test_builds_no_wasmtime_and_no_dependency_twice() {
    let [run, test, workspace] = ["--edges=no-dev", "", "--workspace"].map(tree);
    assert!(!test.contains("\nwasmtime "));
    let only_in = |first: &str, second: &str| {
        let second: HashSet<_> = second.lines().collect();
        let lines = first.lines().filter(|line| !second.contains(line));
        BTreeSet::from_iter(lines.map(|line| line.split(' ').next().unwrap().to_owned()))
    };
    let hint = "give these equal features; see tests/features";
    assert_eq!(only_in(&run, &test), BTreeSet::new(), "{hint}");
    let optional = ["cmtp-contract", "cmtp-server", "cmtp-server-core"].map(str::to_owned);
    assert_eq!(only_in(&test, &workspace), BTreeSet::from(optional), "{hint}");
}

/// `tests/run` builds the tests of the default members, and a fixed list of test programs.
#[test]
fn each_test_is_in_one_of_the_two_builds() {
    let metadata = bash("cargo metadata --locked --no-deps --format-version 1", "");
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let members = metadata["workspace_default_members"].as_array().unwrap();
    let mut programs = BTreeSet::new();
    for package in metadata["packages"].as_array().unwrap() {
        for target in package["targets"].as_array().unwrap() {
            let name = target["name"].as_str().unwrap();
            let is_member = members.contains(&package["id"]);
            if target["kind"][0] == "test" {
                if !is_member || target["required-features"].is_array() {
                    programs.insert(format!("--test={name}"));
                }
            } else if !is_member {
                let folder = Path::new(target["src_path"].as_str().unwrap()).parent().unwrap();
                for file in files(folder, &["rs"]) {
                    let text = fs::read_to_string(&file).unwrap();
                    let has_tests = ["#[test]", "#[tokio::test"].iter().any(|it| text.contains(it));
                    assert!(!has_tests, "nothing runs the tests in {}", file.display());
                }
                assert_eq!(target["doctest"], false, "nothing runs the doc tests of {name}");
            }
        }
    }
    let listed = bash(r#"eval "$(grep ^programs= tests/run)"; echo "${programs[@]}""#, "");
    assert_eq!(BTreeSet::from_iter(listed.split_whitespace().map(str::to_owned)), programs);
}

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

#[test]
fn changed_paths_select_their_checks() {
    for (paths, expected) in [
        ("", "core rust"),
        ("cmtp-server/src/bin/cmtpd/mine.rs", "core errors:: mine:: reference:: rust"),
        ("cmtp-server/extensions/miner/src/new.rs", "core errors:: mine:: reference:: rust"),
        ("cmtp-client/jetstream/src/new.rs", "core errors:: nats reference:: rust"),
        ("docs/services/names.md\nCHANGELOG.md", "readme"),
        // A test reads this guide, and another module imports from this one.
        ("docs/identity/oidc.md", "oidc:: readme"),
        ("tests/tests/linearizability.rs", "cluster:: linearizability:: rules:: rust"),
        ("cmtp-server/tests/gateway/access.rs", "rules:: rust unit"),
        ("tests/lint/ruff.toml", "lint scripts::"),
        ("cmtp-server/src/bin/cmtpd/miner.rs", "everything"),
        ("cmtp-client/shared/view/Cargo.toml", "everything"),
        ("docs/services/names.md\ncmtp-codec/src/lib.rs", "everything"),
        ("Cargo.lock\ncmtp-client/mirror/src/log.js", "everything mirror"),
        ("a new file", "everything"),
    ] {
        let checks = bash(r#".ci/changed <<<"$0""#, paths);
        assert_eq!(Vec::from_iter(checks.lines()).join(" "), expected, "{paths}");
    }
}

#[test]
fn each_row_for_changed_paths_names_files_and_tests_that_exist() {
    let table = r#"shopt -s extglob; eval "$(sed -n '/^server=/,/^}/p' .ci/changed)"; "#;
    let used = r#"git ls-files | while read -r path; do suites "${path%.rs}/"; done | sort -u"#;
    let used = bash(&format!("{table}{used}"), "");
    let rows = bash(&format!("{table}declare -f suites | grep -c echo"), "");
    assert_eq!(used.lines().count().to_string(), rows.trim(), "a row matches no file");
    let suites = bash("tests/run --list", "");
    for word in used.split_whitespace() {
        let is_known = match word.split_once("::") {
            Some((module, _)) => root().join(format!("tests/tests/{module}.rs")).exists(),
            None => suites.lines().any(|line| line.split(' ').next() == Some(word)),
        };
        assert!(is_known, "{word}");
    }
}

/// Returns a line for each package with its features. With `--no-dedupe`, Cargo would take minutes.
fn tree(options: &str) -> String {
    bash("cargo tree --locked $0 --prefix none --format '{p} {f}'", options).replace(" (*)", "")
}

/// Runs a script in the root of the checkout, with `argument` as `$0`.
fn bash(script: &str, argument: &str) -> String {
    stdout_of(Command::new("bash").args(["-c", script, argument]).current_dir(root()))
}

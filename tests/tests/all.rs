//! Every integration test, in one program, so that it is linked once. `tests/run MODULE::` runs one module.

mod api;
mod apps;
mod archive;
mod attacks;
mod audit;
mod audit_stream;
mod bad_input;
mod batch;
mod claims;
mod cli;
mod cluster;
mod compat;
mod contracts;
mod crash;
mod crash_log;
mod decide;
mod disclose;
mod disk;
mod door;
mod drain;
mod duplex_apps;
mod e2e;
mod erase;
mod errors;
mod events;
mod examples;
mod fleet_commands;
mod go_audit;
mod go_sdk;
mod groups;
mod grpc;
mod guards;
mod identity;
mod irma;
mod issuer;
mod jetstream;
mod keys;
mod layout;
mod lifecycle;
mod linearizability;
mod log;
mod long_running;
mod manual;
mod mesh;
mod mine;
mod names;
mod nats;
mod nats_py;
mod oidc;
mod operator;
mod operator_json;
mod page;
mod parity;
mod personas;
mod pipeline;
mod policy;
mod policy_allow;
mod proofs;
mod providers;
mod readme;
mod reference;
mod restore;
mod retention;
mod retry;
mod revocation;
mod round_trips;
mod rules;
mod scripts;
mod sdk;
mod service;
mod service_accounts;
mod session;
mod session_peer;
mod spec;
mod standards;
mod state;
mod tamper;
mod teams;
mod terminal;
mod tls_files;
mod tunnel;
mod unlock;
mod users;
mod verdicts;
mod watch;
mod wire;
mod witness;
mod world;

/// Cargo ignores a file that no module declares, so its tests would never run.
#[test]
fn every_test_file_is_a_module() {
    let folder = cmtp_tests::root().join("tests/tests");
    assert!(check_modules(&folder, &folder.join("all.rs")) > 100);
}

/// Checks that `parent` declares each Rust file in `folder`, and so on below. Returns the number of files.
fn check_modules(folder: &std::path::Path, parent: &std::path::Path) -> usize {
    let mut count = 0;
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        if path.is_dir() {
            count += check_modules(&path, &path.with_extension("rs"));
        } else if path.extension().is_some_and(|it| it == "rs") && !PROGRAMS.contains(&name) {
            let line = format!("mod {name};");
            let source = std::fs::read_to_string(parent).unwrap_or_default();
            assert!(
                source.lines().any(|it| it.trim_start_matches("pub(crate) ") == line),
                "add `{line}` to {}",
                parent.display()
            );
            count += 1;
        }
    }
    count
}

/// The `[[test]]` targets in `Cargo.toml`.
const PROGRAMS: [&str; 2] = ["all", "fuzz_replay"];

//! Replays the fuzz seeds, made from the vectors, and all regressions through the fuzz targets' bodies.
//!
//! The bodies define the properties and panic on a violation. Each input's name is printed first.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, panic};

#[test]
fn message() {
    replay("message", cmtp_fuzz::message, 400);
}

#[test]
fn round_trip() {
    replay("round_trip", cmtp_fuzz::round_trip, 500);
}

#[test]
fn chain() {
    replay("chain", cmtp_fuzz::chain, 400);
}

#[test]
fn answer() {
    replay("answer", cmtp_fuzz::answer, 250);
}

#[test]
fn fqmn() {
    replay("fqmn", cmtp_fuzz::fqmn, 200);
}

#[test]
fn token() {
    replay("token", cmtp_fuzz::token, 300);
}

#[test]
fn stored() {
    replay("stored", cmtp_fuzz::stored, 120);
}

#[test]
fn audit() {
    replay("audit", cmtp_fuzz::audit, 120);
}

#[test]
fn envelope() {
    replay("envelope", cmtp_fuzz::envelope, 120);
}

#[test]
fn api() {
    replay("api", cmtp_fuzz::api, 180);
}

#[test]
fn mesh() {
    replay("mesh", cmtp_fuzz::mesh, 170);
}

#[test]
fn input() {
    replay("input", cmtp_fuzz::input, 90);
}

#[test]
fn signature() {
    replay("signature", cmtp_fuzz::signature, 80);
}

#[test]
fn timestamp() {
    replay("timestamp", cmtp_fuzz::timestamp, 170);
}

#[test]
fn claim() {
    replay("claim", cmtp_fuzz::claim, 70);
}

#[test]
fn inline() {
    replay("inline", cmtp_fuzz::inline, 150);
}

#[test]
fn mcp() {
    replay("mcp", cmtp_fuzz::mcp, 200);
}

#[test]
fn body() {
    replay("body", cmtp_fuzz::body, 190);
}

#[test]
fn summary() {
    replay("summary", cmtp_fuzz::summary, 15);
}

#[test]
fn summary_seeds_have_the_current_encoding() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for seed in write_seeds("summary", directory.path()) {
        let name = seed.file_name().expect("a file has a name").to_string_lossy();
        let calls = name.split('-').next().and_then(|count| count.parse::<usize>().ok());
        let data = fs::read(&seed).expect("a seed is a file that can be read");
        assert_eq!(cmtp_fuzz::summary_calls(&data), calls, "{name}");
    }
}

#[test]
fn filter() {
    replay("filter", cmtp_fuzz::filter, 60);
}

#[test]
fn listed() {
    replay("listed", cmtp_fuzz::listed, 150);
}

#[test]
fn tunnel() {
    replay("tunnel", cmtp_fuzz::tunnel, 16);
}

#[test]
fn mask() {
    replay("mask", cmtp_fuzz::mask, 200);
}

#[test]
fn record() {
    replay("record", cmtp_fuzz::record, 40);
}

#[test]
fn api_with_generated_paths() {
    // [HTP-15] [HTP-17] Servers disagree on these pieces, and most of all on their combinations.
    let pieces =
        r"a B / / . ; \ % %2F %5C %3B %3F %23 %2e %61 %252F %255C %253B %2561 %C3%89 %FF ~ 0x";
    let pieces: Vec<_> = pieces.split(' ').collect();
    // A linear congruential generator with a fixed seed, so that every run has the same paths.
    let mut state = 1_u64;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    for _ in 0..2_000 {
        let path: String = (0..=below(8)).map(|_| pieces[below(pieces.len())]).collect();
        cmtp_fuzz::api(format!("/{path}").as_bytes());
    }
}

/// Runs `body` on every input of `target`. Fails if there are fewer than `least` seeds.
fn replay(target: &str, body: fn(&[u8]), least: usize) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let seeds = write_seeds(target, directory.path());
    assert!(seeds.len() >= least, "{} seeds for {target}, and {least} are the least", seeds.len());
    let regressions = inputs(&Path::new(FUZZ).join("regressions").join(target));
    let mut failed = Vec::new();
    for input in seeds.iter().chain(&regressions) {
        let data = fs::read(input).expect("an input is a file that can be read");
        if panic::catch_unwind(|| body(&data)).is_err() {
            failed.push(input.file_name());
        }
    }
    assert!(failed.is_empty(), "{target} does not hold for {failed:?}");
}

/// Writes the seeds of `target` below `directory`, and returns their files.
fn write_seeds(target: &str, directory: &Path) -> Vec<PathBuf> {
    let written = Command::new("python3")
        .arg(Path::new(FUZZ).join("seeds.py"))
        .arg("--out")
        .args([directory, Path::new(target)])
        .status()
        .expect("python3 runs");
    assert!(written.success(), "seeds.py: {written}");
    inputs(&directory.join(target))
}

/// Returns the files in a directory, which may be missing.
fn inputs(directory: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(directory) else { return Vec::new() };
    let mut files: Vec<_> =
        entries.map(|entry| entry.expect("a directory can be listed").path()).collect();
    files.sort();
    files
}

const FUZZ: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz");

//! Checks that the node's modules import only from lower layers.

#![expect(clippy::expect_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::{Path, PathBuf};

/// The layers, from the top. Each row may import only from later rows.
const ORDER: &[&[&str]] = &[
    &["cluster", "shared_door", "witness"],
    &["doors"],
    &["node"],
    &["pipeline"],
    &["services"],
    &["storage"],
    &["config", "node_keys"],
    &["share"],
    &["clock", "descriptors", "limits", "pool", "refusal", "weak_map"],
];

#[test]
fn no_import_points_upwards() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let (mut problems, mut imports) = (Vec::new(), 0);
    for file in files(&sources) {
        let relative = file.strip_prefix(&sources).expect("the file is under src").to_owned();
        let part = relative.iter().next().and_then(|part| part.to_str()).expect("a name");
        let part = part.trim_end_matches(".rs");
        // The binaries, the re-exports and the tests may import anything.
        if part == "bin" || part == "lib" || relative.ends_with("tests.rs") {
            continue;
        }
        let Some(row) = row(part) else {
            problems.push(format!("{part} is missing from ORDER in {}", file!()));
            continue;
        };
        for other in imported(&fs::read_to_string(&file).expect("the source is UTF-8")) {
            imports += 1;
            if other != part && self::row(&other).is_none_or(|other| other <= row) {
                problems.push(format!("{} imports {other}", relative.display()));
            }
        }
    }
    assert!(imports > 100, "only {imports} imports were found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn quic_stays_in_its_door() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let importers = files(&sources).into_iter().filter(|file| {
        live(&fs::read_to_string(file).expect("the source is UTF-8"))
            .any(|it| it.contains("quinn::"))
    });
    let mut elsewhere: Vec<_> = importers
        .map(|file| file.strip_prefix(&sources).expect("the file is under src").to_owned())
        .filter(|relative| !relative.starts_with("doors/quic") && !relative.starts_with("bin"))
        .collect();
    elsewhere.sort();
    // The response's path to the caller. A second door would turn it into a trait.
    assert_eq!(elsewhere, [PathBuf::from("pipeline/outlet.rs")]);
}

fn row(part: &str) -> Option<usize> {
    ORDER.iter().position(|row| row.contains(&part))
}

/// Returns the top-level modules that a source file refers to.
fn imported(text: &str) -> Vec<String> {
    let after = |line: &str| {
        let paths = line.split("crate::").skip(1);
        let name = |path: &str| {
            path.split(|it: char| it != '_' && !it.is_alphanumeric()).next().map(str::to_owned)
        };
        paths.filter_map(name).collect::<Vec<_>>()
    };
    live(text).flat_map(after).collect()
}

/// Returns the lines of a source file, without comments and tests.
fn live(text: &str) -> impl Iterator<Item = &str> {
    let lines =
        text.lines().take_while(|line| !(line.starts_with("#[cfg(") && line.contains("test")));
    lines.filter(|line| !line.trim_start().starts_with("//"))
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("the directory is readable");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

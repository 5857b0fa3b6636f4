//! Imports run in one direction in the node and in the client. See `ARCHITECTURE.md`.

use std::fs;
use std::path::PathBuf;

use cmtp_tests::{files, root};

/// The node's modules. Each may import only those in later rows.
const SERVER: &[&[&str]] = &[
    &["cluster", "shared_door", "witness"],
    &["listeners"],
    &["node"],
    &["pipeline"],
    &["services"],
    &["storage"],
    &["config", "node_keys"],
    &["share"],
    &["clock", "descriptors", "limits", "pem", "pool", "refusal", "weak_map"],
];

/// The client's modules. Each may import only those in later rows.
const CLIENT: &[&[&str]] = &[
    &["door"],
    &["audit", "load", "service"],
    &["api"],
    &["connection"],
    &["session"],
    &["quic"],
    &["message"],
    &["trust"],
    &["identity"],
    &["clock", "home", "url"],
];

#[test]
fn server_imports_point_down() {
    check_order("cmtp-server/src", SERVER);
}

#[test]
fn client_imports_point_down() {
    check_order("cmtp-client/src", CLIENT);
}

#[test]
fn cli_helpers_import_no_command() {
    let is_helper = |it: &PathBuf| !it.starts_with("commands") && !it.ends_with("main.rs");
    let mut users = users_of("cmtp-client/src/bin/cmtp", "commands::");
    users.retain(is_helper);
    assert!(users.is_empty(), "{users:?}");
}

#[test]
fn quic_stays_in_its_listener() {
    let mut users = users_of("cmtp-server/src", "quinn::");
    users.retain(|path| !path.starts_with("listeners/quic"));
    // The outlet writes responses. It becomes a trait when there is a second transport.
    assert_eq!(users, [PathBuf::from("pipeline/outlet.rs")]);
}

fn check_order(directory: &str, order: &[&[&str]]) {
    let row_of = |module: &str| order.iter().position(|row| row.contains(&module));
    let (mut problems, mut imports) = (Vec::new(), 0);
    for Source { path, code } in sources(directory) {
        let module = path.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs");
        if module == "lib" {
            continue;
        }
        let Some(row) = row_of(module) else {
            problems.push(format!("{module} has no row in {}", file!()));
            continue;
        };
        for other in imported(&code) {
            imports += 1;
            if other != module && row_of(other).is_none_or(|other| other <= row) {
                problems.push(format!("{} imports crate::{other}", path.display()));
            }
        }
    }
    assert!(imports > 100, "only {imports} imports were found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// The first segment of each `crate::` path, also inside `crate::{…}`.
fn imported(code: &str) -> Vec<&str> {
    let paths = code.split("crate::").skip(1).flat_map(|path| match path.strip_prefix('{') {
        Some(group) => group.split('}').next().unwrap().split(',').map(str::trim).collect(),
        None => vec![path],
    });
    let names =
        paths.filter_map(|it| it.split(|it: char| it != '_' && !it.is_alphanumeric()).next());
    names.filter(|name| !name.is_empty()).collect()
}

fn users_of(directory: &str, text: &str) -> Vec<PathBuf> {
    sources(directory).filter(|it| it.code.contains(text)).map(|it| it.path).collect()
}

/// A source file without its comments and its test module.
struct Source {
    path: PathBuf,
    code: String,
}

/// The sources below a directory, except programs and files that hold only tests.
fn sources(directory: &str) -> impl Iterator<Item = Source> {
    let directory = root().join(directory);
    files(&directory, &["rs"]).into_iter().filter_map(move |file| {
        let path = file.strip_prefix(&directory).unwrap().to_owned();
        let mut modules = path.iter().map(|it| it.to_str().unwrap().trim_end_matches(".rs"));
        if modules.any(|module| ["bin", "testing", "tests"].contains(&module)) {
            return None;
        }
        let text = fs::read_to_string(&file).unwrap();
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
        Some(Source { path, code: lines.collect::<Vec<_>>().join("\n") })
    })
}

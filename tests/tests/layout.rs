//! Imports run in one direction within each crate. Cargo orders the crates. See `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use cmtp_tests::{files, root, source_folders};

const CORE: &str = "cmtp-server/core/src";
const DOOR: &str = "cmtp-client/door/src";

/// The crates in which no modules import each other in a circle, each with the prefix of those modules.
const WITHOUT_CIRCLES: [(&str, &str); 10] = [
    ("cmtp-client/core/src", ""),
    ("cmtp-server/store/src", ""),
    (CORE, ""),
    (CORE, "access::"),
    (CORE, "quic::"),
    (CORE, "service::"),
    (CORE, "upstream::"),
    ("cmtp-server/services/builtin/src", ""),
    ("cmtp-server/extensions/ops/src", ""),
    ("cmtp-server/extensions/gateway/src", ""),
];

#[test]
fn the_core_depends_on_no_service_or_extension() {
    let manifest = fs::read_to_string(root().join("cmtp-server/core/Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let dependencies = manifest["dependencies"].as_table().unwrap();
    assert!(dependencies.contains_key("cmtp-server-store"), "{dependencies:?}");
    for name in dependencies.keys().filter_map(|it| it.strip_prefix("cmtp-")) {
        let is_shared = root().join("cmtp-client/shared").join(name).is_dir();
        let is_below = ["spec", "codec", "client-core", "server-store"].contains(&name);
        assert!(is_shared || is_below, "the core depends on cmtp-{name}");
    }
}

#[test]
fn the_modules_of_a_folder_are_in_no_circle() {
    let mut count = 0;
    for (directory, prefix) in WITHOUT_CIRCLES {
        let imports = imports_within(directory, prefix);
        count += imports.values().flatten().count();
        let rest = without_leaves(imports);
        assert!(
            rest.is_empty(),
            "in {directory} {prefix}, these are in a circle, or import one: {rest:#?}"
        );
    }
    assert!(count > 100, "only {count} imports were found");
}

#[test]
fn a_fleets_node_does_not_import_the_uploads_that_drive_it() {
    let imports = imports_within("cmtp-server/node/src", "");
    assert!(imports["archive"].contains("fleet") && !imports["fleet"].contains("archive"));
}

#[test]
fn every_form_of_import_is_found() {
    for (code, expected) in [
        ("use crate::a::b::C;", "a::b::C"),
        ("use crate::{a::{b, c::D as E}, f};", "a::b a::c::D f"),
        ("use crate::a::{\n    self, B,\n};", "a::self a::B"),
        ("use super::super::a::B;", "x::a::B"),
        ("let it = super::a(crate::b::C);", "b::C x::y::a"),
        ("pub(crate) use self::a::B; pub(super) fn c() {}", ""),
    ] {
        assert_eq!(paths_in("x::y::z", code).join(" "), expected, "{code}");
    }
}

#[test]
fn each_folder_has_an_opening_comment() {
    for directory in source_folders() {
        for file in files(&directory, &["rs"]).iter().filter(|it| it.with_extension("").is_dir()) {
            assert!(fs::read_to_string(file).unwrap().starts_with("//! "), "{}", file.display());
        }
    }
}

#[test]
fn the_map_of_the_code_names_only_files_that_exist() {
    let all = Vec::from_iter(source_folders().iter().flat_map(|it| files(it, &["rs"])));
    let map = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let mut names = Vec::from_iter(map.split('`').filter(|it| it.ends_with(".rs")));
    assert!(names.len() > 50, "{names:?}");
    names.retain(|name| !all.iter().any(|file| file.ends_with(name)));
    assert!(names.is_empty(), "{names:?}");
}

#[test]
fn cli_helpers_import_no_command() {
    let is_helper = |it: &PathBuf| !it.starts_with("commands") && !it.ends_with("main.rs");
    let mut users = users_of("cmtp-client/src/bin/cmtp", "commands::");
    users.retain(is_helper);
    assert!(users.is_empty(), "{users:?}");
}

#[test]
fn code_that_runs_in_a_browser_has_no_call_that_panics_there() {
    // These compile for a browser, unlike Tokio's timers, so only a page that reaches one would show it.
    let panics = |line: &&str| {
        let is_call = ["SystemTime::now", "Timestamp::now", "Zoned::now", "process::id"]
            .iter()
            .any(|it| line.contains(it));
        is_call || line.contains("std::time::") && line.contains("Instant")
    };
    let native = ["evidence", "https", "identity/keyring", "load", "native", "service", "testing"];
    let mut count = 0;
    for Source { path, code } in
        sources("cmtp-client/core/src").chain(sources("cmtp-client/sdk/core/src"))
    {
        if !native.iter().any(|it| path.with_extension("").starts_with(it)) {
            count += 1;
            assert_eq!(code.lines().find(panics), None, "{}", path.display());
        }
    }
    assert!(count > 50, "{count}");
}

#[test]
fn quic_stays_in_its_module() {
    let mut users = users_of(CORE, "quinn::");
    users.retain(|path| !path.with_extension("").starts_with("quic"));
    // The outlet writes a response to a QUIC stream, or passes it to the HTTPS listener. Its writes grow the windows.
    users.sort();
    assert_eq!(users, ["pipeline/outlet.rs", "pipeline/windows.rs"].map(PathBuf::from));
}

#[test]
fn the_pipeline_imports_no_service() {
    let pipeline = sources(CORE).filter(|it| module_of(it).starts_with("pipeline"));
    let paths = BTreeSet::from_iter(pipeline.flat_map(|it| paths_in(&module_of(&it), &it.code)));
    assert!(paths.iter().any(|it| it.starts_with("service::plan::")), "{paths:?}");
    // NATS is the only service in the core's crate.
    assert!(!paths.iter().any(|it| it.starts_with("upstream::nats")), "{paths:?}");
}

#[test]
fn no_pipeline_type_has_methods_in_more_than_three_files() {
    let mut files: BTreeMap<String, BTreeSet<PathBuf>> = BTreeMap::new();
    for Source { path, code } in sources(CORE).filter(|it| module_of(it).starts_with("pipeline")) {
        for line in code.lines().filter(|line| line.starts_with("impl")) {
            let name = line
                .rsplit(" for ")
                .next()
                .unwrap()
                .split([' ', '<'])
                .find(|it| it.starts_with(char::is_uppercase));
            files.entry(name.unwrap().to_owned()).or_default().insert(path.clone());
        }
    }
    assert!(files.contains_key("Exchange"), "{files:?}");
    files.retain(|_, paths| paths.len() > 3);
    assert!(files.is_empty(), "{files:#?}");
}

#[test]
fn door_files_import_each_other_in_one_direction() {
    let mut files = BTreeMap::from_iter(sources(DOOR).map(|it| (module_of(&it), it.code)));
    files.remove("lib");
    // The file that a path leads to is its longest prefix that is a module.
    let file_of = |path: &String| {
        files.keys().filter(|it| format!("{path}::").starts_with(&format!("{it}::"))).max()
    };
    let mut imports = BTreeMap::new();
    for (module, code) in &files {
        let paths = paths_in(module, code);
        let children = files.keys().filter(|it| it.starts_with(&format!("{module}::")));
        imports
            .insert(module, BTreeSet::from_iter(paths.iter().filter_map(file_of).chain(children)));
    }
    assert!(imports.values().flatten().count() > 200, "{imports:?}");
    let imports = without_leaves(imports);
    assert!(imports.is_empty(), "these files are in a circle, or import one: {imports:#?}");
}

#[test]
fn the_http_mapping_uses_the_node_and_the_proofs_through_the_backend() {
    let names =
        |text| Vec::from_iter(users_of(DOOR, text).iter().map(|it| it.display().to_string()));
    let (mut channel, mut store) = (names("&Channel)"), names("ProofStore"));
    channel.extend(names("Channel,"));
    channel.retain(|it| !it.starts_with("upkeep"));
    let remote = ["remote", "relay", "removed", "routes"].map(|it| format!("backend/{it}.rs"));
    channel.retain(|it| it != "gateway.rs" && !remote.contains(it));
    store.retain(|it| {
        !["backend/remote.rs", "config.rs", "gateway.rs", "lib.rs", "mapping/https.rs", "proofs.rs"]
            .contains(&&**it)
    });
    assert!(channel.is_empty() && store.is_empty(), "{channel:?} {store:?}");
}

/// Removes the modules that import nothing of the rest, until only circles and their users remain.
fn without_leaves<T: Ord + Clone>(
    mut imports: BTreeMap<T, BTreeSet<T>>,
) -> BTreeMap<T, BTreeSet<T>> {
    while let Some((leaf, _)) =
        imports.iter().find(|(_, used)| used.iter().all(|it| !imports.contains_key(it)))
    {
        let leaf = leaf.clone();
        imports.remove(&leaf);
    }
    imports
}

/// The modules directly below `prefix`, each with the others that it or its submodules import.
fn imports_within(directory: &str, prefix: &str) -> BTreeMap<String, BTreeSet<String>> {
    let child = |path: &str| path.strip_prefix(prefix)?.split("::").next().map(str::to_owned);
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in sources(directory) {
        let module = module_of(&source);
        let Some(own) = child(&module) else { continue };
        let used = paths_in(&module, &source.code).into_iter().filter_map(|it| child(&it));
        imports.entry(own.clone()).or_default().extend(used.filter(|it| *it != own));
    }
    // The other names are items of the folder's own file.
    let modules = BTreeSet::from_iter(imports.keys().cloned());
    for used in imports.values_mut() {
        used.retain(|it| modules.contains(it));
    }
    assert!(modules.len() > 1, "{directory} {prefix} has no modules");
    imports
}

/// The paths that begin with `crate::` or `super::` in the code of `module`, from the crate's root.
fn paths_in(module: &str, code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for (at, start) in code.match_indices("crate::") {
        add_tree("", &code[at + start.len()..], &mut paths);
    }
    for (at, _) in code.match_indices("super::").filter(|(at, _)| !code[..*at].ends_with("::")) {
        let mut parents = Vec::from_iter(module.split_inclusive("::"));
        let mut rest = &code[at..];
        while let Some(after) = rest.strip_prefix("super::") {
            parents.pop();
            rest = after;
        }
        add_tree(&parents.concat(), rest, &mut paths);
    }
    paths
}

/// Adds the paths of the import tree at the start of `code`. Returns the code after the tree.
fn add_tree<'a>(prefix: &str, code: &'a str, paths: &mut Vec<String>) -> &'a str {
    let end = code.find(|it: char| !it.is_alphanumeric() && !"_:".contains(it));
    let (path, rest) = code.split_at(end.unwrap_or(code.len()));
    let path = [prefix, path].concat();
    let Some(mut rest) = rest.strip_prefix('{') else {
        paths.push(path);
        return rest;
    };
    loop {
        rest = rest.trim_start_matches([',', ' ', '\n']);
        if let Some(after) = rest.strip_prefix('}') {
            return after;
        }
        rest = add_tree(&path, rest, paths);
        rest = &rest[rest.find([',', '}']).unwrap()..];
    }
}

fn module_of(source: &Source) -> String {
    source.path.with_extension("").to_str().unwrap().replace('/', "::")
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

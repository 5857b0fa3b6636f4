//! Imports run in one direction in the node and in the client. See `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use cmtp_tests::{files, root};

/// The node's modules. Each may import only those in later rows.
const SERVER: &[&[&str]] = &[
    &["gateway"],
    &["fleet"],
    &["erasure"],
    &["cluster", "witness"],
    &["listeners"],
    &["node"],
    &["pipeline"],
    &["routes"],
    &["builtin"],
    &["upstream"],
    &["service"],
    &["access"],
    &["storage", "telemetry"],
    &["config", "node_keys"],
    &["share"],
    &["clock", "descriptors", "limits", "pool", "proxy", "refusal", "test_hooks", "weak_map"],
];

/// The modules of the node's gateway. Each may import only those in later rows.
const GATEWAY: &[&[&str]] = &[
    &["in_node", "standalone"],
    &["listener"],
    &["console"],
    &["site"],
    &["proofs"],
    &["in_process"],
    &["link"],
    &["access_log", "users"],
];

/// The node's folders in which no modules import each other in a circle.
const WITHOUT_CIRCLES: [&str; 8] =
    ["access", "builtin", "gateway", "listeners", "routes", "service", "storage", "upstream"];

/// The client's modules. Each may import only those in later rows.
const CLIENT: &[&[&str]] = &[
    &["door"],
    &["audit", "evidence", "load", "service"],
    &["archive"],
    &["api", "https"],
    &["connection"],
    &["session"],
    &["quic"],
    &["message"],
    &["trust"],
    &["identity"],
    &["home", "url"],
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
fn gateway_imports_point_down() {
    let row_of = |module: &str| {
        let row = GATEWAY.iter().position(|row| row.contains(&module));
        row.unwrap_or_else(|| panic!("{module} has no row in {}", file!()))
    };
    for (module, used) in imports_within("gateway") {
        for other in used {
            assert!(row_of(&other) > row_of(&module), "gateway::{module} imports {other}");
        }
    }
}

#[test]
fn the_modules_of_a_folder_are_in_no_circle() {
    let mut count = 0;
    for folder in WITHOUT_CIRCLES {
        let imports = imports_within(folder);
        count += imports.values().flatten().count();
        let rest = without_leaves(imports);
        assert!(rest.is_empty(), "in {folder}, these are in a circle, or import one: {rest:#?}");
    }
    assert!(count > 40, "only {count} imports were found");
}

#[test]
fn a_fleets_node_does_not_import_the_uploads_that_drive_it() {
    let imports = imports_within("node");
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
    for directory in ["cmtp-server/src", "cmtp-client/src"].map(|it| root().join(it)) {
        for file in files(&directory, &["rs"]).iter().filter(|it| it.with_extension("").is_dir()) {
            assert!(fs::read_to_string(file).unwrap().starts_with("//! "), "{}", file.display());
        }
    }
}

#[test]
fn the_map_of_the_code_names_only_files_that_exist() {
    let crates = ["cmtp-server/src", "cmtp-client/src", "tests/tests"];
    let all = Vec::from_iter(crates.iter().flat_map(|it| files(&root().join(it), &["rs"])));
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
fn quic_stays_in_its_listener() {
    let mut users = users_of("cmtp-server/src", "quinn::");
    users.retain(|path| !path.starts_with("listeners/quic"));
    // The outlet writes a response to a QUIC stream, or passes it to the HTTPS listener.
    assert_eq!(users, [PathBuf::from("pipeline/outlet.rs")]);
}

#[test]
fn the_pipeline_imports_no_service() {
    let pipeline = sources("cmtp-server/src").filter(|it| module_of(it).starts_with("pipeline"));
    let services = BTreeSet::from_iter(pipeline.flat_map(|it| paths_after("crate::", &it.code)));
    assert!(services.iter().any(|it| it.starts_with("service::plan::")), "{services:?}");
    for path in services {
        let is_service = ["builtin", "upstream"].iter().any(|it| path.starts_with(it));
        let is_allowed = ["builtin::names::Names", "upstream::peer::Links"].contains(&&*path);
        // An empty path is a group, which could hide any of the others.
        assert!(!path.is_empty() && (!is_service || is_allowed), "{path:?}");
    }
}

#[test]
fn no_pipeline_type_has_methods_in_more_than_three_files() {
    let mut files: BTreeMap<String, BTreeSet<PathBuf>> = BTreeMap::new();
    for Source { path, code } in
        sources("cmtp-server/src").filter(|it| module_of(it).starts_with("pipeline"))
    {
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
    let files =
        BTreeMap::from_iter(sources("cmtp-client/src/door").map(|it| (module_of(&it), it.code)));
    // The file that a path leads to is its longest prefix that is a module.
    let file_of = |path: &String| {
        files.keys().filter(|it| format!("{path}::").starts_with(&format!("{it}::"))).max()
    };
    let mut imports = BTreeMap::new();
    for (module, code) in &files {
        assert!(!code.contains("super::"), "{module} must import from crate::door");
        let mut paths = paths_after("crate::door::", code);
        let groups = code.split("crate::door::{").skip(1).map(|it| it.split('}').next().unwrap());
        paths.extend(groups.flat_map(|it| it.split(',')).map(|it| it.trim().to_owned()));
        let children = files.keys().filter(|it| it.starts_with(&format!("{module}::")));
        imports
            .insert(module, BTreeSet::from_iter(paths.iter().filter_map(file_of).chain(children)));
    }
    assert!(imports.values().flatten().count() > 50, "{imports:?}");
    let imports = without_leaves(imports);
    assert!(imports.is_empty(), "these files are in a circle, or import one: {imports:#?}");
}

#[test]
fn the_http_mapping_uses_the_node_and_the_proofs_through_the_backend() {
    let names = |text| {
        Vec::from_iter(
            users_of("cmtp-client/src/door", text).iter().map(|it| it.display().to_string()),
        )
    };
    let (mut channel, mut store) = (names("&Channel)"), names("ProofStore"));
    channel.extend(names("Channel,"));
    channel.retain(|it| !it.starts_with("upkeep"));
    let remote = ["remote", "relay", "removed", "routes"].map(|it| format!("backend/{it}.rs"));
    channel.retain(|it| it != "gateway.rs" && !remote.contains(it));
    store.retain(|it| {
        !["backend/remote.rs", "config.rs", "gateway.rs", "mapping/https.rs", "proofs.rs"]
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

/// The modules of one of the node's folders, each with the others that it or its submodules import.
fn imports_within(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let child = |path: &str| {
        let below = path.strip_prefix(folder)?.strip_prefix("::")?;
        below.split("::").next().map(str::to_owned)
    };
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in sources("cmtp-server/src") {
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
    assert!(modules.len() > 1, "{folder} has no modules");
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

/// The rest of each path that contains `prefix`, up to a group.
fn paths_after(prefix: &str, code: &str) -> Vec<String> {
    let is_end = |it: char| !it.is_alphanumeric() && !"_:".contains(it);
    code.split(prefix).skip(1).map(|it| it.split(is_end).next().unwrap().to_owned()).collect()
}

fn check_order(directory: &str, order: &[&[&str]]) {
    let row_of = |module: &str| order.iter().position(|row| row.contains(&module));
    let (mut problems, mut imports) = (Vec::new(), 0);
    for source in sources(directory) {
        let path = &source.path;
        let module = path.iter().next().unwrap().to_str().unwrap().trim_end_matches(".rs");
        if module == "lib" {
            continue;
        }
        let Some(row) = row_of(module) else {
            problems.push(format!("{module} has no row in {}", file!()));
            continue;
        };
        for used in paths_in(&module_of(&source), &source.code) {
            let other = used.split("::").next().unwrap();
            imports += 1;
            if other != module && row_of(other).is_none_or(|other| other <= row) {
                problems.push(format!("{} imports crate::{other}", path.display()));
            }
        }
    }
    assert!(imports > 100, "only {imports} imports were found");
    assert!(problems.is_empty(), "{}", problems.join("\n"));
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

//! Every MUST of the specification is cited by the code that obeys it and by a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use cmtp_tests::{files, root, source_folders};

#[test]
fn every_must_is_cited_by_code_and_by_a_test() {
    let rules = rules();
    assert!(rules.len() > 100, "only {} rules were found in cmtp-spec/spec", rules.len());
    let (code, tests) = citations();
    let known: BTreeSet<&str> = rules.keys().map(String::as_str).collect();
    let mut problems = Vec::new();
    for (rule, binds) in &rules {
        if *binds && !code.contains(rule) {
            problems.push(format!("{rule} is cited by no code"));
        }
        if *binds && !tests.contains(rule) {
            problems.push(format!("{rule} is cited by no test"));
        }
    }
    for cited in code.union(&tests) {
        if !known.contains(cited.as_str()) {
            problems.push(format!("{cited} is cited and stands in no chapter"));
        }
    }
    let binding = rules.values().filter(|binds| **binds).count();
    println!("{binding} rules bind now, {} come later or do not bind", rules.len() - binding);
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Returns each rule, and whether it has a MUST that applies in this version.
fn rules() -> BTreeMap<String, bool> {
    let mut rules = BTreeMap::new();
    for chapter in files(&root().join("cmtp-spec/spec"), &["md"]) {
        let text = fs::read_to_string(&chapter).expect("a chapter is text");
        for rule in text.split("- **[").skip(1) {
            let (id, rest) = rule.split_once("]**").expect("a rule's id ends");
            let rest = rest.split("\n\n").next().unwrap_or(rest);
            let binds = rest.contains("MUST") && !rest.contains("*(later)*");
            assert!(rules.insert(id.to_owned(), binds).is_none(), "{id} stands twice");
        }
    }
    rules
}

/// Returns the rules cited by code and the rules cited by tests.
fn citations() -> (BTreeSet<String>, BTreeSet<String>) {
    let (mut code, mut tests) = (BTreeSet::new(), BTreeSet::new());
    for sources in source_folders() {
        for file in files(&sources, &["rs"]) {
            let text = fs::read_to_string(&file).expect("a source is text");
            // The workspace directory may have any name.
            let place = file.strip_prefix(&sources).expect("a file of the folder");
            let is_test = file.ends_with("tests.rs")
                || place.components().any(|part| {
                    ["tests", "vectors", "simulation", "simulation.rs"]
                        .iter()
                        .any(|it| part.as_os_str() == *it)
                });
            let (live, test) = match text.find("\n#[cfg(test)]") {
                _ if is_test => ("", text.as_str()),
                Some(at) => text.split_at(at),
                None => (text.as_str(), ""),
            };
            code.extend(cited(live));
            tests.extend(cited(test));
        }
    }
    let folders = ["tests", "cmtp-server/tests"];
    for file in folders.iter().flat_map(|it| files(&root().join(it), &["rs", "py"])) {
        tests.extend(cited(&fs::read_to_string(&file).expect("a test is text")));
    }
    for file in files(&root().join("cmtp-spec/vectors"), &["json"]) {
        let text = fs::read_to_string(&file).expect("vectors are text");
        let vectors: serde_json::Value = serde_json::from_str(&text).expect("vectors are JSON");
        let notes = vectors["notes"].as_object().expect("vectors have notes");
        for rule in notes.values().flat_map(|note| note["rules"].as_array().into_iter().flatten()) {
            tests.insert(rule.as_str().expect("a rule is text").to_owned());
        }
    }
    (code, tests)
}

/// Returns the rule ids in square brackets, such as `[FRM-3]`. This example itself is not counted.
fn cited(text: &str) -> impl Iterator<Item = String> {
    text.split('[').skip(1).filter_map(|rest| {
        let (id, _) = rest.split_once(']')?;
        let (chapter, number) = id.split_once('-')?;
        let is_rule = chapter.len() == 3
            && chapter.bytes().all(|byte| byte.is_ascii_uppercase())
            && number.parse::<u8>().is_ok();
        is_rule.then(|| id.to_owned())
    })
}

//! One statement binds one name: `let (a, b) = (x, y);` is two statements.

use std::fs;
use std::process::Command;

use cmtp_tests::{OutputExt, root};

/// The tuple bindings in older code. This number may only fall.
const OLD: usize = 1_754;

#[test]
fn there_is_no_new_tuple_binding() {
    let mut git = Command::new("git");
    git.args(["ls-files", "--cached", "--others", "--exclude-standard", "*.rs"]);
    let paths = git.current_dir(root()).output().unwrap().succeeded().out();
    // Git also lists a file whose removal is not staged.
    let sources = paths.lines().filter_map(|path| fs::read_to_string(root().join(path)).ok());
    let found: usize = sources.map(|code| count(&code)).sum();
    assert!(
        found <= OLD,
        "{} new `let (a, b) = (x, y);`: write a `let` for each name. `git diff -G'let \\('` shows them",
        found - OLD
    );
    assert_eq!(found, OLD, "lower OLD in {} to {found}", file!());
}

#[test]
fn only_a_tuple_that_is_built_to_be_split_counts() {
    for (code, expected) in [
        ("let (a, b) = (x, y);", 1),
        ("    let (mut a, b) =\n        (f(x), || { y; });\nlet (c, d) = (1, 2);", 2),
        ("let (a, b): (u8, u8) = (1, 2);", 1),
        ("let (a, b) = f(x, y);", 0),
        ("let (a, b) = (x + y).overflowing_add(1);", 0),
        ("let (Some(a), Some(b)) = (x, y) else { return };", 0),
        ("// let (a, b) = (x, y);", 0),
    ] {
        assert_eq!(count(code), expected, "{code}");
    }
}

fn count(code: &str) -> usize {
    let starts = code.match_indices("let (").map(|(at, _)| code.split_at(at));
    let statements = starts.filter(|(before, _)| {
        let before = before.trim_end_matches(' ');
        before.is_empty() || before.ends_with('\n')
    });
    let values = statements.filter_map(|(_, statement)| statement.split_once('='));
    values.filter(|(_, value)| is_tuple(value.trim_start())).count()
}

/// Whether `code` starts with a parenthesis that closes at the end of the statement.
fn is_tuple(code: &str) -> bool {
    let mut depth = 0;
    for (at, character) in code.char_indices() {
        match character {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        if depth == 0 {
            return code[at..].starts_with(");");
        }
    }
    false
}

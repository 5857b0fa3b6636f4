//! The `--help` texts of `cmtp` and `cmtpd`.

use std::process::{Command, Stdio};

use crate::{OutputExt, binary};

/// A command and its help.
#[derive(Debug)]
pub struct Help {
    /// The words after the program's name, such as `["id", "new"]`.
    pub path: Vec<String>,
    /// The output of `--help`.
    pub text: String,
}

/// Runs a program in an empty environment, and returns its standard output.
///
/// # Panics
/// If it fails.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(binary(program));
    let output = command.args(arguments).env_clear().stdin(Stdio::null()).output();
    let output = output.expect("the program starts");
    let error = output.err();
    assert!(output.status.success(), "{program} {arguments:?}: {error}");
    output.out()
}

/// Returns the help of a program and of every subcommand, in the order that the help lists them.
pub fn all_help(program: &str) -> Vec<Help> {
    let (mut found, mut todo) = (Vec::new(), vec![Vec::<String>::new()]);
    while let Some(path) = todo.pop() {
        let mut arguments: Vec<&str> = path.iter().map(String::as_str).collect();
        arguments.push("--help");
        let text = run(program, &arguments);
        for (name, _summary) in commands(&text).into_iter().rev() {
            if name != "help" {
                todo.push(path.iter().cloned().chain([name]).collect());
            }
        }
        found.push(Help { path, text });
    }
    found
}

/// Returns the names and descriptions of the subcommands in a help text, under all of its headings.
pub fn commands(help: &str) -> Vec<(String, String)> {
    let headings = help.lines().filter_map(|line| line.strip_suffix(':'));
    let headings = headings
        .filter(|it| *it == "Commands" || it.ends_with(" commands") && it.split(' ').count() == 2);
    headings.flat_map(|heading| section(help, heading)).collect()
}

/// Parses a two-column section, such as `Commands:`, into names and descriptions.
pub fn section(help: &str, heading: &str) -> Vec<(String, String)> {
    let text = help.split(&format!("\n{heading}:\n")).nth(1).unwrap_or_default();
    let mut rows: Vec<(String, String)> = Vec::new();
    for line in text.lines().take_while(|line| !line.is_empty()) {
        let first = line.strip_prefix("  ").filter(|rest| !rest.starts_with(' '));
        match (first.and_then(|rest| rest.split_once("  ")), rows.last_mut()) {
            (Some((name, text)), _) => rows.push((name.to_owned(), text.trim().to_owned())),
            (None, Some((_, text))) => *text += &format!(" {}", line.trim()),
            (None, None) => panic!("the section {heading} does not start with a name: {line}"),
        }
    }
    rows
}

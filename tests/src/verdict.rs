//! The result of `cmtp audit verify`.

use std::path::Path;

use serde_json::{Value, json};

use crate::{Home, OutputExt};

/// The JSON output of an audit.
#[derive(Debug)]
pub struct Verdict(Value);

impl Verdict {
    /// Audits the data directory of the node `did`. `flags` are separated by spaces.
    ///
    /// # Panics
    /// If the audit does not reach a verdict.
    pub fn of(folder: &Path, did: &str, flags: &str) -> Self {
        let home = Home::empty();
        let mut command = home.command();
        command.args(["audit", "verify", "--json", "--pin", did]).arg(folder);
        let output = command.args(flags.split_whitespace()).output().expect("cmtp starts");
        let json = serde_json::from_slice(&output.stdout);
        Self(json.unwrap_or_else(|_| panic!("{}", output.err())))
    }

    /// Returns `INDEX KIND: TEXT` for each finding. There are none if the verdict is `sound`.
    ///
    /// The audit has the machine's clock, so it also passes if a node's fake clock was ahead.
    ///
    /// # Panics
    /// If the verdict contradicts the findings.
    pub fn findings(&self) -> Vec<String> {
        let line = |it: &Value| format!("{}: {}", place(it), it["text"].as_str().expect("a text"));
        let findings: Vec<_> = self.list("findings").map(line).collect();
        let passed = if self.0["reasons"] == json!(["future"]) { "consistent" } else { "sound" };
        let verdict = if findings.is_empty() { passed } else { "invalid" };
        assert_eq!(self.0["verdict"], verdict, "{:#}", self.0);
        findings
    }

    /// Asserts that there is exactly one finding, which starts with `start` and contains `part`.
    ///
    /// # Panics
    /// If that is not so.
    #[track_caller]
    pub fn assert_finds(&self, start: &str, part: &str) {
        let findings = self.findings();
        let is_expected = |it: &String| it.starts_with(start) && it.contains(part);
        assert!(
            matches!(&findings[..], [only] if is_expected(only)),
            "expected {start:?} with {part:?}, found {findings:#?}"
        );
    }

    /// Asserts that the verdict is `sound`.
    ///
    /// # Panics
    /// If it is not.
    #[track_caller]
    pub fn assert_sound(&self) {
        assert_eq!(self.findings(), [""; 0]);
    }

    /// Returns `INDEX KIND` for each write that was not checked.
    pub fn unchecked(&self) -> Vec<String> {
        self.list("unchecked").map(place).collect()
    }

    /// Returns a count by its name.
    ///
    /// # Panics
    /// If there is no such count.
    pub fn count(&self, name: &str) -> u64 {
        self.0["counts"][name].as_u64().expect("a count")
    }

    fn list(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.0[name].as_array().expect("a list").iter()
    }
}

fn place(item: &Value) -> String {
    format!("{} {}", item["index"], item["kind"].as_str().expect("a kind"))
}

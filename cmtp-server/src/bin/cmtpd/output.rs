//! The `--json` flag of every command that prints a result.

use std::fmt::Display;

use clap::Args;
use serde::Serialize;

use crate::terminal::print_line;

/// The format of a command's result.
///
/// With `--json`, standard output has only JSON: one document, or one per line for a list. Warnings
/// and errors go to standard error in either format, and the exit code is the same.
#[derive(Args, Clone, Copy)]
pub(crate) struct Output {
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Output {
    /// Prints `json` on one line with `--json`, and `text` otherwise.
    pub(crate) fn print(self, json: &impl Serialize, text: impl Display) -> anyhow::Result<()> {
        if self.json { print_json(json) } else { print_line(text) }
    }

    /// Returns whether `--json` is set, for a command whose text is not a single value.
    pub(crate) const fn is_json(self) -> bool {
        self.json
    }
}

/// Prints a JSON document on one line.
pub(crate) fn print_json(json: &impl Serialize) -> anyhow::Result<()> {
    print_line(serde_json::to_string(json)?)
}

//! Bodies and values on the command line.

use anyhow::{Context, bail};
use clap::Args;
use cmtp_spec::limits;

use crate::terminal;

/// The value of `cmtp put`, or the event of `cmtp pub`.
///
/// Scripts pass other people's text here, so it never names a file.
#[derive(Args)]
pub(crate) struct Text {
    /// The data, or @- to read it from standard input. Any other text that starts with @ is rejected,
    /// unless it follows --.
    #[arg(allow_hyphen_values = true, required_unless_present = "data_raw")]
    pub(crate) text: Option<String>,
    /// Use this text as it is, even if it starts with @ or looks like an option.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, conflicts_with = "text")]
    data_raw: Option<String>,
}

impl Text {
    pub(crate) fn read(&self) -> anyhow::Result<Vec<u8>> {
        // Scripts write `-- "$text"` so that no text can change what a command does.
        let is_literal = std::env::args_os().rev().skip(1).any(|it| it == "--");
        match self.text.as_deref() {
            Some(text) if is_literal => Ok(text.into()),
            Some("@-") => terminal::read_in(limits::BODY_CEILING),
            Some(text) if text.starts_with('@') => bail!(
                "the text starts with @; to send it as it is, pass --data-raw TEXT; to send a file, \
                 pass @- < FILE"
            ),
            text => Ok(text.or(self.data_raw.as_deref()).context("no text was given")?.into()),
        }
    }
}

/// Reads the value of `--data` as curl does: text, `@FILE`, or `@-` for standard input.
pub(crate) fn read_data(typed: &str, max: u64) -> anyhow::Result<Vec<u8>> {
    match typed.strip_prefix('@') {
        Some("-") => terminal::read_in(max),
        Some(path) => terminal::read_file(path, max),
        None => Ok(typed.into()),
    }
}

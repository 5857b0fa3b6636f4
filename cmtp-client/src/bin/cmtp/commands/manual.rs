//! What is made from the command line's own definition: manual pages and completions.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Command};
use cmtp_client::manual::{self, Shell};

use crate::exit::{Exit, Outcome};
use crate::terminal;

/// Write the manual: a page for each command.
///
/// With a directory, which is made where it is not there, each command's page becomes a file in it, such
/// as cmtp-call.1. Without one, the page of cmtp itself goes to standard output.
///
///   cmtp man ~/.local/share/man/man1      # then: man cmtp-call
///   cmtp man | man -l -                   # look at one page without keeping it
///
/// Exit codes: 0, or 2 where the directory can't be written.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Manual {
    /// Directory for the pages.
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
}

/// Print completions for a shell.
///
///   cmtp completions bash > ~/.local/share/bash-completion/completions/cmtp
///   cmtp completions zsh > ~/.zfunc/_cmtp      # a directory of $fpath
///   cmtp completions fish > ~/.config/fish/completions/cmtp.fish
///
/// A new shell has them.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Completions {
    /// The shell.
    shell: Shell,
}

impl Manual {
    pub(crate) fn run(self, mut command: Command) -> Outcome {
        command.build();
        match self.directory {
            Some(directory) => manual::write_pages(&command, &directory)
                .with_context(|| directory.display().to_string())?,
            None => terminal::write_out(&manual::page(&command).1)?,
        }
        Ok(Exit::Success)
    }
}

impl Completions {
    pub(crate) fn run(self, mut command: Command) -> Outcome {
        terminal::write_out(&manual::completions(self.shell, &mut command))?;
        Ok(Exit::Success)
    }
}

//! Manual pages and shell completions, generated from the command definitions.

use std::path::PathBuf;

use clap::{Args, Command};
use cmtp_base::man_command;
use cmtp_client::manual::{self, Shell};

use crate::exit::{Exit, Outcome};
use crate::terminal;

/// Generate a manual page for each command.
///
/// With a directory, which is created if needed, writes one file per command, such as cmtp-call.1.
/// Without one, prints the page of cmtp itself.
///
///   cmtp man ~/.local/share/man/man1      # then: man cmtp-call
///   cmtp man | man -l -                   # view one page without saving it
///
/// Exit codes: 0 success, 2 the directory is not writable.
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
/// They take effect in a new shell.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Completions {
    /// Shell to generate them for.
    shell: Shell,
}

impl Manual {
    pub(crate) fn run(self, command: Command) -> Outcome {
        terminal::write_out(
            &man_command::run(command, self.directory).map_err(anyhow::Error::from)?,
        )?;
        Ok(Exit::Success)
    }
}

impl Completions {
    pub(crate) fn run(self, mut command: Command) -> Outcome {
        terminal::write_out(&manual::completions(self.shell, &mut command))?;
        Ok(Exit::Success)
    }
}

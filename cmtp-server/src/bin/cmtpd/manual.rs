//! Manual pages and shell completions, generated from the command-line definition.

use std::path::PathBuf;

use clap::{Args, Command};
use cmtp_base::man_command;
use cmtp_client::manual::{self, Shell};

use crate::terminal::write_out;

/// Generate the manual pages.
///
/// With a directory, writes one page per command, such as cmtpd-serve.1. The directory is created
/// if it is missing. Without one, prints the page of cmtpd itself.
///
///   cmtpd man ~/.local/share/man/man1      # then: man cmtpd-serve
///   cmtpd man | man -l -                   # read the main page without installing it
///
/// Exit codes: 0 on success; 1 if the directory can't be written.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Manual {
    /// Directory to write the pages to.
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
}

/// Print a shell completion script.
///
///   cmtpd completions bash > ~/.local/share/bash-completion/completions/cmtpd
///   cmtpd completions zsh > ~/.zfunc/_cmtpd      # a directory in $fpath
///   cmtpd completions fish > ~/.config/fish/completions/cmtpd.fish
///
/// Start a new shell to load the completions.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Completions {
    /// Shell to generate the script for.
    shell: Shell,
}

impl Manual {
    pub(crate) fn run(self, command: Command) -> anyhow::Result<()> {
        write_out(&man_command::run(command, self.directory)?)
    }
}

impl Completions {
    pub(crate) fn run(self, mut command: Command) -> anyhow::Result<()> {
        write_out(&manual::completions(self.shell, &mut command))
    }
}

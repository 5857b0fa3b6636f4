//! The `man` command that both programs have.

use std::path::{Path, PathBuf};
use std::{fs, io};

use clap::Command;

use crate::manual::page;

/// Runs a program's `man` command, and returns its output. That is the program's own page, or
/// nothing if all pages are written to `folder`.
///
/// # Errors
/// [`PagesError`] names the folder.
pub fn run(mut command: Command, folder: Option<PathBuf>) -> Result<Vec<u8>, PagesError> {
    command.build();
    let Some(folder) = folder else { return Ok(page(&command).1) };
    write_pages(&command, &folder).map_err(|source| PagesError { folder, source })?;
    Ok(Vec::new())
}

/// An error in writing manual pages.
#[derive(Debug, thiserror::Error)]
#[error("{}", folder.display())]
pub struct PagesError {
    folder: PathBuf,
    source: io::Error,
}

/// Writes the manual pages of `command` and its subcommands to `folder`, creating it if needed.
fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    write_recursively(command, folder)
}

fn write_recursively(command: &Command, folder: &Path) -> io::Result<()> {
    let (name, text) = page(command);
    fs::write(folder.join(name), text)?;
    let commands = command.get_subcommands().filter(|command| command.get_name() != "help");
    commands.into_iter().try_for_each(|command| write_recursively(command, folder))
}

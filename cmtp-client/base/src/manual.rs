//! What programs say of themselves, made from the definition of their command line: help, manual pages, completions.

use std::path::Path;
use std::{env, fs, io};

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory, Parser};
pub use clap_complete::Shell;
use clap_mangen::Man;

/// Reads the command line; what it says in answer to a wrong one, or to `--help`, ends the program.
///
/// An environment variable that is set but empty counts as unset.
pub fn parse<P: Parser>() -> P {
    let mut matches = without_empty_variables(command::<P>()).get_matches();
    P::from_arg_matches_mut(&mut matches)
        .unwrap_or_else(|error| error.format(&mut command::<P>()).exit())
}

/// The definition, whose texts are as wide as the terminal and not as the source.
pub fn command<P: CommandFactory>() -> Command {
    flowing(P::command())
}

/// Writes the page of `command` into `folder`, which is made, and those of the commands under it.
///
/// # Errors
/// What the disk says.
pub fn write_pages(command: &Command, folder: &Path) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    write_under(command, folder)
}

fn write_under(command: &Command, folder: &Path) -> io::Result<()> {
    let (name, text) = page(command);
    fs::write(folder.join(name), text)?;
    let commands = command.get_subcommands().filter(|command| command.get_name() != "help");
    commands.into_iter().try_for_each(|command| write_under(command, folder))
}

/// The name of a command's page, and its text.
pub fn page(command: &Command) -> (String, Vec<u8>) {
    let program = command.get_bin_name().unwrap_or(command.get_name());
    let program = program.split(' ').next().unwrap_or_default();
    // The version stands where the date would, so that the same program always makes the same pages.
    let version = format!("{program} {}", env!("CARGO_PKG_VERSION"));
    let page = Man::new(command.clone()).date(version).source("CMTP");
    let mut text = Vec::new();
    // Memory takes whatever is written.
    let _infallible = page.render(&mut text);
    (page.get_filename(), text)
}

/// What completes the command line in a shell.
pub fn completions(shell: Shell, command: &mut Command) -> Vec<u8> {
    let mut script = Vec::new();
    let name = command.get_name().to_owned();
    clap_complete::generate(shell, command, name, &mut script);
    script
}

fn without_empty_variables(command: Command) -> Command {
    let unless_empty = |argument: Arg| {
        let value = argument.get_env().and_then(env::var_os);
        if value.is_some_and(|value| value.is_empty()) { argument.env(None) } else { argument }
    };
    command.mut_args(unless_empty).mut_subcommands(without_empty_variables)
}

fn flowing(mut command: Command) -> Command {
    if let Some(about) = command.get_about().map(paragraphs) {
        command = command.about(about);
    }
    if let Some(about) = command.get_long_about().map(paragraphs) {
        command = command.long_about(about);
    }
    command.mut_args(flowing_argument).mut_subcommands(flowing)
}

fn flowing_argument(mut argument: Arg) -> Arg {
    if let Some(help) = argument.get_long_help().map(paragraphs) {
        argument = argument.long_help(help);
    }
    argument
}

/// A text whose lines go on until a paragraph ends. Examples and tables, which are indented, stay as they are.
fn paragraphs(text: &StyledStr) -> String {
    let text = text.ansi().to_string();
    let mut flowing = String::with_capacity(text.len());
    let mut goes_on = false;
    for line in text.lines() {
        let is_prose = line.starts_with(|first: char| !first.is_whitespace());
        if !flowing.is_empty() {
            flowing.push(if goes_on && is_prose { ' ' } else { '\n' });
        }
        flowing += line;
        goes_on = is_prose;
    }
    flowing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paragraph_is_as_wide_as_the_terminal() {
        let text = "Start the\nnode.\n\nIt says\nwhere:\n\n  cmtpd serve\n  cmtpd serve --log json\n\nExit codes: 0,\nor 1.";
        let flowing = "Start the node.\n\nIt says where:\n\n  cmtpd serve\n  cmtpd serve --log json\n\nExit codes: 0, or 1.";
        assert_eq!(paragraphs(&text.into()), flowing);
    }
}

//! Help, manual pages and shell completions, generated from a command-line definition.

use std::env;

use clap::builder::StyledStr;
use clap::{Arg, ArgMatches, Command, CommandFactory, Parser};
pub use clap_complete::Shell;
use clap_mangen::Man;

/// Parses the command line. Exits the process on a usage error or after printing `--help`.
///
/// An environment variable that is set but empty counts as unset.
pub fn parse<P: Parser>() -> P {
    parse_with(command::<P>())
}

/// Like [`parse`], with a changed copy of the result of [`command`].
pub fn parse_with<P: Parser>(changed: Command) -> P {
    parse_with_matches(changed).0
}

/// Like [`parse_with`], and also returns the arguments by their names.
pub fn parse_with_matches<P: Parser>(changed: Command) -> (P, ArgMatches) {
    let matches = without_empty_variables(changed).get_matches();
    let parsed = P::from_arg_matches(&matches);
    (parsed.unwrap_or_else(|error| error.format(&mut command::<P>()).exit()), matches)
}

/// Returns the command-line definition, with help texts that wrap at the terminal's width.
pub fn command<P: CommandFactory>() -> Command {
    reflow(P::command())
}

/// Lists the subcommands of `command` under headings in its help. `groups` has each heading with the names below it.
pub fn with_headings(command: Command, groups: &[(&str, &[&'static str])]) -> Command {
    let style = command.get_styles().get_header();
    let mut template = "{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in groups {
        let listed = names.iter().enumerate().filter_map(|(order, name)| {
            let about =
                command.find_subcommand(name)?.get_about().map(paragraphs).unwrap_or_default();
            Some(Command::new(name).about(about).display_order(order))
        });
        let mut list = Command::new("")
            .subcommands(listed)
            .disable_help_subcommand(true)
            .help_template("{subcommands}");
        template += &format!("{style}{heading}:{style:#}\n{}\n", list.render_help().ansi());
    }
    template += &format!("{style}Options:{style:#}\n{{options}}{{after-help}}");
    command.help_template(template)
}

/// Returns the file name and the contents of a command's manual page.
pub fn page(command: &Command) -> (String, Vec<u8>) {
    let program = command.get_bin_name().unwrap_or(command.get_name());
    let program = program.split(' ').next().unwrap_or_default();
    // The version replaces the date, so that the pages are reproducible.
    let version = format!("{program} {}", env!("CARGO_PKG_VERSION"));
    let page = Man::new(command.clone()).date(version).source("CMTP");
    let mut text = Vec::new();
    // Writing to a `Vec` can't fail.
    let _infallible = page.render(&mut text);
    (page.get_filename(), text)
}

/// Generates the completion script for `shell`.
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

fn reflow(mut command: Command) -> Command {
    if let Some(about) = command.get_about().map(paragraphs) {
        command = command.about(about);
    }
    if let Some(about) = command.get_long_about().map(paragraphs) {
        command = command.long_about(about);
    }
    command.mut_args(reflow_argument).mut_subcommands(reflow)
}

fn reflow_argument(mut argument: Arg) -> Arg {
    if let Some(help) = argument.get_long_help().map(paragraphs) {
        argument = argument.long_help(help);
    }
    argument
}

/// Joins the lines of each paragraph. Indented lines, such as examples and tables, are unchanged.
fn paragraphs(text: &StyledStr) -> String {
    let text = text.ansi().to_string();
    let mut joined = String::with_capacity(text.len());
    let mut in_paragraph = false;
    for line in text.lines() {
        let is_prose = line.starts_with(|first: char| !first.is_whitespace());
        if !joined.is_empty() {
            joined.push(if in_paragraph && is_prose { ' ' } else { '\n' });
        }
        joined += line;
        in_paragraph = is_prose;
    }
    joined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_paragraph_are_joined() {
        let text = "Start the\nnode.\n\nIt says\nwhere:\n\n  cmtpd serve\n  cmtpd serve --log json\n\nExit codes: 0,\nor 1.";
        let joined = "Start the node.\n\nIt says where:\n\n  cmtpd serve\n  cmtpd serve --log json\n\nExit codes: 0, or 1.";
        assert_eq!(paragraphs(&text.into()), joined);
    }
}

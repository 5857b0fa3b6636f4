//! What goes to the terminal, and what comes from standard input.

use std::env;
use std::fmt;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::Context;
use clap::ColorChoice;
use cmtp_client::Style;
pub(crate) use cmtp_client::printable;
use terminal_size::{Width, terminal_size_of};

/// Whether what goes to `stream` has colours: as was asked for, else where it is a terminal that shows them and nobody set
/// `NO_COLOR` (<https://no-color.org>).
pub(crate) fn style(stream: &impl IsTerminal, color: ColorChoice) -> Style {
    let is_set = |name| env::var_os(name).is_some_and(|value| !value.is_empty());
    let is_dumb = env::var_os("TERM").is_some_and(|term| term == "dumb");
    let is_wanted = match color {
        ColorChoice::Always => true,
        ColorChoice::Never => false,
        ColorChoice::Auto => stream.is_terminal() && !is_set("NO_COLOR") && !is_dumb,
    };
    if is_wanted { Style::Coloured } else { Style::Plain }
}

/// A tree as it fits `stream`, where that is a terminal; what is piped stays as it is.
pub(crate) fn fitted(stream: &impl AsFd, tree: String) -> String {
    match terminal_size_of(stream) {
        Some((Width(columns), _)) => cmtp_client::fit(&tree, columns.into()),
        None => tree,
    }
}

/// Writes to standard output; a reader that went away is no error.
pub(crate) fn write_out(bytes: &[u8]) -> anyhow::Result<()> {
    write_on(bytes).map(drop)
}

/// Writes to standard output. Whether somebody still reads it: who follows a stream need not go on where nobody does.
pub(crate) fn write_on(bytes: &[u8]) -> anyhow::Result<bool> {
    let mut out = io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => written.context("standard output").map(|()| true),
    }
}

/// Writes a line to standard error, as `eprintln!` does, which panics where nobody reads it any more.
macro_rules! say {
    ($($text:tt)*) => {
        $crate::terminal::write_error(format_args!($($text)*))
    };
}
pub(crate) use say;

/// What [`say!`] does: where nobody reads standard error, or its disk is full, there is nobody to tell.
pub(crate) fn write_error(line: fmt::Arguments<'_>) {
    let _nobody_reads = writeln!(io::stderr().lock(), "{line}");
}

/// A body on its way to standard output, perhaps in parts.
///
/// On a terminal it ends with its line, and what is no text is only spoken of: it could draw there what it liked.
pub(crate) struct BodyOut {
    is_terminal: bool,
    ends_line: bool,
}

impl BodyOut {
    pub(crate) fn new() -> Self {
        Self { is_terminal: io::stdout().is_terminal(), ends_line: true }
    }

    /// Writes a part. Whether somebody still reads it.
    pub(crate) fn write(&mut self, part: &[u8]) -> anyhow::Result<bool> {
        if self.is_terminal {
            if !is_text(part) {
                say!("cmtp: {} bytes that are no text; to have them: cmtp … > FILE", part.len());
                self.ends_line = true;
                return Ok(true);
            }
            self.ends_line = part.ends_with(b"\n");
        }
        write_on(part)
    }

    /// Ends the line that the last part left open.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        if self.ends_line { Ok(()) } else { write_out(b"\n") }
    }
}

/// Whether a terminal shows this as it is meant. A character may be cut at either end, where it is a part of a stream.
fn is_text(bytes: &[u8]) -> bool {
    let cut = bytes.iter().take(3).take_while(|&&byte| byte & 0xC0 == 0x80).count();
    let text = match std::str::from_utf8(&bytes[cut..]) {
        Ok(text) => text,
        Err(error) if error.error_len().is_some() => return false,
        Err(error) => str::from_utf8(&bytes[cut..cut + error.valid_up_to()]).unwrap_or_default(),
    };
    !text.chars().any(|character| character.is_control() && !"\t\r\n".contains(character))
}

/// Writes a line to standard output.
pub(crate) fn write_line(text: &str) -> anyhow::Result<()> {
    write_out(format!("{text}\n").as_bytes())
}

/// All of standard input, up to `max` bytes.
pub(crate) fn read_in(max: u64) -> anyhow::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(max.saturating_add(1))
        .read_to_end(&mut bytes)
        .context("standard input")?;
    if bytes.len() as u64 > max {
        anyhow::bail!("standard input has more than {max} bytes");
    }
    Ok(bytes)
}

/// A file, up to `max` bytes.
pub(crate) fn read_file(path: &str, max: u64) -> anyhow::Result<Vec<u8>> {
    let read = || -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().with_context(|| format!("can't read {path}"))?;
    if bytes.len() as u64 > max {
        anyhow::bail!("{path} has more than {max} bytes");
    }
    Ok(bytes)
}

/// Fails where a file can't be made for want of a directory: before anything is sent whose answer it is to hold.
pub(crate) fn check_folder(option: &str, path: &Path) -> anyhow::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    match folder.filter(|folder| !folder.is_dir()) {
        Some(missing) => anyhow::bail!(
            "{option} {}: there is no directory {}; make it first",
            path.display(),
            missing.display()
        ),
        None => Ok(()),
    }
}

/// What a person answers to a yes-or-no question; `None` where nobody can be asked.
pub(crate) fn ask(question: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return None;
    }
    eprint!("{question} [y/N] ");
    let mut line = String::new();
    io::stdin().read_line(&mut line).ok()?;
    Some(matches!(line.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_could_draw_on_a_terminal_is_no_text() {
        let euro = "€".as_bytes();
        for text in [b"" as &[u8], b"a\tb\r\n", euro, &euro[1..], &euro[..2], "π\n".as_bytes()] {
            assert!(is_text(text), "{text:?}");
        }
        for other in
            [b"\x1b[2J" as &[u8], b"\0", b"a\xff b", b"\x89PNG\r\n\x1a\n", "\u{9b}".as_bytes()]
        {
            assert!(!is_text(other), "{other:?}");
        }
    }
}

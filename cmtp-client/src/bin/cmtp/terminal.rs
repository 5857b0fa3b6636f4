//! Terminal output, prompts, and size-limited input.

use std::io::{self, BufWriter, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::LazyLock;
use std::{env, fmt};

use anyhow::Context;
use clap::ColorChoice;
use cmtp_client::{MessageJson, Style};
pub(crate) use cmtp_client::{PrintableJson as Json, printable};
use rustix::fs::{FileType, fstat};
use terminal_size::{Width, terminal_size_of};

/// Returns the color style for `stream`.
///
/// `Auto` colors a capable terminal, unless `NO_COLOR` is set (<https://no-color.org>).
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

/// Fits a tree to the width of `stream` if that is a terminal. Piped output is unchanged.
pub(crate) fn fitted(stream: &impl AsFd, tree: String) -> String {
    match terminal_size_of(stream) {
        Some((Width(columns), _)) => cmtp_client::fit(&tree, columns.into()),
        None => tree,
    }
}

/// Formats a peer's text as one line of standard output.
///
/// A terminal gets it [`printable`]. A pipe or a file gets it unchanged, except that line ends
/// become `\n` and `\r`.
pub(crate) fn one_line(text: &str) -> String {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    if *IS_TERMINAL { printable(text) } else { text.replace('\n', "\\n").replace('\r', "\\r") }
}

/// Writes to standard output. A closed pipe is not an error.
pub(crate) fn write_out(bytes: &[u8]) -> anyhow::Result<()> {
    write_on(bytes).map(drop)
}

/// Writes to standard output. Returns whether it is still open, so that a stream can stop early.
pub(crate) fn write_on(bytes: &[u8]) -> anyhow::Result<bool> {
    let mut out = io::stdout().lock();
    is_open_after(out.write_all(bytes).and_then(|()| out.flush()))
}

/// Returns whether standard output is still open after a write with this result.
fn is_open_after(written: io::Result<()>) -> anyhow::Result<bool> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        written => written.context("standard output").map(|()| true),
    }
}

/// Like `eprintln!`, but does not panic if standard error is closed.
macro_rules! say {
    ($($text:tt)*) => {
        $crate::terminal::write_error(format_args!($($text)*))
    };
}
pub(crate) use say;

/// Implements [`say!`]. Ignores write errors, which could not be reported anywhere.
pub(crate) fn write_error(line: fmt::Arguments<'_>) {
    let _ignored = writeln!(io::stderr().lock(), "{line}");
}

/// Writes a body to standard output, in one or more parts.
///
/// A terminal gets only text, ended by a newline. Other bytes could control the terminal, so it
/// gets a notice instead.
pub(crate) struct BodyOut {
    is_terminal: bool,
    ends_line: bool,
    /// The start of a character that the next part has to complete.
    incomplete: Vec<u8>,
    /// The first error, which waits for the end so that the caller can still save the proof.
    failure: Option<anyhow::Error>,
}

impl BodyOut {
    pub(crate) fn new() -> Self {
        Self {
            is_terminal: io::stdout().is_terminal(),
            ends_line: true,
            incomplete: Vec::new(),
            failure: None,
        }
    }

    /// Writes a part. Returns whether the output takes more. [`BodyOut::end`] reports an error.
    pub(crate) fn write(&mut self, part: &[u8]) -> bool {
        self.failure.is_none()
            && self.try_write(part).unwrap_or_else(|error| {
                self.failure = Some(error);
                false
            })
    }

    fn try_write(&mut self, part: &[u8]) -> anyhow::Result<bool> {
        if !self.is_terminal {
            self.ends_line = part.last().map_or(self.ends_line, |last| *last == b'\n');
            return write_on(part);
        }
        let bytes = [&std::mem::take(&mut self.incomplete), part].concat();
        let Some((text, incomplete)) = split_text(&bytes) else {
            self.skip(bytes.len());
            return Ok(true);
        };
        self.incomplete = incomplete.to_vec();
        if !text.is_empty() {
            self.ends_line = text.ends_with('\n');
        }
        write_on(text.as_bytes())
    }

    /// Ends the line that the last part left open.
    pub(crate) fn end(mut self) -> anyhow::Result<()> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if !self.is_terminal {
            return Ok(());
        }
        if !self.incomplete.is_empty() {
            self.skip(self.incomplete.len());
        }
        if self.ends_line { Ok(()) } else { write_out(b"\n") }
    }

    /// Like [`BodyOut::end`], for when a message on standard error follows.
    ///
    /// A piped body must stay unchanged, so its line is ended on standard error.
    pub(crate) fn end_before_message(self) -> anyhow::Result<()> {
        if !self.is_terminal && !self.ends_line && may_share_line() {
            say!("");
        }
        self.end()
    }

    fn skip(&mut self, bytes: usize) {
        say!("cmtp: {bytes} bytes of binary data not shown; to save them: cmtp … > FILE");
        self.ends_line = true;
    }
}

/// Whether standard output may end up next to standard error, as with `2>&1` or `| cat`.
fn may_share_line() -> bool {
    let (Ok(out), Ok(error)) = (fstat(io::stdout()), fstat(io::stderr())) else { return false };
    let is_piped = FileType::from_raw_mode(out.st_mode) == FileType::Fifo;
    (out.st_dev, out.st_ino) == (error.st_dev, error.st_ino)
        || is_piped && io::stderr().is_terminal()
}

/// Splits `bytes` into text and an incomplete last character. Returns `None` for invalid UTF-8 or a
/// control character.
fn split_text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let complete = match str::from_utf8(bytes) {
        Ok(text) => text.len(),
        Err(error) if error.error_len().is_some() => return None,
        Err(error) => error.valid_up_to(),
    };
    let (text, incomplete) = bytes.split_at(complete);
    let is_control = |character: char| character.is_control() && !"\t\r\n".contains(character);
    Some((str::from_utf8(text).ok().filter(|text| !text.contains(is_control))?, incomplete))
}

/// Writes a line to standard output.
pub(crate) fn write_line(text: &str) -> anyhow::Result<()> {
    write_out(format!("{text}\n").as_bytes())
}

/// Writes an indented JSON document to standard output, with unsafe characters escaped.
pub(crate) fn write_json(json: &serde_json::Value) -> anyhow::Result<()> {
    write_line(&format!("{:#}", Json(json)))
}

/// Like [`write_json`], for a message. Its bodies go straight to the output.
pub(crate) fn write_message(json: &MessageJson<'_>) -> anyhow::Result<()> {
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let text = fmt::from_fn(|f| Json::format(json, f));
    is_open_after(writeln!(out, "{text:#}").and_then(|()| out.flush())).map(drop)
}

/// Reads all of standard input. Fails beyond `max` bytes.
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

/// Reads a file. Fails beyond `max` bytes.
pub(crate) fn read_file(path: &str, max: u64) -> anyhow::Result<Vec<u8>> {
    let read = || -> io::Result<Vec<u8>> {
        let (file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
        // A growing buffer would copy a large file several times.
        bytes.try_reserve_exact(file.metadata()?.len().min(max).try_into().unwrap_or_default())?;
        file.take(max.saturating_add(1)).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let bytes = read().with_context(|| format!("can't read {path}"))?;
    if bytes.len() as u64 > max {
        anyhow::bail!("{path} has more than {max} bytes");
    }
    Ok(bytes)
}

/// Checks that an output is a file in an existing directory. Call it before sending the request.
pub(crate) fn check_output(option: &str, path: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(
        path != Path::new("-"),
        "{option} -: this can't go to standard output; pass a file name (./- for a file called -)"
    );
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    match directory.filter(|directory| !directory.is_dir()) {
        Some(missing) => anyhow::bail!(
            "{option} {}: there is no directory {}; create it first",
            path.display(),
            missing.display()
        ),
        None => Ok(()),
    }
}

/// Prompts for yes or no. Returns `None` without a terminal.
pub(crate) fn confirm(prompt: &str) -> Option<bool> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return None;
    }
    eprint!("{prompt} [y/N] ");
    let mut line = String::new();
    io::stdin().read_line(&mut line).ok()?;
    Some(matches!(line.trim(), "y" | "Y" | "yes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_characters_without_controls_are_text() {
        let euro = "€".as_bytes();
        for text in ["", "a\tb\r\n", "€", "π\n"] {
            assert_eq!(split_text(text.as_bytes()), Some((text, &[][..])));
        }
        assert_eq!(split_text(b"a\xe2\x82"), Some(("a", &euro[..2])));
        let binary = [b"\x1b[2J" as &[u8], b"\0", b"a\xff b", b"\x89PNG", b"\x9b2J", &euro[1..]];
        for bytes in binary.into_iter().chain(["\u{9b}".as_bytes()]) {
            assert_eq!(split_text(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn json_escapes_what_printable_escapes() {
        let value = serde_json::json!({ "\u{9b}": "é\u{7f}\u{202e}\u{e0001}\n\"王" });
        let text = Json(&value).to_string();
        assert_eq!(text, r#"{"\u009b":"é\u007f\u202e\udb40\udc01\n\"王"}"#);
        assert_eq!(serde_json::from_str(&format!("{:#}", Json(&value))).ok(), Some(value));
    }
}

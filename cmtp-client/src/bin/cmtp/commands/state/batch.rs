//! `cmtp batch`.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, Parser};
use cmtp_client::text::decode;
use cmtp_client::{Change, State};
use cmtp_spec::{Opcode, limits};
use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::caller::CallerArgs;
use crate::commands::state::{NewValue, conditional};
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::input::read_data;
use crate::output::Format;
use crate::remote::{Remote, parse_target};
use crate::terminal::{self, say};

/// Write several keys atomically, and print their new versions.
///
/// Each line is a `put` or `del`, with the same options as those commands. Words are quoted as in a
/// shell, # starts a comment, and @FILE is the content of a file:
///
///   put color blue --if-version 3
///   put title "Blue, mostly"
///   put photo @photo.jpg
///   put leader me --if-absent --ttl 30
///   del size
///
/// Put single quotes around a value that has spaces, quotes, backslashes or a #. A line may also be
/// a JSON object with key, one of value, base64 and delete, and optionally if_state_version, ttl
/// (seconds) and content_type:
///
///   {"key": "order", "value": {"qty": 5}}
///   {"key": "size", "delete": true}
///
/// If any line fails, such as on a version conflict, nothing is written and the error names it.
///
///   cmtp batch cmtp://127.0.0.1/0x001 changes.txt
///   printf 'put color blue\ndel size\n' | cmtp batch cmtp://127.0.0.1/0x001
///
/// You need write access to each key, and to the parent address in the URL, such as 0x001.
///
/// Exit codes: 0 success, 1 condition failed or rejected, 2 usage error, 3 connection or trust
/// error, 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Batch {
    /// Parent of the keys, such as cmtp://127.0.0.1/0x001, or 0x001 with CMTP_URL
    url: Endpoint,
    /// File of up to 1,000 lines (UTF-8, or UTF-16 with a BOM), or - for standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    lines: String,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    format: Format,
}

/// A line of the file.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, disable_help_subcommand = true)]
enum BatchLine {
    Put {
        key: String,
        #[command(flatten)]
        new: NewValue,
    },
    Del {
        key: String,
        #[arg(long)]
        if_version: Option<u64>,
    },
}

/// A line in JSON, with the members of an item of a batch on the wire.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonLine {
    key: String,
    value: Option<Box<RawValue>>,
    base64: Option<String>,
    #[serde(default)]
    delete: bool,
    content_type: Option<String>,
    ttl: Option<std::num::NonZeroU64>,
    if_state_version: Option<u64>,
}

impl Batch {
    pub(crate) fn run(self) -> Outcome {
        let target = parse_target(&self.url, "0xSW")
            .with_context(|| {
                format!("invalid address {}: expected one such as 0x001", self.url.path)
            })
            .map_err(Failure::usage)?;
        let lines = match &*self.lines {
            "-" => terminal::read_in(limits::BODY_CEILING)?,
            path => terminal::read_file(path, limits::BODY_CEILING)?,
        };
        let changes = changes(&lines).map_err(Failure::usage)?;
        let above = target.target().split_once(':').map_or("", |(_, above)| above);
        let keys: Vec<_> = changes.iter().map(|(key, _)| key.clone()).collect();
        Remote::new(&self.caller, &self.url).run(&target, async |channel| {
            let versions = State::new(channel.clone()).write_all(above, changes).await?;
            let (mut lines, mut rows) = (Vec::new(), Vec::new());
            for (key, version) in keys.iter().zip(versions) {
                let target = format!("{}:{above}:{key}", Opcode::S);
                lines.push(format!("{}  version {version}", terminal::printable(&target)));
                rows.push(json!({ "target": target, "version": version }));
            }
            Ok(self.format.print(&lines.join("\n"), &rows.into())?)
        })
    }
}

impl JsonLine {
    fn into_change(self) -> anyhow::Result<(String, Change)> {
        let mut change = match (self.value, self.base64, self.delete) {
            (Some(json), None, false) if json.get().starts_with('"') => {
                Change::put(serde_json::from_str::<String>(json.get())?)
            }
            (Some(json), None, false) => Change::put(json.get().to_owned()),
            (None, Some(text), false) => {
                Change::put(BASE64.decode(text.as_bytes()).context("invalid base64")?)
            }
            (None, None, true) => Change::remove(),
            _ => bail!("expected exactly one of value, base64 and delete"),
        };
        if let Some(content_type) = self.content_type {
            change = change.content_type(content_type);
        }
        if let Some(seconds) = self.ttl {
            change = change.expires_after(Duration::from_secs(seconds.get()));
        }
        Ok((self.key, conditional(change, self.if_state_version)))
    }
}

/// Parses a file into keys and their changes.
fn changes(file: &[u8]) -> anyhow::Result<Vec<(String, Change)>> {
    let mut changes = Vec::new();
    for (number, text) in (1..).zip(decode(file)?.lines()) {
        let location = || format!("line {number}");
        if text.trim_start().starts_with('{') {
            let json: JsonLine =
                serde_json::from_str(text).map_err(with_column).with_context(location)?;
            changes.push(json.into_change().with_context(location)?);
            continue;
        }
        let Some(change) = change(text).with_context(location)? else { continue };
        if let Some(surprise) = surprise(text) {
            let surprise = terminal::printable(&surprise);
            say!("cmtp: warning: {}: {surprise}; {QUOTE}", location());
        }
        changes.push(change);
    }
    if changes.is_empty() {
        return Err(anyhow!("there is nothing to write; expected lines such as: put color blue"));
    }
    Ok(changes)
}

/// Drops the parser's line number, which is always 1.
fn with_column(error: serde_json::Error) -> anyhow::Error {
    let position = format!(" at line {} column ", error.line());
    anyhow!(error.to_string().replace(&position, " at column "))
}

/// Parses one line. Returns `None` for a blank line or a comment.
fn change(line: &str) -> anyhow::Result<Option<(String, Change)>> {
    let words = shlex::split(line).context(
        "a quotation mark is not closed; put double quotes around a value with an apostrophe",
    )?;
    if words.is_empty() {
        return Ok(None);
    }
    Ok(Some(match BatchLine::try_parse_from(words).map_err(|error| explain(&error, line))? {
        BatchLine::Put { key, new } => {
            let value = match new.value.text.as_deref() {
                Some("@-") => bail!("a batch can't read a value from standard input; use @FILE"),
                Some(text) => read_data(text, limits::BODY_CEILING)?,
                None => new.value.read()?,
            };
            (key, new.change(value))
        }
        BatchLine::Del { key, if_version } => (key, conditional(Change::remove(), if_version)),
    }))
}

/// Rewords an error of the argument parser for a line of a file.
fn explain(error: &clap::Error, line: &str) -> anyhow::Error {
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::MissingRequiredArgument, _) if line.contains('#') => {
            anyhow!("expected put KEY VALUE or del KEY, but # starts a comment; {QUOTE}")
        }
        (ErrorKind::MissingRequiredArgument, _) => anyhow!("expected put KEY VALUE or del KEY"),
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word)))
            if !word.starts_with("--") =>
        {
            anyhow!("unexpected word {word:?}; if it is part of the value, {QUOTE}")
        }
        (ErrorKind::InvalidSubcommand, _) => {
            let word = line.split_ascii_whitespace().next().unwrap_or_default();
            anyhow!("expected put, del or a JSON object, found {word:?}")
        }
        _ => {
            // The usage text follows the first paragraph.
            let text = error.to_string();
            let message =
                text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            anyhow!("{}", message.split_whitespace().collect::<Vec<_>>().join(" "))
        }
    }
}

/// Describes what shell syntax removes from a line if that looks unintended, as in `{"qty":5}`,
/// `C:\temp` and `Order #7`.
fn surprise(line: &str) -> Option<String> {
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        if let Some(comment) = rest.strip_prefix('#') {
            let is_word = comment.starts_with(|first: char| !first.is_whitespace());
            return is_word.then(|| format!("{rest} is skipped as a comment"));
        }
        let (mut quote, mut is_escaped, mut has_bare_text) = (None, false, false);
        let end = rest.find(|character: char| {
            match (quote, character) {
                _ if is_escaped => is_escaped = false,
                (None | Some('"'), '\\') => is_escaped = true,
                (None, '"' | '\'') => quote = Some(character),
                (None, ' ' | '\t') => return true,
                (None, _) => has_bare_text = true,
                (Some(open), _) if open == character => quote = None,
                (Some(_), _) => {}
            }
            false
        });
        let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
        let read = shlex::split(word)?.concat();
        if has_bare_text && read != word && !word.starts_with("--") {
            return Some(format!("shell quoting turns {word} into {read}"));
        }
        rest = after.trim_ascii_start();
    }
    None
}

const QUOTE: &str = "quote the value with single quotes";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn lines_parse_like_put_and_del() {
        let put = |value: &'static str| Change::put(value);
        for (line, change) in [
            ("put a blue", put("blue")),
            ("put a 'b c' --if-version 3", put("b c").if_version(3)),
            (
                "put a -1 --ttl 30 --if-absent # mine",
                put("-1").if_absent().expires_after(Duration::from_secs(30)),
            ),
            ("  del a --if-version 2", Change::remove().if_version(2)),
            (r#"{"key": "a", "value": {"n": 1.10}}"#, put(r#"{"n": 1.10}"#)),
            (r#"{"key": "a", "base64": "eA==", "if_state_version": 0}"#, put("x").if_absent()),
            (r#"{"key": "a", "delete": true}"#, Change::remove()),
        ] {
            let changes = changes(format!("\n# a comment\n{line}\n").as_bytes()).unwrap();
            assert_eq!(changes, [("a".to_owned(), change)], "{line}");
        }
        for (line, expected) in [
            ("put color", "KEY VALUE"),
            (r#"{"key": "a"}"#, "exactly one of"),
            (r#"{"key": "a", "vaule": 1}"#, "vaule"),
            ("put color 'blue", "quotation mark"),
            ("put color blue --if-versoin 3", "--if-versoin"),
            ("put color blue --if-version 3 --if-absent", "cannot be used"),
            ("get color", "get"),
            ("put color @-", "standard input"),
            ("put color blue --ttl 0", "0"),
        ] {
            let error =
                format!("{:#}", changes(format!("del a\n{line}").as_bytes()).err().unwrap());
            assert!(error.starts_with("line 2: ") && error.contains(expected), "{line}: {error}");
            assert!(!error.contains("Usage"), "{error}");
        }
        assert!(changes(b"# nothing\n").is_err());
    }

    #[test]
    fn deliberate_quoting_gives_no_warning() {
        for line in
            ["put a 'b c' # mine", r"put a 'it'\''s'", r#"put a "\"b #1" --ttl="9""#, "put a b#c"]
        {
            assert_eq!(surprise(line), None, "{line}");
        }
    }
}

//! A body as formatted JSON, as text or in hexadecimal.

use maud::{Markup, html};
use serde_json::value::RawValue;

use crate::call::BodyRun;
use crate::page::parts;
use crate::page::text::sentence;
use crate::value::{PrintableJson, count, printable};

/// Renders the start of a body, or of adjacent segments of a stream.
pub(super) fn run(run: &BodyRun) -> Markup {
    if run.size == 0 {
        return html! { p.absent { "Empty body" } };
    }
    html! {
        @if let Some(parts) = parts::of(run) {
            (parts)
            details.raw { summary { "Show the whole body" } (figure(run, EXPANDED_MAX)) }
        } @else {
            (figure(run, EXPANDED_MAX))
        }
        (note(run))
    }
}

pub(super) fn note(run: &BodyRun) -> Markup {
    html! { @if let Some(note) = run.note() { p.note.open { (sentence(&note)) } } }
}

/// Renders the start of `run` as one text or dump. On request, it shows up to `expanded_max` bytes of text.
pub(super) fn figure(run: &BodyRun, expanded_max: usize) -> Markup {
    let mut more = html! {};
    let (kind, shown, is_cut, content) = match run.text.text() {
        Some(text) => {
            let shown = start(text);
            let is_json = run.is_whole() && text.len() <= PARSED_MAX && is_json(text);
            let format = |text| {
                if is_json {
                    json(text)
                } else {
                    html! { (lines(text)) }
                }
            };
            if run.is_whole() && shown.len() < text.len().min(expanded_max) {
                let expanded = &text[..text.floor_char_boundary(expanded_max)];
                more = html! {
                    details.more {
                        summary {
                            @if expanded.len() == text.len() { "Show all" }
                            @else { "Show the first " (expanded.len()) " bytes" }
                        }
                        pre tabindex="0" { code { (format(expanded)) } }
                    }
                };
            }
            (
                if is_json { "JSON" } else { "Text" },
                shown.len(),
                shown.len() < text.len(),
                format(shown),
            )
        }
        None => {
            let bytes = run.text.decoded();
            (
                "Binary",
                bytes.len().min(DUMP_MAX),
                bytes.len() > DUMP_MAX,
                html! { (hex_dump(bytes)) },
            )
        }
    };
    html! {
        @if let Some(joined) = run.text.joined() {
            @let text = joined.labelled();
            figure.body {
                figcaption {
                    "Text · joined from " (count(joined.events as u64, "event", "events"))
                    @if start(&text).len() < text.len() { ", of which the start is shown" }
                }
                pre tabindex="0" { code { (lines(start(&text))) } }
            }
        }
        figure.body {
            figcaption {
                (kind) " · " (count(run.size as u64, "byte", "bytes"))
                @if let Some(coding) = run.text.coding() { " of " (printable(coding)) }
                @if is_cut {
                    span.cut {
                        ", of which the first " (shown)
                        @if run.text.coding().is_some() { " decoded bytes" }
                        " are shown"
                    }
                }
            }
            pre tabindex="0" { code { (content) } }
            (more)
        }
    }
}

fn start(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_MAX)]
}

pub(super) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<&RawValue>(text).is_ok()
}

/// Indents the start of valid JSON by its tokens. A parsed value would round large numbers, and
/// reorder or drop keys.
fn json(text: &str) -> Markup {
    let (mut rest, mut depth, mut tokens) = (text.trim_start(), 0_usize, Vec::new());
    while let Some((token, after)) = split_token(rest) {
        rest = after.trim_start();
        match token {
            "{" | "[" => depth += 1,
            "}" | "]" => depth = depth.saturating_sub(1),
            _ => {}
        }
        let indent = || "  ".repeat(depth.min(INDENT_MAX));
        tokens.push(match token {
            "{" | "[" | "," => html! { (token) "\n" (indent()) },
            "}" | "]" => html! { "\n" (indent()) (token) },
            ":" => html! { ": " },
            _ if rest.starts_with(':') => html! { span.key { (printable(&unescaped(token))) } },
            _ if token.starts_with('"') => html! { span.string { (printable(&unescaped(token))) } },
            _ if token.starts_with('{') => html! { "{}" },
            _ if token.starts_with('[') => html! { "[]" },
            _ => html! { span.literal { (printable(token)) } },
        });
    }
    html! { @for token in tokens { (token) } }
}

/// Writes the letters of a JSON string as such: `"M\u00fcller"` becomes `"Müller"`.
fn unescaped(token: &str) -> String {
    let parsed = Some(token)
        .filter(|it| it.contains("\\u"))
        .and_then(|it| serde_json::from_str::<String>(it).ok());
    parsed.map_or_else(|| token.to_owned(), |text| PrintableJson(&text.into()).to_string())
}

/// Splits off the first token. An empty object or array is one token.
fn split_token(text: &str) -> Option<(&str, &str)> {
    let mut characters = text.chars();
    let rest = match characters.next()? {
        '"' => {
            while let Some(character) = characters.next().filter(|it| *it != '"') {
                if character == '\\' {
                    characters.next();
                }
            }
            characters.as_str()
        }
        '{' | '[' => {
            let inner = characters.as_str();
            inner.trim_start().strip_prefix(['}', ']']).unwrap_or(inner)
        }
        '}' | ']' | ',' | ':' => characters.as_str(),
        _ => characters.as_str().trim_start_matches(|it: char| !",]} \t\r\n".contains(it)),
    };
    text.split_at_checked(text.len() - rest.len())
}

/// Escapes invisible characters and preserves line breaks.
pub(super) fn lines(text: &str) -> String {
    text.lines().map(printable).collect::<Vec<_>>().join("\n")
}

/// Formats rows of bytes in hexadecimal, each followed by its ASCII characters.
fn hex_dump(bytes: &[u8]) -> String {
    let row = |row: &[u8]| {
        let digits = Vec::from_iter(row.iter().map(|byte| format!("{byte:02x}"))).join(" ");
        let character =
            |byte: &u8| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' };
        format!(
            "{digits:width$} {}",
            String::from_iter(row.iter().map(character)),
            width = 3 * DUMP_ROW
        )
    };
    Vec::from_iter(bytes[..bytes.len().min(DUMP_MAX)].chunks(DUMP_ROW).map(row)).join("\n")
}

/// Maximum size of a body that is recognized as JSON.
const PARSED_MAX: usize = 1 << 20;
/// Bytes of text that are shown: a few hundred lines of JSON.
const SHOWN_MAX: usize = 8_000;
/// Bytes of text that are shown on request, and never printed.
pub(super) const EXPANDED_MAX: usize = 256_000;
const DUMP_MAX: usize = 256;
/// Such a row fits on a phone.
const DUMP_ROW: usize = 8;
/// Limits the size of deeply nested JSON.
const INDENT_MAX: usize = 16;

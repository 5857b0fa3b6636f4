//! A body as formatted JSON, as text or in hexadecimal.

use maud::{Markup, html};
use serde_json::value::RawValue;

use crate::value::{count, printable};

/// Renders the start of a body, or of the segments of a stream.
pub(super) fn body(parts: &[&[u8]]) -> Markup {
    let size: usize = parts.iter().map(|part| part.len()).sum();
    if size == 0 {
        return html! { p.absent { "Empty body" } };
    }
    let start: Vec<u8> = parts.iter().copied().flatten().copied().take(PARSED_MAX).collect();
    let (kind, shown, content) = match text(&start, start.len() == size) {
        Some(text) => {
            let shown = text.get(..text.floor_char_boundary(SHOWN_MAX)).unwrap_or_default();
            match start.len() == size && is_json(text) {
                true => ("JSON", shown.len(), json(shown)),
                false => ("Text", shown.len(), html! { (lines(shown)) }),
            }
        }
        None => ("Binary", size.min(DUMP_MAX), html! { (hex_dump(&start)) }),
    };
    html! {
        figure.body {
            figcaption {
                (kind) " · " (count(size as u64, "byte", "bytes"))
                @if shown < size { ", of which the first " (shown) " are shown" }
            }
            pre tabindex="0" { code { (content) } }
        }
    }
}

/// Returns `None` unless the bytes are UTF-8. If they are not whole, they may end in a character.
fn text(bytes: &[u8], is_whole: bool) -> Option<&str> {
    match str::from_utf8(bytes) {
        Err(error) if !is_whole && error.error_len().is_none() => {
            str::from_utf8(bytes.get(..error.valid_up_to())?).ok()
        }
        result => result.ok(),
    }
}

fn is_json(text: &str) -> bool {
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
            _ if rest.starts_with(':') => html! { span.key { (printable(token)) } },
            _ if token.starts_with('"') => html! { span.string { (printable(token)) } },
            _ if token.starts_with('{') => html! { "{}" },
            _ if token.starts_with('[') => html! { "[]" },
            _ => html! { span.literal { (printable(token)) } },
        });
    }
    html! { @for token in tokens { (token) } }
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
fn lines(text: &str) -> String {
    text.lines().map(printable).collect::<Vec<_>>().join("\n")
}

fn hex_dump(bytes: &[u8]) -> String {
    bytes.iter().take(DUMP_MAX).map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// Maximum size of a body that is recognized as JSON.
const PARSED_MAX: usize = 1 << 20;
/// Bytes of text that are shown: a few hundred lines of JSON.
const SHOWN_MAX: usize = 8_000;
const DUMP_MAX: usize = 256;
/// Limits the size of deeply nested JSON.
const INDENT_MAX: usize = 16;

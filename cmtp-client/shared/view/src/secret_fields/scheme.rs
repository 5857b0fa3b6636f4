//! [WHD-6] The search for a URL's `://` within any layers of escaping.
//!
//! A layer changes only punctuation. So a character is either itself or has the digits or the name of its first
//! escape, and each further layer only adds the escapes of that escape's punctuation.

use std::sync::LazyLock;

use aho_corasick::{AhoCorasick, MatchKind};
use memchr::memchr3;

use crate::secret_fields::names::{Name, Rule};

/// Calls `found` with the colon of each `://` that has an escape.
pub(super) fn find_escaped(bytes: &[u8], mut found: impl FnMut(Name)) {
    let Some(first) = memchr3(b'\\', b'%', b'&', bytes) else { return };
    let from = first.saturating_sub(1);
    for mark in SEARCH.find_iter(&bytes[from..]) {
        // The mark's last byte follows the colon.
        let end = from + mark.end() - 1;
        if begins_with_slash(&bytes[end..]) {
            found(Name { start: end - 1, end, rule: Rule::Url });
        }
    }
}

/// Returns whether a slash is the first character that is not the punctuation of an escape.
fn begins_with_slash(mut bytes: &[u8]) -> bool {
    loop {
        let length = match bytes {
            [b'/', ..] | [b'2', b'f' | b'F', ..] | [b'4', b'7', ..] | [b's', b'o', b'l', ..] => {
                return true;
            }
            [b'\\' | b'%' | b'&' | b'#' | b';' | b'u' | b'x' | b'X' | b'0', ..] => 1,
            // That punctuation in hexadecimal (5c, 25, 26, 23, 3b) and in decimal (92, 37, 38, 35, 59).
            [b'5', b'c' | b'C' | b'9', ..]
            | [b'2', b'3' | b'5' | b'6', ..]
            | [b'3', b'b' | b'B' | b'5' | b'7' | b'8', ..]
            | [b'9', b'2', ..] => 2,
            _ => match ENTITIES.iter().find(|it| bytes.starts_with(it)) {
                Some(name) => name.len(),
                None => return false,
            },
        };
        bytes = &bytes[length..];
    }
}

#[expect(clippy::expect_used, reason = "only billions of patterns fail")]
static SEARCH: LazyLock<AhoCorasick> = LazyLock::new(|| {
    let marks =
        COLONS.iter().flat_map(|(colon, next)| next.chars().map(move |it| format!("{colon}{it}")));
    AhoCorasick::builder()
        .match_kind(MatchKind::LeftmostFirst)
        .build(marks)
        .expect("a few short patterns")
});

/// The end of each spelling of a colon, and the bytes that may follow it. `olon` is rarer than `colon` at its start.
const COLONS: [(&str, &str); 5] =
    [(":", r"\%&"), ("3A", r"\%&;/"), ("3a", r"\%&;/"), ("58", r"\%&;"), ("olon", r"\%&;")];
/// HTML's names for the punctuation of escapes.
const ENTITIES: [&[u8]; 5] = [b"bsol", b"percnt", b"amp", b"num", b"semi"];

//! Removes JSON escapes and percent-encoding, wherever they occur in a text.

use std::borrow::Cow;

use memchr::memchr;
use percent_encoding::percent_decode;

/// The further meaning of a `+`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plus {
    Space,
    /// A space only in a value of a query or a form, and not in an address such as `jo+ann@example.com`. A form
    /// would have escaped its `@`.
    SpaceInParameter,
}

/// Returns whether `matches` accepts the bytes as they are, or after any step of unescaping.
///
/// The steps repeat, because a JSON string may contain a URL or more JSON, and a form may too.
pub(crate) fn any_reading(
    bytes: &[u8],
    plus: Plus,
    matches: &mut impl FnMut(&[u8]) -> bool,
) -> bool {
    if any_unescaped(bytes, matches) {
        return true;
    }
    // A `+` is a space in a form or a query, and any text may have a URL.
    memchr(b'+', bytes).is_some() && any_unescaped(&spaced(bytes, plus), matches)
}

/// Returns the bytes after all steps of unescaping.
pub(crate) fn unescaped(bytes: &[u8]) -> Cow<'_, [u8]> {
    let mut text = Cow::Borrowed(bytes);
    for step in [[without_json_escapes, without_percents]; DEPTH].as_flattened() {
        if let Some(next) = step(&text) {
            text = Cow::Owned(next);
        }
    }
    text
}

fn spaced(bytes: &[u8], plus: Plus) -> Vec<u8> {
    let mut spaced = bytes.to_vec();
    let mut is_in_value = false;
    for byte in &mut spaced {
        match *byte {
            b'=' | b'?' => is_in_value = true,
            b'+' if is_in_value || plus == Plus::Space => *byte = b' ',
            other => is_in_value &= !other.is_ascii_whitespace() && !b"\"'<>/\\".contains(&other),
        }
    }
    if plus == Plus::SpaceInParameter {
        let mut is_in_address = false;
        for (at, byte) in bytes.iter().enumerate().rev() {
            is_in_address &= byte.is_ascii_alphanumeric() || b"-._+\\".contains(byte);
            is_in_address |= *byte == b'@' || bytes[at..].starts_with(br"\u0040");
            if is_in_address {
                spaced[at] = *byte;
            }
        }
    }
    spaced
}

pub(super) fn any_unescaped(bytes: &[u8], matches: &mut impl FnMut(&[u8]) -> bool) -> bool {
    if matches(bytes) {
        return true;
    }
    let mut text = Cow::Borrowed(bytes);
    for step in [[without_json_escapes, without_percents]; DEPTH].as_flattened() {
        if let Some(next) = step(&text) {
            if matches(&next) {
                return true;
            }
            text = Cow::Owned(next);
        }
    }
    false
}

/// Returns `None` if there is nothing to decode.
fn without_percents(bytes: &[u8]) -> Option<Vec<u8>> {
    let first = memchr(b'%', bytes)?;
    match percent_decode(&bytes[first..]).into() {
        Cow::Owned(rest) => Some([&bytes[..first], &rest[..]].concat()),
        Cow::Borrowed(_) => None,
    }
}

/// Returns `None` if there is nothing to decode. A JSON parser would reject a cut body, or JSON
/// within other text.
fn without_json_escapes(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut rest = bytes;
    while let Some(at) = memchr(b'\\', rest) {
        text.extend_from_slice(&rest[..at]);
        let (character, length) = json_escape(&rest[at..]).unwrap_or(('\\', 1));
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + length..];
    }
    // Each escape is longer than its character.
    (text.len() + rest.len() < bytes.len()).then(|| {
        text.extend_from_slice(rest);
        text
    })
}

/// Returns the character and the length of the escape at the start (RFC 8259 section 7).
pub(crate) fn json_escape(bytes: &[u8]) -> Option<(char, usize)> {
    let character = match bytes.get(1)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let units = bytes.chunks(UNIT).take(2).map_while(code_unit);
            let character = char::decode_utf16(units).next()?.ok()?;
            return Some((character, character.len_utf16() * UNIT));
        }
    };
    Some((character, 2))
}

fn code_unit(escape: &[u8]) -> Option<u16> {
    let digits = escape.strip_prefix(b"\\u").filter(|digits| digits.len() == 4)?;
    let mut unit = 0;
    for digit in digits {
        unit = unit << 4 | char::from(*digit).to_digit(16)?;
    }
    u16::try_from(unit).ok()
}

/// The length of `\u00fc`.
const UNIT: usize = 6;
/// Levels of each encoding that are removed.
const DEPTH: usize = 3;

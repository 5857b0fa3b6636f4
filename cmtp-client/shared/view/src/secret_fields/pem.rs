//! [WHD-6] A private key in the text encoding of RFC 7468, under any name or none.

use memchr::memmem;

/// Returns the end of the line `-----BEGIN … PRIVATE KEY-----` whose last word is at `key`.
pub(super) fn header_end(bytes: &[u8], key: usize) -> Option<usize> {
    let after = bytes[key..].strip_prefix(b"KEY")?;
    let after = after.strip_prefix(b" BLOCK").unwrap_or(after).strip_prefix(DASHES)?;
    let before = &bytes[key.saturating_sub(HEADER_MAX)..key];
    let label = &before[memmem::rfind(before, DASHES)? + DASHES.len()..];
    (label.starts_with(b"BEGIN") && memmem::find(label, b"PRIVATE").is_some())
        .then_some(bytes.len() - after.len())
}

/// Returns whether a value ends with that line, as one in quotes does if the key is not indented.
pub(super) fn is_header(value: &[u8]) -> bool {
    value.len() <= HEADER_MAX && value.ends_with(DASHES)
}

/// Returns whether a key follows that line, and not prose. `None` if `rest` is too short to tell.
pub(super) fn has_key(rest: &[u8]) -> Option<bool> {
    let start = &rest[..rest.len().min(KEY_START_MAX)];
    let end = (1..=start.len()).find(|it| closer(&start[..*it]).is_some());
    let mut words = start[..end.unwrap_or(start.len())].split(|it| !it.is_ascii_alphanumeric());
    match words.any(|it| it.len() >= WORD_MIN) {
        false if end.is_none() && start.len() < KEY_START_MAX => None,
        has_key => Some(has_key),
    }
}

/// Returns the length of the bytes that end a key or the string that has it, if `text` ends with them.
pub(super) fn closer(text: &[u8]) -> Option<usize> {
    match text {
        [before @ .., b'"' | b'\'' | b'`' | b'<'] => {
            Some(1 + before.iter().rev().take_while(|it| **it == b'\\').count())
        }
        _ => text.ends_with(DASHES).then_some(DASHES.len()),
    }
}

const DASHES: &[u8] = b"-----";
/// Bytes of `-----BEGIN ENCRYPTED PRIVATE `, with escaped spaces.
const HEADER_MAX: usize = 64;
/// Bytes, enough for the headers of OpenSSL and of OpenPGP.
const KEY_START_MAX: usize = 192;
/// Letters and digits in a row. Every key begins with a longer word.
const WORD_MIN: usize = 16;

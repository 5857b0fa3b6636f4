//! [WHD-6] The format of a text, as its start shows it.

use crate::secret_fields::{SHORT_MAX, TAIL_MIN};

/// Returns whether a text begins like a form, unless it is too short to tell. Its content type would not tell,
/// because curl labels JSON as a form too.
pub(super) fn starts_form(bytes: &[u8]) -> Option<bool> {
    let mut start = bytes.iter().copied().take(TAIL_MIN);
    match start.find(|it| !it.is_ascii_alphanumeric() && !b"-._%+[]".contains(it)) {
        Some(end) => Some(matches!(end, b'=' | b'&') && !starts_log(bytes)),
        None => (bytes.len() >= TAIL_MIN).then_some(false),
    }
}

/// Returns whether a text begins with an object or a list of JSON that has a string.
pub(super) fn starts_json(bytes: &[u8]) -> bool {
    let mut start = bytes.iter().take(SHORT_MAX);
    matches!(bytes, [b'{' | b'[', ..])
        && start.find(|it| !matches!(it, b'{' | b'[') && !it.is_ascii_whitespace()) == Some(&b'"')
}

/// Returns whether a space separates the first pairs of a text, as in `time=1 level=info`.
fn starts_log(bytes: &[u8]) -> bool {
    let first = bytes.iter().take(TAIL_MIN).take_while(|it| !matches!(it, b'&' | b'\n'));
    first.skip_while(|it| **it != b' ').any(|it| *it == b'=')
}

//! The one form that the boundary and the part headers of a searched multipart body may have.
//!
//! Parsers repair any other form in ways of their own. PHP, for example, joins a line without a colon to
//! the line before it.

use memchr::memmem;

use super::parameter::{is_in_part_name, is_method};

/// Two hyphens and the boundary.
pub(super) struct Delimiter(Vec<u8>);

impl Delimiter {
    /// Returns the delimiter of a `content-type`, unless two parsers might find different ones.
    pub(super) fn of(content_type: &str) -> Option<Self> {
        let lower = content_type.to_ascii_lowercase();
        // PHP takes the first mention, and Rack the last one that has a value.
        let (before, rest) = content_type.split_at(lower.find(KEY)?);
        let is_key = |after: &str| after.trim_start().starts_with(['=', '*']);
        if !before.trim_end().ends_with(';') || lower.split(KEY).skip(2).any(is_key) {
            return None;
        }
        let value = rest.strip_prefix(KEY)?.strip_prefix('=')?.split(';').next()?.trim_end();
        let boundary = match value.strip_prefix('"') {
            Some(quoted) => quoted.strip_suffix('"')?,
            None => Some(value).filter(|it| !it.contains(' '))?,
        };
        let is_allowed = |byte: u8| matches!(byte, b' '..=b'~') && !b"\"\\,".contains(&byte);
        let is_valid =
            !boundary.is_empty() && boundary.trim() == boundary && boundary.bytes().all(is_allowed);
        is_valid.then(|| Self(format!("--{boundary}").into()))
    }

    /// Returns whether a part may be the parameter, or `None` if the headers of one are malformed.
    pub(super) fn search(&self, body: &[u8]) -> Option<bool> {
        if is_in_part_name(body) {
            return Some(true);
        }
        // Some parsers also find a delimiter within a line, or after the last part.
        let mut starts = memmem::find_iter(body, &self.0).peekable();
        while let Some(start) = starts.next() {
            let part = &body[start + self.0.len()..starts.peek().copied().unwrap_or(body.len())];
            if !part.starts_with(b"--") && has_method(part.strip_prefix(b"\r\n")?)? {
                return Some(true);
            }
        }
        Some(false)
    }
}

/// Rack takes the name of a part from other headers too, such as `Content-ID`.
fn has_method(mut part: &[u8]) -> Option<bool> {
    loop {
        let (line, rest) = part.split_at(memchr::memchr(b'\r', part)?);
        part = rest.strip_prefix(b"\r\n")?;
        let (name, value) = line.split_at(memchr::memchr(b':', line)?);
        if name.is_empty()
            || !name.iter().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(it))
            || value.iter().any(|it| it.is_ascii_control() && *it != b'\t')
        {
            return None;
        }
        let is_found = value.split(|it| SEPARATORS.contains(it)).any(is_method);
        if is_found || part.starts_with(b"\r\n") {
            return Some(is_found);
        }
    }
}

const KEY: &str = "boundary";
/// The bytes at which a parser may end a name.
const SEPARATORS: &[u8] = b" \t\"'(),/:;<=>?@\\{}";

//! The part of a secret header that a service may repeat.

use std::borrow::Cow;

use crate::access::basic::basic_credentials;

/// Returns the last word of a header's value, and the secret within that word.
pub(crate) fn credential_texts(value: &[u8]) -> impl Iterator<Item = Cow<'_, [u8]>> {
    let word = memchr::memrchr(b' ', value).map_or(value, |at| &value[at + 1..]);
    let inner = match basic_credentials(value) {
        Some(pair) => {
            let at = memchr::memchr(b':', &pair).unwrap_or(pair.len());
            let password = pair.get(at + 1..).unwrap_or_default();
            // A key may stand in place of the name, with a password such as `x`.
            Some(Cow::Owned(if password.len() > 1 { password } else { &pair[..at] }.to_vec()))
        }
        // As in `Token token="…"`.
        None => memchr::memchr(b'=', word).map(|at| {
            let inner = &word[at + 1..];
            let unquoted = inner.strip_prefix(b"\"").and_then(|it| it.strip_suffix(b"\""));
            Cow::Borrowed(unquoted.unwrap_or(inner))
        }),
    };
    [Cow::Borrowed(word)].into_iter().chain(inner)
}
